//! A lock service on node 1, with a bug: the holder is kept only in memory, so after a crash a second client can
//! acquire the lock. The example implements [`System`] directly. With no argument, it finds a failing seed. Pass a seed
//! to replay it, or `mended` to run the nodes with a journal.
use std::{collections::BTreeMap, env::args, io, process::ExitCode};

use harness::{
    Outcome, RecordedOperation, Violation,
    low_level::{
        invariant::HasInvariants,
        operator::{HasOperator, Idle},
        property::{HasProperties, Property},
        scenario::{self, Plain, Scenario},
        search::search,
        story::narrator::{self, Narrated},
        swarm,
        system::{Input, Io, RecordedOperationOf, ScenarioOf, System},
        tally::Tally,
        world::World,
    },
};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

/// A client operation.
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
pub(crate) enum Ask {
    Acquire,
    Release(u64),
}

/// A message between nodes. Each starts with the operation's ticket.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Message {
    Acquire(u64),
    Release(u64, u64),
    Say(u64, Reply),
}

/// A reply to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Reply {
    Granted,
    Busy,
    Released,
}

/// A node. `MENDED` enables the journal.
pub(crate) struct Node<const MENDED: bool> {
    me: u32,
    /// The ticket under which the lock was acquired, if it is held.
    holder: Option<u64>,
    /// Messages that wait for a journal position to be durable: the position, the receiver, and the message.
    held_back: Vec<(u64, u32, Message)>,
}

/// The system under test.
pub(crate) struct Lock<const MENDED: bool>;

impl<const MENDED: bool> Node<MENDED> {
    /// Changes the holder and sends `response`, which waits for the journal if there is one.
    fn set_holder(
        &mut self,
        holder: Option<u64>,
        to: u32,
        response: Message,
        io: &Io<Lock<MENDED>>,
    ) {
        self.holder = holder;
        if MENDED {
            self.held_back.push((io.append(holder), to, response))
        } else {
            io.send(to, response)
        }
    }
}

impl<const MENDED: bool> System for Lock<MENDED> {
    type Setup = Plain;
    type Birth = ();
    type Node = Node<MENDED>;
    type Message = Message;
    type Timer = ();
    type Entry = Option<u64>;
    type Action = Action;
    type Ask = Ask;
    type Reply = Reply;
    type Answer = Reply;
    /// The ticket under which the client holds the lock.
    type Client = Option<u64>;
    type Wish = ();
    type Change = ();

    fn start(_: &Plain, me: u32, (): (), recovered: Vec<Option<u64>>, _: Io<Self>) -> Node<MENDED> {
        Node { me, holder: recovered.last().copied().flatten(), held_back: Vec::new() }
    }

    fn step(node: &mut Node<MENDED>, input: Input<Self>, io: &Io<Self>) {
        match input {
            Input::Ask(ticket, Ask::Acquire) => io.send(1, Message::Acquire(ticket)),
            Input::Ask(ticket, Ask::Release(acquired)) => {
                io.send(1, Message::Release(ticket, acquired))
            }
            Input::Message(from, Message::Acquire(ticket)) => {
                assert_eq!(node.me, 1);
                if node.holder.is_some_and(|holder| holder != ticket) {
                    io.send(from, Message::Say(ticket, Reply::Busy));
                } else {
                    node.set_holder(Some(ticket), from, Message::Say(ticket, Reply::Granted), io);
                }
            }
            Input::Message(from, Message::Release(ticket, acquired)) => {
                let response = Message::Say(ticket, Reply::Released);
                if node.holder == Some(acquired) {
                    node.set_holder(None, from, response, io)
                } else {
                    io.send(from, response)
                }
            }
            Input::Message(_, Message::Say(ticket, reply)) => io.answer(ticket, reply),
            Input::Durable(upto) => {
                let durable = node.held_back.extract_if(.., |(after, _, _)| *after <= upto);
                for (_, to, response) in durable {
                    io.send(to, response);
                }
            }
            Input::Timer(()) | Input::Change(()) => {}
        }
    }

    fn patience_us(_: &Plain) -> u64 {
        1_000_000
    }

    fn client(_: &Plain) -> Option<u64> {
        None
    }

    fn ask(
        client: Option<&mut Option<u64>>,
        _: u64,
        action: &Action,
        _: &Node<MENDED>,
        _: &mut Tally,
    ) -> Ask {
        match (action, client) {
            (Action::Release, Some(held)) => Ask::Release(held.take().unwrap_or(u64::MAX)),
            (Action::Release, None) => Ask::Release(u64::MAX),
            (Action::Acquire, _) => Ask::Acquire,
        }
    }

    fn outcome(
        _: Option<&Option<u64>>,
        _: &RecordedOperationOf<Self>,
        reply: Reply,
        _: Option<&Node<MENDED>>,
    ) -> Outcome<Reply> {
        match reply {
            Reply::Busy => Outcome::Failed("busy"),
            other => Outcome::Ok(other),
        }
    }

    fn ended(client: &mut Option<u64>, ticket: u64, op: &RecordedOperationOf<Self>) {
        if op.outcome.answer() == Some(&Reply::Granted) {
            *client = Some(ticket);
        }
    }
}

impl<const MENDED: bool> HasInvariants for Lock<MENDED> {
    type Watch = ();
}

impl<const MENDED: bool> HasOperator for Lock<MENDED> {
    type Operator = Idle;
}

/// The properties of a lock.
#[derive(Clone, Copy, Debug, VariantArray, IntoStaticStr)]
pub(crate) enum Promise {
    /// Mutual exclusion: no two clients hold the lock at once.
    OneHolder,
}

impl<const MENDED: bool> HasProperties for Lock<MENDED> {
    type Evidence = Vec<RecordedOperationOf<Self>>;
    type Property = Promise;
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

impl Property<Vec<RecordedOperation<Action, Reply>>> for Promise {
    fn judge(
        self,
        history: &Vec<RecordedOperation<Action, Reply>>,
        _: &mut Tally,
    ) -> Result<(), Violation> {
        // A client holds the lock from the return of its acquire to the invocation of its next release.
        let mut events: BTreeMap<u64, (u32, usize, bool)> = BTreeMap::new();
        for (index, op) in history.iter().enumerate() {
            match op.action {
                Action::Acquire => {
                    let granted = op.outcome.answer().and(op.returned);
                    granted.map(|at| events.insert(at, (op.client, index, true)));
                }
                Action::Release => {
                    events.insert(op.invoked, (op.client, index, false));
                }
            }
        }
        let mut holder: Option<(u32, usize)> = None;
        for (client, index, acquired) in events.into_values() {
            match (acquired, holder) {
                (true, Some((other, before))) if other != client => {
                    let message = format!("op {index} was granted the lock that op {before} holds");
                    return Err(
                        Violation::new(self, message).shown_by("the lock", &[before, index])
                    );
                }
                (true, _) => holder = Some((client, index)),
                (false, Some((other, _))) if other == client => holder = None,
                (false, _) => {}
            }
        }
        Ok(())
    }
}

impl<const MENDED: bool> Narrated for Lock<MENDED> {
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
