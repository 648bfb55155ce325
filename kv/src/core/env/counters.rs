//! Counters of protocol events. INFO and the metrics report them, and a sweep asserts that each is reached.

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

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
    /// A shard sent a batch of reads or writes to their replicas.
    BatchSent,
    /// A request was sent in such a batch.
    BatchItemSent,
    /// A request left its batch, to continue on its own.
    BatchItemDetached,
    /// A coordinator formed a batch of conditional commands.
    ConditionalBatchSubmitted,
    /// A conditional command was submitted in such a batch.
    ConditionalCommandSubmitted,
    /// Such a batch timed out.
    ConditionalBatchTimedOut,
    /// An acceptor refused a ballot for a register, because it had promised a higher one.
    RegisterBallotRefused,
    /// A coordinator chose a proposer again, because the previous one was silent.
    ProposerFailedOver,
    /// A new proposer took over a result that may not be on a majority yet.
    ResultAdopted,
    /// A register was received from an old replica of its slot.
    RegisterPulled,
    /// A proposer ran only the first commands of a batch, because their values were large.
    ConditionalBatchSplit,
    /// A member began to seem slow, so other replicas propose in its place.
    SlowMemberSuspected,
    /// A read took its record from a replica in the coordinator's zone, and sent the other replicas only its version.
    ZoneLocalRead,
    /// A restored record, such as the result of a conditional write, joined a batch of writes.
    BatchItemRestored,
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

    /// Adds to a counter.
    fn count_event(&mut self, _counter: Counter, _count: usize) {}
}
