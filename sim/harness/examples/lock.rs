//! A lock service on node 1, with a bug: the holder is kept only in memory, so after a crash a second client can
//! acquire the lock. With no argument, the program finds a failing seed. Pass a seed to replay it, or `mended` to run
//! the nodes with a journal.
//!
//! The example implements [`System`], the low-level interface, and so defines its own clients and its own property.
//! Most systems need only `harness::Node`, as in `register.rs`.

use std::{collections::BTreeMap, env::args, io, process::ExitCode};

use harness::{
    Outcome, RecordedOperation, Violation,
    low_level::{
        invariant::HasInvariants,
        operator::{HasOperator, Idle},
        property::{HasProperties, Property},
        scenario::{self, Plain, Scenario},
        search::search,
        story::narrator::{self, HasNarrator},
        swarm,
        system::{Input, Io, RecordedOperationOf, ScenarioOf, System},
        tally::Tally,
        world::World,
    },
};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

/// The node that keeps the lock. Every node forwards its clients' requests to it.
const SERVER: u32 = 1;

/// The harness's number for an operation. A lock is held under the ticket of the acquire that was granted.
type Ticket = u64;

/// What a client releases if it does not hold the lock. No operation has this ticket.
const NO_TICKET: Ticket = Ticket::MAX;

/// A client operation, as scenarios store it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Action {
    Acquire,
    Release,
}

impl scenario::Action for Action {
    fn key(&self) -> &str {
        "the lock"
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Acquire => "acquire",
            Self::Release => "release",
        }
    }
}

/// A client request. A release carries the ticket under which the lock was acquired.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Request {
    Acquire,
    Release(Ticket),
}

/// A message between nodes. Each starts with the operation's ticket.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Message {
    Acquire(Ticket),
    /// The second ticket is the one under which the lock was acquired.
    Release(Ticket, Ticket),
    /// The server's reply, for the node that has the client.
    Say(Ticket, Reply),
}

/// A reply to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Reply {
    Granted,
    Busy,
    Released,
}

/// A response that waits for an fsync.
struct HeldResponse {
    /// The journal position that must be durable first.
    position: u64,
    to: u32,
    response: Message,
}

/// A node. The bug is that `JOURNALED` is false.
pub(crate) struct Node<const JOURNALED: bool> {
    id: u32,
    /// The ticket under which the lock was acquired, if it is held.
    holder: Option<Ticket>,
    held_back: Vec<HeldResponse>,
}

/// The system under test.
pub(crate) struct Lock<const JOURNALED: bool>;

impl<const JOURNALED: bool> Node<JOURNALED> {
    /// Grants the lock if it is free. The network may duplicate a request, so the holder's own is granted again.
    fn acquire(&mut self, from: u32, ticket: Ticket, io: &Io<Lock<JOURNALED>>) {
        assert_eq!(self.id, SERVER);
        if self.holder.is_some_and(|holder| holder != ticket) {
            io.send(from, Message::Say(ticket, Reply::Busy));
        } else {
            self.set_holder(Some(ticket), from, Message::Say(ticket, Reply::Granted), io);
        }
    }

    /// Frees the lock if it is held under `acquired`. So a late duplicate cannot free the lock of a later holder.
    fn release(&mut self, from: u32, ticket: Ticket, acquired: Ticket, io: &Io<Lock<JOURNALED>>) {
        let response = Message::Say(ticket, Reply::Released);
        if self.holder == Some(acquired) {
            self.set_holder(None, from, response, io);
        } else {
            io.send(from, response);
        }
    }

    /// Changes the holder and sends `response`, which waits for the journal if there is one.
    fn set_holder(
        &mut self,
        holder: Option<Ticket>,
        to: u32,
        response: Message,
        io: &Io<Lock<JOURNALED>>,
    ) {
        self.holder = holder;
        if JOURNALED {
            let position = io.append(holder);
            self.held_back.push(HeldResponse { position, to, response });
        } else {
            io.send(to, response);
        }
    }

    /// Sends the responses that waited for a journal position up to `durable`.
    fn send_held_back(&mut self, durable: u64, io: &Io<Lock<JOURNALED>>) {
        for held in self.held_back.extract_if(.., |held| held.position <= durable) {
            io.send(held.to, held.response);
        }
    }
}

impl<const JOURNALED: bool> System for Lock<JOURNALED> {
    type Setup = Plain;
    type Birth = ();
    type Node = Node<JOURNALED>;
    type Message = Message;
    type Timer = ();
    /// The new holder.
    type Entry = Option<Ticket>;
    type Action = Action;
    type Ask = Request;
    type Reply = Reply;
    type Answer = Reply;
    /// The ticket under which the client holds the lock.
    type Client = Option<Ticket>;
    type Wish = ();
    type Change = ();

    fn start(
        _: &Plain,
        id: u32,
        (): (),
        recovered: Vec<Option<Ticket>>,
        _: Io<Self>,
    ) -> Self::Node {
        let holder = recovered.last().copied().flatten();
        Node { id, holder, held_back: Vec::new() }
    }

    fn step(node: &mut Self::Node, input: Input<Self>, io: &Io<Self>) {
        match input {
            // Any node forwards a request, and relays the reply.
            Input::Ask(ticket, Request::Acquire) => io.send(SERVER, Message::Acquire(ticket)),
            Input::Ask(ticket, Request::Release(acquired)) => {
                io.send(SERVER, Message::Release(ticket, acquired))
            }
            Input::Message(_, Message::Say(ticket, reply)) => io.answer(ticket, reply),

            // The server decides.
            Input::Message(from, Message::Acquire(ticket)) => node.acquire(from, ticket, io),
            Input::Message(from, Message::Release(ticket, acquired)) => {
                node.release(from, ticket, acquired, io)
            }
            Input::Durable(position) => node.send_held_back(position, io),

            Input::Timer(()) | Input::Change(()) => {}
        }
    }

    fn patience_us(_: &Plain) -> u64 {
        1_000_000
    }

    fn client(_: &Plain) -> Option<Ticket> {
        None
    }

    /// Turns an action into a request. A client stops holding the lock as soon as it sends a release.
    fn ask(
        client: Option<&mut Option<Ticket>>,
        _: Ticket,
        action: &Action,
        _: &Self::Node,
        _: &mut Tally,
    ) -> Request {
        match action {
            Action::Acquire => Request::Acquire,
            Action::Release => Request::Release(client.and_then(Option::take).unwrap_or(NO_TICKET)),
        }
    }

    fn outcome(
        _: Option<&Option<Ticket>>,
        _: &RecordedOperationOf<Self>,
        reply: Reply,
        _: Option<&Self::Node>,
    ) -> Outcome<Reply> {
        match reply {
            Reply::Busy => Outcome::Failed("busy"),
            other => Outcome::Ok(other),
        }
    }

    fn ended(client: &mut Option<Ticket>, ticket: Ticket, op: &RecordedOperationOf<Self>) {
        if op.outcome.answer() == Some(&Reply::Granted) {
            *client = Some(ticket);
        }
    }
}

// The lock has no invariant to check after each step, and no administrative operations.
impl<const JOURNALED: bool> HasInvariants for Lock<JOURNALED> {
    type Watch = ();
}

impl<const JOURNALED: bool> HasOperator for Lock<JOURNALED> {
    type Operator = Idle;
}

/// The properties of a lock.
#[derive(Clone, Copy, Debug, VariantArray, IntoStaticStr)]
pub(crate) enum LockProperty {
    /// Mutual exclusion: no two clients hold the lock at once.
    OneHolder,
}

impl<const JOURNALED: bool> HasProperties for Lock<JOURNALED> {
    type Evidence = Vec<RecordedOperationOf<Self>>;
    type Property = LockProperty;
    type Held = ();

    fn evidence(
        _: &ScenarioOf<Self>,
        _: &World<Self>,
        _: &Idle,
        history: &[RecordedOperationOf<Self>],
    ) -> Self::Evidence {
        history.to_vec()
    }
}

type Operation = RecordedOperation<Action, Reply>;

impl Property<Vec<Operation>> for LockProperty {
    fn judge(self, history: &Vec<Operation>, _: &mut Tally) -> Result<(), Violation> {
        // A client holds the lock from the return of its acquire to the invocation of its next release. Order the
        // operations by those instants.
        let mut by_time = BTreeMap::new();
        for (index, op) in history.iter().enumerate() {
            let time = match op.action {
                Action::Acquire => op.outcome.answer().and(op.returned),
                Action::Release => Some(op.invoked),
            };
            if let Some(time) = time {
                by_time.insert(time, index);
            }
        }

        // Replay them, and keep the index of the acquire under which the lock is held.
        let mut holder: Option<usize> = None;
        for index in by_time.into_values() {
            let op = &history[index];
            let other_holder = holder.filter(|&held| history[held].client != op.client);
            match (op.action, other_holder) {
                (Action::Acquire, Some(held)) => {
                    let message = format!("op {index} was granted the lock that op {held} holds");
                    return Err(Violation::new(self, message).shown_by("the lock", &[held, index]));
                }
                (Action::Acquire, None) => holder = Some(index),
                // A client cannot release the lock of another.
                (Action::Release, Some(_)) => {}
                (Action::Release, None) => holder = None,
            }
        }
        Ok(())
    }
}

impl<const JOURNALED: bool> HasNarrator for Lock<JOURNALED> {
    type Narrator = narrator::Plain;
}

/// Generates the scenario of a seed.
pub(crate) fn scenario(seed: u64, nodes: u32) -> Scenario<Plain, Action, ()> {
    swarm::scenario(seed, nodes, 3, &[Action::Acquire, Action::Release])
}

fn main() -> io::Result<ExitCode> {
    let argument = args().nth(1).unwrap_or_default();
    let seeds = argument.parse().map_or(0..5_000, |seed: u64| seed..seed + 1);

    let replay = "cargo run -p harness --example lock --";
    let passed = match argument.as_str() {
        "mended" => search::<Lock<true>>(seeds, |seed| scenario(seed, 3), replay)?,
        _ => search::<Lock<false>>(seeds, |seed| scenario(seed, 3), replay)?,
    };
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
