//! A replicated key-value map on [raft-rs](https://docs.rs/raft/0.7), as a [`Node`] of the harness.
//!
//! Every request, even a read, goes through the Raft log (Ongaro and Ousterhout, "In Search of an Understandable Consensus
//! Algorithm", 2014). The membership is fixed, and the log is never compacted. The parameter `BUG` plants one mistake for
//! the tests to find.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use harness::{
    Input, Io, Node, Spec as _,
    node::{NodeId, RequestId},
    specs::{Kv, KvRequest},
};
use raft::{
    Config, RawNode, StateRole,
    eraftpb::{Entry, HardState, Message, MessageType},
    storage::MemStorage,
};

/// The correct node.
pub const NO_BUG: u8 = 0;
/// A bug: a node that considers itself the leader answers reads from its own state.
pub const LOCAL_READ: u8 = 1;
/// A bug: votes and acknowledgments leave before the fsync.
pub const SEND_BEFORE_FSYNC: u8 = 2;
/// A bug: raft-rs keeps the election timeouts that it draws from `thread_rng`.
pub const UNSEEDED: u8 = 3;

const TICK: Duration = Duration::from_millis(25);
const HEARTBEAT_TICKS: usize = 4;
const ELECTION_TICKS: usize = 10;

/// A record of the write-ahead log: what one `Ready` asks the node to persist.
#[derive(Clone, Debug)]
pub struct Record {
    entries: Vec<Entry>,
    hard_state: Option<HardState>,
}

impl Record {
    fn write_to(&self, storage: &MemStorage) {
        storage.wl().append(&self.entries).expect("the entries continue the log");
        if let Some(hard_state) = &self.hard_state {
            storage.wl().set_hardstate(hard_state.clone());
        }
    }
}

/// A `Ready` that awaits an fsync.
struct UnsyncedReady {
    /// The log position that must be durable.
    position: u64,
    /// The number by which raft-rs knows it.
    number: u64,
}

/// A replica of the map.
pub struct RaftKv<const BUG: u8 = NO_BUG> {
    raw: RawNode<MemStorage>,
    map: Kv,
    /// The requests applied so far. The network can duplicate a forwarded proposal, which then has two entries.
    applied: BTreeSet<RequestId>,
    /// Oldest first.
    unsynced: VecDeque<UnsyncedReady>,
    /// The position of the last record appended.
    appended: u64,
}

impl<const BUG: u8> Node for RaftKv<BUG> {
    type Message = Message;
    type Record = Record;
    type Spec = Kv;

    fn start(io: &mut Io<Self>, recovered: Vec<Record>) -> Self {
        // raft-rs reads from storage in memory, which a restart rebuilds from the durable records.
        let voters: Vec<u64> = io.nodes().map(u64::from).collect();
        let storage = MemStorage::new_with_conf_state((voters, []));
        for record in &recovered {
            record.write_to(&storage);
        }

        let config = Config {
            heartbeat_tick: HEARTBEAT_TICKS,
            election_tick: ELECTION_TICKS,
            max_size_per_msg: raft::NO_LIMIT,
            ..Config::new(io.id().into())
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());

        io.set_timer(0, TICK);
        Self {
            raw: RawNode::new(&config, storage, &logger).expect("the configuration is valid"),
            map: Kv::default(),
            applied: BTreeSet::new(),
            unsynced: VecDeque::new(),
            appended: io.synced(),
        }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Input::Request(id, request) => self.propose(id, &request, io),
            // raft-rs refuses a proposal that it cannot forward, which is like a lost message.
            Input::Message(_, message) => drop(self.raw.step(message)),
            Input::Timer(_) => self.tick(io),
            Input::Synced(_) => {}
        }

        // Report completed fsyncs, and do what raft-rs asks for, until neither leads to more work.
        loop {
            let synced = io.synced();
            while let Some(ready) = self.unsynced.pop_front_if(|ready| ready.position <= synced) {
                self.raw.on_persist_ready(ready.number);
            }
            if !self.raw.has_ready() {
                break;
            }
            self.handle_ready(io);
        }
    }

    fn status(&self) -> Option<String> {
        Some(format!("{:?} in term {}", self.raw.raft.state, self.raw.raft.term))
    }

    fn describe(message: &Message) -> Option<String> {
        let Message { msg_type, term, index, commit, entries, reject, .. } = message;
        let details = match msg_type {
            MessageType::MsgHeartbeatResponse => return None,
            MessageType::MsgHeartbeat => format!("commit={commit}"),
            MessageType::MsgAppend => {
                format!("after={index} entries={} commit={commit}", entries.len())
            }
            MessageType::MsgRequestVoteResponse => format!("reject={reject}"),
            _ => format!("index={index} reject={reject}"),
        };
        Some(format!("{msg_type:?} term={term} {details}"))
    }
}

impl<const BUG: u8> RaftKv<BUG> {
    /// Returns the node's term if it considers itself the leader.
    pub fn leader_term(&self) -> Option<u64> {
        (self.raw.raft.state == StateRole::Leader).then_some(self.raw.raft.term)
    }

    fn propose(&mut self, id: RequestId, request: &KvRequest, io: &mut Io<Self>) {
        if BUG == LOCAL_READ && Kv::is_read_only(request) && self.leader_term().is_some() {
            return io.reply(id, self.map.apply(request));
        }

        let data = serde_json::to_vec(&(id, request)).expect("a request serializes");
        if self.raw.propose(Vec::new(), data).is_err() {
            io.reject(id);
        }
    }

    fn tick(&mut self, io: &mut Io<Self>) {
        // raft-rs draws a timeout from `thread_rng` at each change of role, and reads it only in a tick.
        if BUG != UNSEEDED {
            let ticks = io.random().random_range(ELECTION_TICKS..2 * ELECTION_TICKS);
            self.raw.raft.set_randomized_election_timeout(ticks);
        }
        self.raw.tick();
        io.set_timer(0, TICK);
    }

    /// Carries out one `Ready`, the batch of effects that raft-rs asks for.
    fn handle_ready(&mut self, io: &mut Io<Self>) {
        let mut ready = self.raw.ready();

        // One record holds the entries and the hard state, so that a crash keeps both or neither.
        let record = Record { entries: ready.take_entries(), hard_state: ready.hs().cloned() };
        if !record.entries.is_empty() || record.hard_state.is_some() {
            record.write_to(self.raw.store());
            self.appended = io.append(record);
        }

        // Some messages may leave at once. Votes and acknowledgments promise that the record is durable, so they wait.
        for message in ready.take_messages() {
            io.send(message.to as NodeId, message);
        }
        for message in ready.take_persisted_messages() {
            match BUG {
                SEND_BEFORE_FSYNC => io.send(message.to as NodeId, message),
                _ => io.send_after_sync(message.to as NodeId, message),
            }
        }

        // Every replica applies and replies, but only the reply of the client's node counts.
        // A new leader's first entry is empty.
        for entry in ready.take_committed_entries().iter().filter(|entry| !entry.data.is_empty()) {
            let (id, request) = serde_json::from_slice(&entry.data).expect("an entry is a request");
            if self.applied.insert(id) {
                io.reply(id, self.map.apply(&request));
            }
        }

        // raft-rs goes on without waiting for the fsync, which `step` reports to it later.
        self.unsynced.push_back(UnsyncedReady { position: self.appended, number: ready.number() });
        self.raw.advance_append_async(ready);
        self.raw.advance_apply();
    }
}
