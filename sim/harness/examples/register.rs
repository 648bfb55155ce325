//! The ABD register (Attiya, Bar-Noy and Dolev, "Sharing Memory Robustly in Message-Passing Systems", 1995) with a bug:
//! reads skip the write-back, so a later read of another majority can return an older value. The program finds, shrinks
//! and reports the bug; `--help` lists its commands. With `mended` as its first argument, reads write back.
use std::{collections::BTreeMap, process::ExitCode};

use harness::{
    Input, Io, Node, Sim,
    specs::{Register, RegisterRequest},
};

/// A value with its version: a counter, the id of the write that breaks ties, and the value.
type Versioned = (u64, u64, u64);

/// Each message names its request. A request first queries a majority, and then stores a value at a majority.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Message {
    Query(u64),
    Found(u64, Versioned),
    Store(u64, Versioned),
    Stored(u64, Versioned),
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Abd {
    stored: Versioned,
    /// The requests in flight. `None` once the query is done; with the responses to the current phase, by sender.
    requests: BTreeMap<u64, (Option<RegisterRequest>, BTreeMap<u32, Versioned>)>,
}

impl Node for Abd {
    type Message = Message;
    type Record = Versioned;
    type Spec = Register;

    fn start(_: &mut Io<Self>, recovered: Vec<Versioned>) -> Self {
        Self { stored: recovered.into_iter().max().unwrap_or_default(), requests: BTreeMap::new() }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        let (from, id, value, is_query) = match input {
            Input::Request(id, request) => {
                self.requests.insert(id, (Some(request), BTreeMap::new()));
                return io.broadcast(Message::Query(id));
            }
            Input::Message(from, Message::Query(id)) => {
                return io.send_after_sync(from, Message::Found(id, self.stored));
            }
            Input::Message(from, Message::Store(id, value)) => {
                if value > self.stored {
                    self.stored = value;
                    io.append(value);
                }
                return io.send_after_sync(from, Message::Stored(id, value));
            }
            Input::Message(from, Message::Found(id, value)) => (from, id, value, true),
            Input::Message(from, Message::Stored(id, value)) => (from, id, value, false),
            Input::Timer(_) | Input::Synced(_) => return,
        };
        let in_phase = self.requests.get_mut(&id).filter(|phase| phase.0.is_some() == is_query);
        let Some((_, responses)) = in_phase else { return };
        responses.insert(from, value);
        if responses.len() < io.majority() {
            return;
        }
        let (request, responses) = self.requests.remove(&id).expect("the request is in flight");
        let newest = responses.into_values().max().expect("a majority has responded");
        let to_store = match request {
            Some(RegisterRequest::Write(value)) => (newest.0 + 1, id, value),
            Some(RegisterRequest::Read) if io.has_flag("write back") => newest,
            Some(RegisterRequest::Read) | None => return io.reply(id, newest.2),
        };
        self.requests.insert(id, (None, BTreeMap::new()));
        io.broadcast(Message::Store(id, to_store));
    }

    fn status(&self) -> Option<String> {
        Some(format!("holds {} at version {}", self.stored.2, self.stored.0))
    }
}

fn main() -> ExitCode {
    let mut arguments: Vec<String> = std::env::args().collect();
    // A number alone replays that seed.
    if arguments.len() == 2 && arguments[1].parse::<u64>().is_ok() {
        arguments.splice(1..1, ["replay", "--seed"].map(String::from));
    }
    let is_mended = arguments.extract_if(.., |argument| argument == "mended").count() > 0;
    let sim = Sim::<Abd>::new().nodes(3..=5).seeds(5_000);
    if is_mended { sim.flag("write back") } else { sim }.main_with(arguments)
}
