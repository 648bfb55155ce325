//! Outboxes that are held back until the journal is far enough.

use std::sync::atomic::Ordering::Relaxed;

use crate::{
    core::{
        env::{Failure, Reply},
        time::Micros,
        types::RequestId,
    },
    node::{
        io::{
            outbox::Outbox,
            ports::{Ports, Position},
        },
        sync::locks::Mutex,
    },
};

/// What waits for the journal.
pub(crate) struct Gate {
    /// Two threads that step one machine may come here in the other order: nothing rests on the order, for each waits
    /// for all that its machine wrote.
    waiting: Mutex<Waiting>,
    /// [`Gate::waits_since`], plus one. Zero: nothing waits. No promise rests on it, so loom does not look at it.
    since: std::sync::atomic::AtomicU64,
    /// A disk that takes longer hangs.
    pub(crate) patience: Micros,
    /// The entry that says that the node started.
    pub(crate) opened: Position,
}

#[derive(Default)]
struct Waiting {
    outboxes: Vec<(Position, Outbox)>,
    /// The bytes of the values in their messages, about.
    bytes: usize,
}

/// Messages with values that wait for the disk have so many bytes at most: while it is slow, peers ask for values again and
/// again. What is left out is lost, as messages may be.
const MOST_BYTES: usize = 32 << 20;

fn bytes(outbox: &Outbox) -> usize {
    outbox.messages.iter().map(|(_, message)| message.body.bytes()).sum()
}

/// Whoever asks may have less patience than a disk that works.
const LEAST: Micros = Micros::from_millis(1_000);

impl Gate {
    /// Nothing waits. Whoever asks gives up after this long; and this entry says that the node started.
    pub(crate) fn new(request_timeout: Micros, opened: Position) -> Self {
        let patience = Micros(request_timeout.0.saturating_mul(2)).max(LEAST);
        Self { waiting: Mutex::default(), since: Default::default(), patience, opened }
    }

    /// Since when the journal has not moved though something waits for it, by the monotonic clock. None: nothing waits.
    #[inline]
    pub(crate) fn waits_since(&self) -> Option<Micros> {
        self.since.load(Relaxed).checked_sub(1).map(Micros)
    }

    /// Keeps an outbox until the journal is that far, or hands it back if it is.
    pub(crate) fn hold(
        &self,
        upto: Position,
        mut held: Outbox,
        ports: &impl Ports,
    ) -> Option<Outbox> {
        // The lock is held over the look at the journal: whoever moves it on drains after us.
        let mut waiting = self.waiting.lock();
        if upto <= ports.durable() {
            return Some(held);
        }
        if waiting.outboxes.is_empty() {
            self.since.store(ports.uptime().0 + 1, Relaxed);
        }
        let more = bytes(&held);
        match waiting.bytes + more > MOST_BYTES {
            true => held.messages.retain(|(_, message)| message.body.bytes() == 0),
            false => waiting.bytes += more,
        }
        waiting.outboxes.push((upto, held));
        None
    }

    /// Takes out the answers that clients wait for: each learns that it took too long, for what it asked for may still be
    /// done.
    pub(crate) fn give_up_answers(&self) -> Vec<(RequestId, Reply)> {
        let mut waiting = self.waiting.lock();
        let answers = waiting.outboxes.iter_mut().flat_map(|(_, outbox)| outbox.replies.drain(..));
        let too_late = |reply| match reply {
            Reply::Failed(_) => reply,
            Reply::Written(_) | Reply::Found(_) | Reply::Listed(..) => {
                Reply::Failed(Failure::Timeout)
            }
        };
        answers.map(|(id, reply)| (id, too_late(reply))).collect()
    }

    /// The journal is that far now: what need not wait any longer.
    pub(crate) fn open(&self, upto: Position, now: Micros) -> Vec<Outbox> {
        let mut waiting = self.waiting.lock();
        let ready = waiting.outboxes.extract_if(.., |(at, _)| *at <= upto);
        let ready: Vec<Outbox> = ready.map(|(_, outbox)| outbox).collect();
        waiting.bytes -= ready.iter().map(bytes).sum::<usize>();
        self.since.store(if waiting.outboxes.is_empty() { 0 } else { now.0 + 1 }, Relaxed);
        ready
    }
}
