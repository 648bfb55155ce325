//! A replicated register with a bug, which this program finds, shrinks and reports. `--help` lists its commands.
//!
//! The protocol is ABD (Attiya, Bar-Noy and Dolev, "Sharing Memory Robustly in Message-Passing Systems", 1995). Every
//! node is a replica, and coordinates the requests of its clients in two phases:
//!
//! 1. **Query** a majority for the newest value.
//! 2. **Store** a value at a majority. A write stores its own under a higher version, and a read writes back the one
//!    that it has found.
//!
//! Any two majorities share a node, so a query sees every store that has completed.
//!
//! The bug is that reads skip the write-back. With `mended` as the program's first argument, they write back.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    process::ExitCode,
};

use harness::{
    Input, Io, Node, NodeId, RequestId, Sim,
    specs::{Register, RegisterRequest},
};

/// A value with its version. Comparisons follow the order of the fields, so the greater of two is the newer.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Versioned {
    counter: u64,
    /// The request that wrote the value. It orders concurrent writes that have chosen the same counter.
    writer: RequestId,
    value: u64,
}

// The story of a failure shows messages and records by their `Debug` output, so it is kept short.
impl fmt::Debug for Versioned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at v{}.{}", self.value, self.counter, self.writer)
    }
}

/// A message between a coordinator and a replica. `Found` answers `Query`, and `Stored` answers `Store`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Message {
    Query(RequestId),
    Found(RequestId, Versioned),
    Store(RequestId, Versioned),
    Stored(RequestId, Versioned),
}

/// The progress of a request. Responses are kept by sender, because the network may duplicate them.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Phase {
    Query { request: RegisterRequest, responses: BTreeMap<NodeId, Versioned> },
    Store { acknowledged: BTreeSet<NodeId> },
}

/// A node. `Sim` needs none of these derives; they let `Model` explore the same node.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Abd {
    /// The newest value that this replica has stored.
    stored: Versioned,
    /// The requests that this node coordinates. A crash loses them.
    requests: BTreeMap<RequestId, Phase>,
}

impl Node for Abd {
    type Message = Message;
    type Record = Versioned;
    type Spec = Register;

    fn start(_: &mut Io<Self>, recovered: Vec<Versioned>) -> Self {
        let stored = recovered.into_iter().max().unwrap_or_default();
        Self { stored, requests: BTreeMap::new() }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Input::Request(id, request) => self.begin_query(id, request, io),
            Input::Message(from, message) => match message {
                Message::Query(id) => self.on_query(from, id, io),
                Message::Found(id, found) => self.on_found(from, id, found, io),
                Message::Store(id, offered) => self.on_store(from, id, offered, io),
                Message::Stored(id, stored) => self.on_stored(from, id, stored, io),
            },
            Input::Timer(_) | Input::Synced(_) => {}
        }
    }

    fn status(&self) -> Option<String> {
        Some(format!("holds {} at version {}", self.stored.value, self.stored.counter))
    }
}

// The steps of a request, in order.
impl Abd {
    /// The coordinator queries every replica, itself included, for its value.
    fn begin_query(&mut self, id: RequestId, request: RegisterRequest, io: &mut Io<Self>) {
        self.requests.insert(id, Phase::Query { request, responses: BTreeMap::new() });
        io.broadcast(Message::Query(id));
    }

    /// A replica reports its value, once a crash can no longer lose it.
    fn on_query(&self, from: NodeId, id: RequestId, io: &mut Io<Self>) {
        io.send_after_sync(from, Message::Found(id, self.stored));
    }

    /// The coordinator waits for the values of a majority, and then chooses what to store.
    fn on_found(&mut self, from: NodeId, id: RequestId, found: Versioned, io: &mut Io<Self>) {
        // A response may arrive after its phase has ended.
        let Some(Phase::Query { request, responses }) = self.requests.get_mut(&id) else { return };
        responses.insert(from, found);
        if responses.len() < io.majority() {
            return;
        }

        let newest = *responses.values().max().expect("a majority has responded");
        match *request {
            RegisterRequest::Write(value) => {
                let next = Versioned { counter: newest.counter + 1, writer: id, value };
                self.begin_store(id, next, io);
            }
            RegisterRequest::Read if io.has_flag("write back") => self.begin_store(id, newest, io),
            // The bug. `newest` may come from an unfinished write that only a minority has stored. A later read can
            // then query a majority that lacks it, and return an older value.
            RegisterRequest::Read => self.finish(id, newest.value, io),
        }
    }

    /// The coordinator offers a value to every replica.
    fn begin_store(&mut self, id: RequestId, offered: Versioned, io: &mut Io<Self>) {
        self.requests.insert(id, Phase::Store { acknowledged: BTreeSet::new() });
        io.broadcast(Message::Store(id, offered));
    }

    /// A replica keeps the newer of the two values. It acknowledges once that one is durable, whichever it is.
    fn on_store(&mut self, from: NodeId, id: RequestId, offered: Versioned, io: &mut Io<Self>) {
        if offered > self.stored {
            self.stored = offered;
            io.append(offered);
        }
        io.send_after_sync(from, Message::Stored(id, offered));
    }

    /// The coordinator waits for a majority to acknowledge. Every later query then finds this value or a newer one.
    fn on_stored(&mut self, from: NodeId, id: RequestId, stored: Versioned, io: &mut Io<Self>) {
        let Some(Phase::Store { acknowledged }) = self.requests.get_mut(&id) else { return };
        acknowledged.insert(from);
        if acknowledged.len() >= io.majority() {
            self.finish(id, stored.value, io);
        }
    }

    /// The coordinator replies to its client.
    fn finish(&mut self, id: RequestId, value: u64, io: &mut Io<Self>) {
        self.requests.remove(&id);
        io.reply(id, value);
    }
}

fn main() -> ExitCode {
    let mut arguments: Vec<String> = std::env::args().collect();

    // A number alone replays that seed.
    if arguments.len() == 2 && arguments[1].parse::<u64>().is_ok() {
        arguments.splice(1..1, ["replay", "--seed"].map(String::from));
    }

    let mut sim = Sim::<Abd>::new().nodes(3..=5).seeds(5_000);
    if arguments.iter().any(|argument| argument == "mended") {
        arguments.retain(|argument| argument != "mended");
        sim = sim.flag("write back");
    }
    sim.main_with(arguments)
}
