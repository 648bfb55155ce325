//! A node's [`Ports`], implemented on the harness's I/O.
//!
//! The ports also record what passes through them, as *exchanges*, for the invariants that are checked after
//! each step.

use std::cell::{RefCell, RefMut};

use kv::{
    core::{
        env::{Counter, Entry, Reply},
        message::{Message, TopologyBody},
        time::{Micros, Timestamp},
        types::Epoch,
    },
    node::{Alarm, Era, Outbox, Ports, Position},
};
use sim_engine::low_level::system::{Io, System};

use super::{
    exchange::{Ballots, Exchange, monitored},
    timer::Timer,
};

/// The ports of a simulated node.
pub struct SimPorts<S: System> {
    io: Io<S>,
    /// The boxes of received messages. Outgoing messages reuse them while they are still in the CPU cache.
    spare: RefCell<Vec<S::Message>>,
    /// The exchanges that the invariants have not taken yet, in order.
    exchanges: RefCell<Vec<Exchange>>,
    /// How long the node's batches stay open for further requests, in microseconds.
    defer_us: u64,
}

impl<S: System<Message = Box<Message>>> SimPorts<S> {
    /// Creates the ports on a node's I/O handle.
    pub fn new(io: Io<S>) -> Self {
        Self { io, spare: RefCell::default(), exchanges: RefCell::default(), defer_us: 0 }
    }

    /// Lets the node's batches stay open for this many microseconds.
    pub(crate) fn deferring_batches(self, defer_us: u64) -> Self {
        Self { defer_us, ..self }
    }

    /// Returns the exchanges that the step invariants have not taken yet.
    pub(crate) fn exchanges(&self) -> RefMut<'_, Vec<Exchange>> {
        self.exchanges.borrow_mut()
    }

    /// Records the messages and replies of an outbox as exchanges.
    fn record_outputs(&self, outbox: &Outbox) {
        let mut exchanges = self.exchanges();
        for (to, message) in &outbox.messages {
            exchanges.extend(monitored(message).map(|copy| Exchange::Outgoing(*to, copy)));

            // A batch counts as each of the messages that it stands for.
            if let Some(items) = message.unbatched() {
                exchanges.extend(items.iter().filter_map(|item| Exchange::of_sent(*to, item)));
            } else {
                exchanges.extend(Exchange::of_sent(*to, message));
            }
        }

        for (request, reply) in &outbox.replies {
            exchanges.push(Exchange::of_reply(request.0, reply));
        }
    }

    /// Unboxes a message, and keeps the box for reuse.
    #[inline]
    pub(crate) fn unpack(&self, mut boxed: Box<Message>) -> Message {
        let placeholder = Message { epoch: Epoch(0), body: TopologyBody::Synced.into() };
        let message = std::mem::replace(&mut *boxed, placeholder);
        self.spare.borrow_mut().push(boxed);
        message
    }

    /// Boxes a message, in a spare box if there is one.
    #[inline]
    fn pack(&self, message: Message) -> Box<Message> {
        let Some(mut boxed) = self.spare.borrow_mut().pop() else { return Box::new(message) };
        *boxed = message;
        boxed
    }
}

impl<S> Ports for SimPorts<S>
where
    S: System<Timer = Timer, Entry = Entry, Message = Box<Message>, Reply = Reply>,
{
    /// A run has one thread, so it needs no atomics. A step that takes a lock twice panics instead of hanging the seed.
    type Lock<T> = RefCell<T>;

    fn now(&self) -> Timestamp {
        Timestamp::from_micros(self.io.now_us())
    }

    fn uptime(&self) -> Micros {
        Micros(self.io.uptime_us())
    }

    fn set_timer(&self, alarm: Alarm, after: Micros) {
        // The scenario, and not the node, decides how long batches stay open.
        let after_us = if alarm == Alarm::Batches { self.defer_us } else { after.0 };
        self.io.set_timer(Timer::Node(alarm), after_us);
    }

    fn defers_batches(&self) -> bool {
        self.defer_us > 0
    }

    fn append(&self, entry: Entry) -> Position {
        // Some entries have an exchange of their own, besides the `Appended` that every entry gets.
        match &entry {
            Entry::Record(key, record) => {
                self.exchanges().push(Exchange::Stored(key.clone(), record.clone()));
            }
            Entry::Ring(ring) => self.exchanges().push(Exchange::Adopted(ring.epoch())),
            Entry::Acceptor(epoch, acceptor) => {
                let accepted = acceptor.accepted.as_ref().map(|(ballot, _)| *ballot);
                let ballots = Ballots { promised: acceptor.promised, accepted };
                self.exchanges().push(Exchange::Acceptor {
                    epoch: *epoch,
                    ballots,
                    is_vote: false,
                });
            }
            _ => {}
        }

        let position = self.io.append(entry.clone());
        self.exchanges().push(Exchange::Appended(position, Box::new(entry)));
        Position(position)
    }

    fn durable(&self) -> Position {
        Position(self.io.durable())
    }

    fn note(&self, note: Counter) {
        if note == Counter::RingDecided {
            self.exchanges().push(Exchange::Decided);
        }
        self.io.note(note.name());
    }

    fn count_event(&self, counter: Counter, count: usize) {
        for _ in 0..count {
            self.io.note(counter.name());
        }
    }

    fn confirmed(&self, era: Era, epoch: Epoch) {
        self.exchanges().push(Exchange::Confirmed { era: era.0, epoch });
    }

    fn send(&self, outbox: &mut Outbox) {
        self.record_outputs(outbox);

        self.io.send_all(outbox.messages.drain(..).map(|(to, message)| (to.0, self.pack(message))));
        for (request, reply) in outbox.replies.drain(..) {
            self.io.answer(request.0, reply);
        }
    }
}
