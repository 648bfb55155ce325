//! A key-value map on Raft as Figure 2 of its paper specifies it, with bugs that flags turn on.
//!
//! Membership is fixed, there are no snapshots, and a new leader does not append a no-op entry.

mod bugs;
mod election;
mod log;
mod message;
mod replication;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use harness::{
    Input, Io, Node, Spec,
    node::{NodeId, RequestId},
    specs::{Kv, KvRequest},
};

pub use bugs::BUGS;
use bugs::Flags;
use log::{Entry, Index, Log, Record, Term};
use message::Message;
use replication::Progress;

/// A Raft node. The leader serves every request through the log, and other nodes reject requests.
///
/// Each flag in [`BUGS`] plants a bug. With the flag `unanimous-commit`, an entry commits only once
/// every node has it, which is safe but unavailable while any node is unreachable.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Raft {
    flags: Flags,
    term: Term,
    voted_for: Option<NodeId>,
    log: Log,
    role: Role,
    commit_index: Index,
    last_applied: Index,
    state: Kv,
    /// The requests that this process has logged and not yet applied. Only `reply-by-index` uses it.
    waiting: BTreeMap<Index, RequestId>,
    /// The tag of the current timer: the heartbeat of a leader, or else the election timeout.
    timer: u64,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Role {
    Follower,
    Candidate { votes: BTreeSet<NodeId> },
    Leader { progress: BTreeMap<NodeId, Progress> },
}

impl Node for Raft {
    type Message = Message;
    type Record = Record;
    type Spec = Kv;

    fn start(io: &mut Io<Self>, recovered: Vec<Record>) -> Self {
        let mut node = Self {
            flags: Flags::read(io),
            term: 0,
            voted_for: None,
            log: Log::default(),
            role: Role::Follower,
            commit_index: 0,
            last_applied: 0,
            state: Kv::default(),
            waiting: BTreeMap::new(),
            timer: 0,
        };

        for record in recovered {
            match record {
                Record::Term { term, voted_for } => (node.term, node.voted_for) = (term, voted_for),
                Record::Entry(entry) => node.log.push(entry),
                Record::Truncate { after } => node.log.truncate(after),
            }
        }

        node.reset_election_timer(io);
        node
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Input::Request(id, request) => self.on_request(id, request, io),
            Input::Message(from, message) => self.on_message(from, message, io),
            Input::Timer(tag) if tag == self.timer => self.on_timer(io),
            Input::Timer(_) | Input::Synced(_) => {}
        }
        self.apply_committed(io);
    }

    fn status(&self) -> Option<String> {
        let role = match self.role {
            Role::Follower => "follower",
            Role::Candidate { .. } => "candidate",
            Role::Leader { .. } => "leader",
        };
        Some(format!("{role} in term {}", self.term))
    }

    fn describe(message: &Message) -> Option<String> {
        message.describe()
    }
}

impl Raft {
    fn on_request(&mut self, id: RequestId, request: KvRequest, io: &mut Io<Self>) {
        if !self.is_leader() {
            return io.reject(id);
        }
        if self.flags.local_read && Kv::is_read_only(&request) {
            return io.reply(id, self.state.apply(&request));
        }

        self.propose(Entry { term: self.term, id, request }, io);
        if self.flags.reply_by_index {
            self.waiting.insert(self.log.last_index(), id);
        }
    }

    fn on_message(&mut self, from: NodeId, message: Message, io: &mut Io<Self>) {
        // A higher term ends this node's term, whatever the message is.
        if message.term() > self.term {
            self.step_down(message.term(), io);
        }

        match message {
            Message::RequestVote { term, last_index, last_term } => {
                self.on_request_vote(from, term, last_index, last_term, io);
            }
            Message::Vote { term, is_granted: true }
                if term == self.term || self.flags.count_stale_vote =>
            {
                self.count_vote(from, io);
            }
            Message::AppendEntries(append) => self.on_append_entries(from, append, io),
            Message::Accepted { term, match_index, .. }
                if term == self.term || self.flags.count_stale_append =>
            {
                self.on_accepted(from, match_index, io);
            }
            Message::Rejected { term, hint } if term == self.term => {
                self.on_rejected(from, hint, io);
            }
            Message::Vote { .. } | Message::Accepted { .. } | Message::Rejected { .. } => {}
        }
    }

    fn on_timer(&mut self, io: &mut Io<Self>) {
        match self.role {
            Role::Leader { .. } => self.heartbeat(io),
            Role::Candidate { .. } if self.flags.no_election_retry => self.reset_election_timer(io),
            Role::Follower | Role::Candidate { .. } => self.start_election(io),
        }
    }

    fn apply_committed(&mut self, io: &mut Io<Self>) {
        while self.last_applied < self.commit_index
            && let Some(entry) = self.log.get(self.last_applied + 1)
        {
            self.last_applied += 1;
            let response = self.state.apply(&entry.request);
            let id = self.waiting.remove(&self.last_applied).unwrap_or(entry.id);
            io.reply(id, response);
        }
    }

    fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader { .. })
    }

    fn reset_timer(&mut self, after: Duration, io: &mut Io<Self>) {
        self.timer += 1;
        io.set_timer(self.timer, after);
    }
}

fn peers(io: &Io<Raft>) -> impl Iterator<Item = NodeId> + use<> {
    let id = io.id();
    io.nodes().filter(move |&node| node != id)
}
