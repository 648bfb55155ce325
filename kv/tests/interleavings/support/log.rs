//! The record of a node's run, and the check that nothing is sent before it is durable.

use std::collections::BTreeMap;

use kv::{
    core::{
        conditional::{Register, RegisterBody, RegisterMessage},
        env::{Counter, Entry, Reply},
        message::{Body, KeyAnswer, KeyRequest, Message, Paxos, ShardBody, TopologyBody},
        record::Version,
        types::{Epoch, Key, NodeId, OpId, RequestId},
    },
    node::{Alarm, Outbox},
};

/// The last position on which an output may depend, for vital entries and for the others.
#[derive(Clone, Copy)]
pub struct Durable {
    pub vital: u64,
    pub data: u64,
}

impl Durable {
    pub fn all(position: u64) -> Self {
        Self { vital: position, data: position }
    }
}

/// Hidden from loom, so that logging adds no interleavings.
#[derive(Default)]
pub struct Log {
    /// By position.
    pub entries: BTreeMap<u64, Entry>,
    pub fsynced: u64,
    /// The newest version of each key in the journal.
    pub newest: BTreeMap<Key, Version>,
    /// The versions of the writes that the peer has sent.
    pub received: BTreeMap<OpId, Version>,
    /// The time of the timers, in microseconds, and when each is due.
    pub elapsed: u64,
    pub timers: Vec<(u64, Alarm)>,
    pub adopted: Epoch,
    pub pauses: u64,
    pub notes: Vec<Counter>,
    pub messages: Vec<(NodeId, Message)>,
    pub replies: Vec<(RequestId, Reply)>,
}

impl Log {
    pub fn append(&mut self, position: Option<u64>, entry: Entry) {
        if let Entry::Record(key, record) = &entry {
            let newest = self.newest.entry(key.clone()).or_insert(record.version);
            *newest = record.version.max(*newest);
        }
        let position = position.unwrap_or(self.entries.len() as u64 + 1);
        assert!(self.entries.insert(position, entry).is_none(), "two entries have one position");
    }

    /// Records outputs. Panics if one depends on an entry that is not durable.
    pub fn send(&mut self, me: NodeId, durable: Durable, outbox: &Outbox) {
        let check = OutputCheck { log: self, me, durable };
        for (_, reply) in &outbox.replies {
            match reply {
                Reply::Written(version) => check.record(*version),
                Reply::Found(Some(record)) => check.record(record.version),
                Reply::Found(None) | Reply::Listed(..) | Reply::Failed(_) => {}
            }
        }
        for (_, message) in &outbox.messages {
            check.message(message);
            for item in message.unbatched().iter().flatten() {
                check.message(item);
            }
        }
        self.messages.extend(outbox.messages.iter().cloned());
        self.replies.extend(outbox.replies.iter().cloned());
    }
}

struct OutputCheck<'a> {
    log: &'a Log,
    me: NodeId,
    durable: Durable,
}

impl OutputCheck<'_> {
    /// Returns the position of the first matching entry.
    fn first(&self, is_match: impl Fn(&Entry) -> bool) -> Option<u64> {
        self.log.entries.iter().find(|(_, entry)| is_match(entry)).map(|(position, _)| *position)
    }

    fn require(&self, what: &str, upto: u64, is_match: impl Fn(&Entry) -> bool) {
        let at = self.first(is_match);
        assert!(
            at.is_some_and(|at| at <= upto),
            "sent {what} of entry {at:?}, but only {upto} are durable"
        );
    }

    /// The clock must not be able to issue a version again.
    fn version(&self, version: Version) {
        if version.node == self.me {
            self.require(
                "a version below the clock high-water mark",
                self.durable.data,
                |entry| matches!(entry, Entry::ClockFloor(mark) if version.timestamp < *mark),
            );
        }
    }

    fn record(&self, version: Version) {
        let at = self.first(|entry| matches!(entry, Entry::Record(_, it) if it.version == version));
        assert!(
            at <= Some(self.durable.data),
            "sent the record of entry {at:?}, which is not durable"
        );
        self.version(version);
    }

    fn message(&self, message: &Message) {
        let Durable { vital, data } = self.durable;
        let ring =
            self.first(|entry| matches!(entry, Entry::Ring(it) if it.epoch() == message.epoch));
        assert!(ring <= Some(vital), "sent the epoch of a ring that is not durable");
        match &message.body {
            // A record may be replicated before it is durable.
            Body::KeyRequest(KeyRequest::Write { record, .. }) => self.version(record.version),
            Body::Shard(ShardBody::KeyAnswer(KeyAnswer::Found {
                record: Some(record), ..
            })) => {
                self.record(record.version);
            }
            Body::Shard(ShardBody::KeyAnswer(KeyAnswer::Written { op, newer, .. })) => {
                for it in newer.iter().chain(self.log.received.get(op)) {
                    self.record(*it);
                }
            }
            Body::Topology(TopologyBody::Paxos(Paxos::Promise { ballot, .. })) => {
                self.require(
                    "the Paxos promise",
                    vital,
                    |entry| matches!(entry, Entry::Acceptor(_, it) if it.promised >= Some(*ballot)),
                );
            }
            _ => {}
        }
        let (slot, round) = match RegisterMessage::decode(message).map(|message| message.body) {
            Some(RegisterBody::Promise(slot, ..)) => (slot, None),
            Some(RegisterBody::Accepted(slot, round)) => (slot, Some(round)),
            _ => return,
        };
        self.require("the register's vote", data, |entry| {
            matches!(Register::from_entry(entry), Some((of, Some(it))) if of == slot && it.round() >= round)
        });
    }
}
