//! The environment of the core: small traits that production, the simulation, the interleaving checks and the model
//! each implement.

mod counters;
mod entry;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::counters::{Counter, Trace};
pub use self::entry::{EncodedItem, Entry};
use crate::core::{
    message::Message,
    quorum::Level,
    record::{Record, RecordRef, Version},
    ring::Ring,
    time::{ClockError, Micros, Timestamp},
    types::{Epoch, Key, NodeId, RequestId, Value, value_or_none},
};

/// A shard's timer. At most one of each kind is armed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ShardTimer {
    /// Hedge slow requests: contact more replicas, and resend to the silent ones.
    Hedge,
    /// Time out the oldest requests.
    Timeout,
    /// Run anti-entropy with the next peer.
    Sync,
    /// Probe the peers' clocks.
    Probe,
    /// Pull gained slots from the old replicas, and hand over lost slots to the new ones.
    Pull,
    /// Run the next round of tombstone GC.
    Collect,
    /// Deliver hints to their targets.
    Hint,
    /// Sweep for expired values.
    Expire,
}

/// A topology's timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TopologyTimer {
    /// Retry the request for a newer ring.
    Fetch,
    /// Retry the confirmation of the ring after a pause.
    Confirm,
    /// Propose the next ring, or drive an accepted proposal to a decision.
    Propose,
    /// Resend the report that this node has completed its part of a change.
    Report,
}

/// The failure detector's only timer, which drives its periodic tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DetectorTimer;

/// The source of time.
pub trait Clock {
    /// Returns the wall clock time. It is constant within a step; between steps it may jump, drift or run backwards.
    fn now(&self) -> Timestamp;

    /// Returns the monotonic time since the process started. It is constant within a step, and serves only to measure
    /// durations: round trips, and jumps of the wall clock.
    fn uptime(&self) -> Micros;
}

/// The timers of one kind of state machine. The type parameter keeps a machine from arming another's timers.
pub trait Timers<T> {
    /// Arms a timer, which fires as an input once at least `after` has elapsed.
    fn set_timer(&mut self, timer: T, after: Micros);
}

/// The transport to other nodes.
pub trait Network {
    /// Sends a message, which may be lost, delayed, duplicated or reordered.
    fn send(&mut self, to: NodeId, message: Message);
}

/// Stable storage.
pub trait Journal {
    /// Appends an entry to the node's commit buffer. No output of this state machine, from this step or a later one,
    /// leaves the node before the entry is durable.
    fn persist(&mut self, entry: Entry);

    /// Like [`Journal::persist`], for a borrowed record. An environment without a journal need not copy the bytes.
    fn persist_record(&mut self, record: &RecordRef<'_>) {
        self.persist(Entry::from(record));
    }
}

/// A client's request to a shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Request {
    /// Write a value or a tombstone.
    Put {
        /// The key.
        key: Key,
        /// The value, or `None` to delete the key.
        #[serde(with = "value_or_none")]
        value: Option<Value>,
        /// The consistency level.
        level: Level,
    },
    /// Read a key.
    Get {
        /// The key.
        key: Key,
        /// The consistency level.
        level: Level,
        /// At SESSION, the oldest version that the read may return.
        at_least: Option<Version>,
    },
    /// Write a record from a backup under its original version. A replica that holds a newer version keeps it.
    Restore {
        /// The key.
        key: Key,
        /// The record.
        record: Record,
        /// The consistency level. A restore waits for as many replicas as a put at that level.
        level: Level,
    },
}

impl Request {
    /// Returns the request's key.
    pub fn key(&self) -> &Key {
        match self {
            Request::Put { key, .. } | Request::Get { key, .. } | Request::Restore { key, .. } => {
                key
            }
        }
    }

    /// Returns the request's consistency level.
    pub fn level(&self) -> Level {
        match self {
            Request::Put { level, .. }
            | Request::Get { level, .. }
            | Request::Restore { level, .. } => *level,
        }
    }
}

/// A shard's reply to a client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Reply {
    /// The write met its consistency level, under this version.
    Written(Version),
    /// The read met its consistency level, and found a value, a tombstone or nothing.
    Found(Option<Record>),
    /// A page of a slot's live keys, and the scan position of the next key if more remain.
    Listed(Vec<Key>, Option<u32>),
    /// The request failed.
    Failed(Failure),
}

/// The reason that a request failed, which also determines whether it may have taken effect.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    thiserror::Error,
)]
pub enum Failure {
    /// Too many requests are in flight on this shard, or the disk is hung. Nothing was applied.
    #[error(
        "BUSY too many requests are in flight on this node, or its disk is hung; nothing was done; retry later, or \
         use another node"
    )]
    Busy,
    /// Too few replicas responded in time. A write may still take effect.
    #[error(
        "TIMEOUT too few replicas responded in time; a read is safe to retry; a write may or may not take effect; \
         to settle it, send UNLINK or a plain SET (no NX, XX, GET, KEEPTTL or IFEQ) outside MULTI, to this node, or to \
         another after twice --max-clock-drift (longer if clocks were set back)"
    )]
    Timeout,
    /// Too few replicas responded in the read phase of a linearizable write. Nothing was applied.
    #[error("UNAVAILABLE too few replicas responded in time; nothing was written; retry")]
    Unavailable,
    /// Every replica responded to a SESSION read, and none has the version that the connection has seen; or the session
    /// exceeded its key limit, and the ring has changed since. Nothing was applied.
    #[error(
        "STALE no replica is known to have the version that this session has seen; nothing was read; retry, read \
         at ALL, or start a new session by switching to another level and back to SESSION"
    )]
    Stale,
    /// The clock guard rejected the write, for example because this node's clock is skewed or not yet measured. Nothing
    /// was applied.
    #[error("CLOCK {0}; nothing was written")]
    Clock(ClockError),
    /// A restored record predates purged tombstones, so its key may have been deleted since. Some replicas may have
    /// accepted it.
    #[error(
        "TOOLATE the record predates purged tombstones, so restoring it could resurrect a deleted key; some \
         replicas may have accepted it; SET the value to write it anyway"
    )]
    TooLate,
    /// This node was paused. Either the request arrived before the pause ended, or a majority has not yet confirmed the
    /// node's ring. Nothing was applied.
    #[error(
        "PAUSED this node was paused, and a majority has not yet confirmed its ring; nothing was done; retry, or \
         use another node"
    )]
    Paused,
}

impl Failure {
    /// Returns whether the request certainly had no effect.
    pub fn is_definite(self) -> bool {
        match self {
            Failure::Busy
            | Failure::Clock(_)
            | Failure::Paused
            | Failure::Unavailable
            | Failure::Stale => true,
            Failure::Timeout | Failure::TooLate => false,
        }
    }
}

/// The channel for replies to clients.
pub trait Clients {
    /// Replies to a request, at most once.
    fn reply(&mut self, request: RequestId, reply: Reply);
}

/// The channel from a shard to its node's topology.
pub trait Progress {
    /// Reports that the shard has completed the data transfers of this epoch's ring. The report reaches the topology
    /// once they are durable.
    fn synced(&mut self, epoch: Epoch);
}

/// The complete environment of a shard.
pub trait Env: Clock + Timers<ShardTimer> + Network + Journal + Clients + Trace + Progress {}

impl<T> Env for T where
    T: Clock + Timers<ShardTimer> + Network + Journal + Clients + Trace + Progress
{
}

/// The channel from a topology to its node's shards.
pub trait Publish {
    /// Publishes a ring to every shard, once the topology's journal entries are durable.
    fn publish(&mut self, ring: Arc<Ring>);

    /// Reports that a majority has confirmed the ring of `epoch` as current, since the pause that began `era`.
    fn confirmed(&mut self, era: u64, epoch: Epoch);
}

/// The complete environment of a topology.
pub trait TopologyEnv: Clock + Timers<TopologyTimer> + Network + Journal + Trace + Publish {}

impl<T: Clock + Timers<TopologyTimer> + Network + Journal + Trace + Publish> TopologyEnv for T {}
