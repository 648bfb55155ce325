//! The environment of the core: small traits that production, the simulation, the interleaving checks and the model
//! each implement.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

use crate::core::{
    message::Message,
    quorum::Level,
    record::{Hint, Record, RecordRef, Version},
    ring::{Acceptor, Ring},
    time::{ClockError, Micros, Timestamp},
    types::{Epoch, Incarnation, Key, NodeId, RequestId, Slot, Value, value_or_none},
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

/// A journal entry: state that must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Entry {
    /// This incarnation opened the journal.
    Opened(Incarnation),
    /// The journal belongs to this member.
    Member(NodeId),
    /// The clock's high-water mark: no timestamp at or above it has been issued or observed.
    ClockFloor(Timestamp),
    /// A record was merged.
    Record(Key, Record),
    /// The records of these keys of a slot were dropped, because other members now own them.
    Dropped(Slot, Vec<Key>),
    /// A ring was adopted. A shard responds at the ring's epoch only after this entry is durable.
    Ring(Arc<Ring>),
    /// The Paxos acceptor state for the ring that follows this epoch.
    Acceptor(Epoch, Acceptor),
    /// The tombstones of these keys were purged, and the slot's GC horizon advanced to this timestamp. From then on, a
    /// record at or below the horizon is rejected for a key that has no record, unless a replica still holds it.
    Collected(Slot, Timestamp, Vec<Key>),
    /// A hint was stored for this replica. It replaces any older hint for the key.
    Hint(NodeId, Key, Hint),
    /// This replica's hints for these keys are no longer needed.
    HintsOver(NodeId, Vec<Key>),
}

impl From<&RecordRef<'_>> for Entry {
    fn from(record: &RecordRef<'_>) -> Self {
        Entry::Record(record.key(), record.record())
    }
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
        "TIMEOUT too few replicas responded in time; a read is safe to retry; a write may or may not take effect, \
         so write the key again to be certain"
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

/// A counter of a notable event in the core, usually a rarely taken branch.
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
    IntoStaticStr,
    VariantArray,
)]
pub enum Counter {
    /// A request was rejected because too many were in flight.
    Busy,
    /// A write was rejected because the clock is not trusted.
    ClockRefused,
    /// The wall clock jumped against the monotonic clock, so the peers' offsets are measured again.
    ClockJumped,
    /// A request was rejected because it predates a pause of this node, or because the ring is not yet confirmed.
    RefusedAfterPause,
    /// A majority confirmed this node's ring after a pause.
    RingConfirmed,
    /// A write timed out.
    WriteTimedOut,
    /// A linearizable write timed out before enough replicas reported their versions.
    VersionsTimedOut,
    /// A read timed out before enough replicas responded.
    ReadTimedOut,
    /// A read timed out during its read repair.
    RepairTimedOut,
    /// A write was resent to silent replicas.
    WriteHedged,
    /// A write was reissued because a replica reported a newer version.
    WriteReissued,
    /// A linearizable write requested versions from more replicas.
    VersionsHedged,
    /// A read was sent to more replicas.
    ReadHedged,
    /// A read repair was sent to more replicas.
    RepairHedged,
    /// A read found replicas that differ, and repaired them before it replied.
    ReadRepaired,
    /// A read was repeated, because a replica that returned nothing may have purged the key's tombstone.
    ReadDoubted,
    /// A SESSION read found a replica behind the session, and tried the next one.
    SessionBehind,
    /// A SESSION read found every replica behind the session.
    SessionStale,
    /// A replica rejected a request from an older epoch.
    Fenced,
    /// A message from a newer epoch was dropped, because the ring must be fetched first.
    Behind,
    /// A request in flight restarted on a newer ring.
    Restarted,
    /// A response arrived for a request that had already finished.
    LateAnswer,
    /// A slot's digests differed.
    SlotDiffered,
    /// Anti-entropy fetched a missing or newer record.
    RecordSynced,
    /// An anti-entropy exchange did not fit in one message.
    SyncPaged,
    /// A newer ring was learned from a peer.
    RingLearned,
    /// A record was rejected because this node does not own its slot.
    NotOwner,
    /// The next ring was proposed.
    Proposed,
    /// A proposal was rejected because a higher ballot had been promised.
    BallotRefused,
    /// A proposer found an already accepted proposal, and adopted it.
    ProposalTakenOver,
    /// This node counted a majority for the next ring.
    RingDecided,
    /// Slots were pulled from enough of their old replicas.
    SlotsPulled,
    /// An old replica was silent, so the pull was sent to another.
    PullHedged,
    /// A pull response did not fit in one message.
    PullPaged,
    /// A record was handed over to a replica that lacked it.
    RecordHandedOver,
    /// The handover offer for a slot did not fit in one message.
    OfferPaged,
    /// A slot that this node no longer owns was dropped, because all its replicas have the records.
    SlotDropped,
    /// Tombstones that every replica held were purged.
    TombstonesCollected,
    /// A tombstone was not purged because a replica lacked it.
    TombstoneLacked,
    /// Expired values became tombstones.
    Expired,
    /// A record was rejected because a purged tombstone may have deleted it.
    TooLate,
    /// Leftover records of a gained slot were discarded because they may have been deleted since; the pull restarts.
    LeftoversForgotten,
    /// The failure detector marked a member as up.
    SeemsUp,
    /// The failure detector marked a member as down.
    SeemsDown,
    /// Peers declared this node dead, and it refuted that.
    TakenForDead,
    /// The failure detector noticed a pause of this node, and does not count that time against its peers.
    OwnPauseNoticed,
    /// The failure detector received malformed or unexpected gossip.
    GossipRefused,
    /// A member has been down long enough to be evicted.
    EvictionDue,
    /// A hint was stored for a replica that did not acknowledge a write.
    HintKept,
    /// A hint's target acknowledged it.
    HintTaken,
    /// A hint went to another replica, because its target no longer owns the slot or this node is leaving.
    HintRerouted,
    /// A hint was dropped because the hint store was full. Anti-entropy repairs the replica instead.
    HintRefused,
    /// A hint was dropped because it was too old. Anti-entropy repairs the replica instead.
    HintExpired,
}

impl Counter {
    /// Returns the counter's name, as it appears in tallies.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The sink for event counters.
pub trait Trace {
    /// Increments a counter.
    fn note(&mut self, note: Counter);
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

released_names!(core::env);
