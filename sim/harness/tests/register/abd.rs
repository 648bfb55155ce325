//! A variant of the ABD register that versions its values by the clock. A [`Flaw`] makes it misbehave.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};

use harness::{
    low_level::{
        register::{Action, Protocol, Register},
        system::Io,
    },
    low_level::{
        run::{Run, Verdict},
        system::ScenarioOf,
    },
};

/// The timestamp of a put, and the node that coordinated it.
pub(crate) type Value = (u64, u32);

#[derive(Clone, Debug, Hash)]
pub(crate) enum Message {
    Write(u64, Value),
    Written(u64, Value),
    Read(u64),
    Found(u64, Value),
}

/// The system under test.
pub(crate) type Abd = Register<Node>;

/// One way in which all nodes of a run misbehave.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Flaw {
    /// A read returns a value without making a majority store it.
    NoWriteBack,
    Silent,
    UnknownTicket,
    UnknownNode,
    /// The first request in this test program panics.
    FailsOnce,
}

/// Runs a scenario with flawed nodes. The flaw is not a type parameter, because each type compiles the engine again.
pub(crate) fn run_flawed(flaw: Flaw, scenario: &ScenarioOf<Abd>, keep_text: bool) -> Verdict<Abd> {
    let mut run = Run::new(scenario, keep_text);
    run.tune(flaw);
    while let Some(at) = run.next_at() {
        run.advance(at);
    }
    run.close()
}

fn flaw(io: &Io<Abd>) -> Option<Flaw> {
    io.tuning().as_deref().copied()
}

pub(crate) struct Node {
    me: u32,
    nodes: u32,
    stored: Value,
    /// The responses so far, by sender, for each operation's read phase (false) or write phase (true).
    responses: BTreeMap<(u64, bool), BTreeMap<u32, Value>>,
    /// Messages that wait for a journal position to be durable: the position, the receiver, and the message.
    held_back: Vec<(u64, u32, Message)>,
}

impl Node {
    fn broadcast(&mut self, ticket: u64, message: Message, io: &Io<Register<Self>>) {
        let is_write = matches!(message, Message::Write(..));
        self.responses.insert((ticket, is_write), BTreeMap::new());
        for node in 1..=self.nodes {
            io.send(node, message.clone());
        }
    }

    /// Records a response. Returns the newest value once a majority has responded.
    fn count(&mut self, phase: (u64, bool), from: u32, value: Value) -> Option<Value> {
        let answers = self.responses.get_mut(&phase)?;
        answers.insert(from, value);
        let is_majority = answers.len() > self.nodes as usize / 2;
        is_majority.then(|| self.responses.remove(&phase)?.into_values().max()).flatten()
    }
}

impl Protocol for Node {
    type Message = Message;
    type Value = Value;

    fn start(me: u32, nodes: u32, recovered: Vec<Value>) -> Self {
        let stored = recovered.into_iter().max().unwrap_or_default();
        Self { me, nodes, stored, responses: BTreeMap::new(), held_back: Vec::new() }
    }

    fn ask(&mut self, ticket: u64, action: Action, io: &Io<Register<Self>>) {
        static HAS_FAILED: AtomicBool = AtomicBool::new(false);
        match flaw(io) {
            Some(Flaw::Silent) => return,
            Some(Flaw::UnknownTicket) => return io.answer(ticket + 1_000, self.stored),
            Some(Flaw::UnknownNode) => return io.send(9, Message::Read(ticket)),
            Some(Flaw::FailsOnce) => {
                assert!(HAS_FAILED.swap(true, Ordering::Relaxed), "only the first run fails");
            }
            Some(Flaw::NoWriteBack) | None => {}
        }

        let put = Message::Write(ticket, (io.now_us(), self.me));
        match action {
            Action::Put => self.broadcast(ticket, put, io),
            Action::Get => self.broadcast(ticket, Message::Read(ticket), io),
        }
    }

    fn message(&mut self, from: u32, message: Message, io: &Io<Register<Self>>) {
        match message {
            Message::Write(ticket, value) => {
                self.stored = self.stored.max(value);
                self.held_back.push((io.append(value), from, Message::Written(ticket, value)));
            }
            Message::Read(ticket) => io.send(from, Message::Found(ticket, self.stored)),
            Message::Written(ticket, value) => {
                let written = self.count((ticket, true), from, value);
                if let Some(value) = written {
                    io.answer(ticket, value);
                }
            }
            Message::Found(ticket, value) => match self.count((ticket, false), from, value) {
                Some(newest) if flaw(io) != Some(Flaw::NoWriteBack) => {
                    self.broadcast(ticket, Message::Write(ticket, newest), io);
                }
                Some(newest) => io.answer(ticket, newest),
                None => {}
            },
        }
    }

    fn durable(&mut self, upto: u64, io: &Io<Register<Self>>) {
        let durable = self.held_back.extract_if(.., |(after, _, _)| *after <= upto);
        for (_, to, message) in durable {
            io.send(to, message);
        }
    }
}
