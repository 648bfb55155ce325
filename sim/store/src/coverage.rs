//! Coverage assertions of the node simulation. A sweep must reach every outcome of every operation, every rare path in
//! the nodes, and every event that the operator and the checkers count. Each exemption states its reason.
//!
//! A *note* is a counter of the nodes themselves. The *mix* is the default sweep, which has all kinds of
//! scenario.

use std::borrow::Cow;

use kv::core::{env::Counter, quorum::Level};
use sim_engine::low_level::tally::{CoverageAssertion, Topic};
use strum::{IntoStaticStr, VariantArray};

/// Events that should occur in some runs of a sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, VariantArray, IntoStaticStr)]
pub enum Sometimes {
    /// A joint ring was decided.
    #[strum(serialize = "joint ring")]
    JointRing,
    /// A final ring was decided.
    #[strum(serialize = "final ring")]
    FinalRing,
    /// A process became a member and started.
    #[strum(serialize = "a process joined")]
    Joined,
    /// A member reported its part of a change as done, and had the acknowledged versions of its new slots.
    #[strum(serialize = "a member that had pulled was checked")]
    ReportChecked,
    /// A node that left was released: the cluster no longer needs it.
    #[strum(serialize = "a member was released")]
    Released,
    /// Peers evicted a live member without a request from the operator.
    #[strum(serialize = "a member was evicted by its peers")]
    EvictedAlive,
    /// Peers evicted a dead member without a request from the operator.
    #[strum(serialize = "a dead member was evicted by its peers")]
    EvictedDead,
    /// A process that its peers had evicted rejoined.
    #[strum(serialize = "an evicted process joined anew")]
    JoinedAnew,
    /// A partition flapped without causing an eviction.
    #[strum(serialize = "a flapping node stayed a member")]
    FlappingStayed,
    /// The ring rejected a change.
    #[strum(serialize = "a change was refused")]
    Refused,
    /// A change did not take effect in time, and was requested again.
    #[strum(serialize = "a change was asked for again")]
    AskedAgain,
    /// A change completed: the new replicas have all the data.
    #[strum(serialize = "a change was finished")]
    Finished,
    /// A change was cancelled: the old replicas stay.
    #[strum(serialize = "a change was given up")]
    GivenUp,
    /// A change began before the previous one completed.
    #[strum(serialize = "a joint ring followed a joint one")]
    JointAfterJoint,
    /// A joiner was removed before its join completed.
    #[strum(serialize = "a joiner was dropped")]
    JoinerDropped,
    /// A joiner failed permanently.
    #[strum(serialize = "a joiner died for good")]
    JoinerDied,
    /// A member failed permanently, in a ring that did not have exactly three.
    #[strum(serialize = "a member died for good")]
    MemberDied,
    /// A member left voluntarily.
    #[strum(serialize = "a member left")]
    Left,
    /// One of three members failed permanently.
    #[strum(serialize = "one of three died for good")]
    OneOfThreeDied,
    /// One change added several members.
    #[strum(serialize = "several joined at once")]
    SeveralJoined,
    /// A ring changed only client addresses.
    #[strum(serialize = "members said where clients reach them")]
    ClientsMoved,
    /// A fault began during a ring change.
    #[strum(serialize = "a fault began while the ring was joint")]
    FaultWhileJoint,
    /// A ring was decided during a partition.
    #[strum(serialize = "the ring changed across a partition")]
    ChangedAcross,
    /// A request reached a coordinator that was one ring behind.
    #[strum(serialize = "asked a coordinator that is a ring behind")]
    RingBehind,
    /// A request reached a coordinator that was several rings behind.
    #[strum(serialize = "asked a coordinator that is rings behind")]
    RingsBehind,
    /// A node rejected a request that had waited in its socket during a pause.
    #[strum(serialize = "a request that its client had given up was refused after a pause")]
    RefusedLate,
    /// A read at ONE was stale, as that level allows.
    #[strum(serialize = "stale read at one")]
    StaleAtOne,
    /// Clock skew made the later of two writes lose.
    #[strum(serialize = "lost update between coordinators")]
    LostUpdate,
    /// A read returned the empty value.
    #[strum(serialize = "empty value read")]
    EmptyRead,
    /// A read found an expired value.
    #[strum(serialize = "a value was over when it was read")]
    Over,
    /// A write that had timed out took effect.
    #[strum(serialize = "unknown write read later")]
    UnknownRead,
    /// A connection at SESSION saw more keys than it can track.
    #[strum(serialize = "session overflowed")]
    SessionOverflowed,
    /// Writes at LINEARIZABLE overlapped.
    #[strum(serialize = "linearizable key contended")]
    Contended,
    /// A write at LINEARIZABLE that had timed out took effect.
    #[strum(serialize = "unknown linearizable write read later")]
    UnknownLinearizable,
    /// A scan returned its key.
    #[strum(serialize = "a key was listed")]
    Listed,
    /// A scan omitted its key, which was absent.
    #[strum(serialize = "a key was not listed")]
    NotListed,
    /// A member with a corrupt journal rejoined as a new member, with its salvaged records.
    #[strum(serialize = "a damaged member came back as another one")]
    CameBackDamaged,
    /// A node recovered hints from its journal.
    #[strum(serialize = "a journal had hints")]
    HintsRecovered,
    /// As many disks were lost as had acknowledged a write.
    #[strum(serialize = "an ok write was lost with its disks")]
    LostWithDisks,
    /// A former replica handed over a write at ONE after newer tombstones had been purged.
    #[strum(serialize = "an ok write at one came too late to its owners")]
    BroughtTooLate,
    /// A node had measured only one other clock, and that clock was behind its journal.
    #[strum(serialize = "a journal broke the tie between two clocks")]
    JournalBrokeClockTie,
    /// A node ran several inputs as one batch.
    #[strum(serialize = "several inputs ran as a batch")]
    Batched,
    /// A request took the fast path.
    #[strum(serialize = "a request took the fast path")]
    FastPath,
    /// An event between two state machines of a node was delayed.
    #[strum(serialize = "a thread was preempted")]
    Preempted,
    /// An old response was delivered again during a later round.
    #[strum(serialize = "an old response arrived again")]
    AnswerRepeated,
    /// The failure detectors were checked on a network that had long been healthy.
    #[strum(serialize = "liveness verdicts were checked")]
    VerdictsChecked,
    /// A rebalance completed.
    #[strum(serialize = "a rebalance completed")]
    Rebalanced,
    /// A rebalance was cancelled.
    #[strum(serialize = "a rebalance was cancelled")]
    RebalanceCancelled,
    /// A member was evicted during a rebalance.
    #[strum(serialize = "a member was evicted during a rebalance")]
    EvictedWhileRebalancing,
    /// A process joined a ring with zones.
    #[strum(serialize = "a process joined a zone")]
    JoinedZone,
    /// The limits on keys and values rose.
    #[strum(serialize = "the limits were raised")]
    LimitsRaised,
}

/// The condition under which a sweep must cover an event.
enum When {
    /// Required if clients use any of these levels.
    At(&'static [Level]),
    /// Required unless clients use only one level. Such a sweep has no conditional commands.
    AtMixedLevels,
    /// Required only of the mix, in scenarios with zones.
    WithZones,
    /// Exempt, for this reason.
    Never(&'static str),
}

use When::{At, AtMixedLevels, Never, WithZones};

/// Required at every level.
const ALWAYS: When = At(&Level::EVERY);
/// The levels at which a read repairs before it replies.
const MAJORITY: When = At(&[Level::Quorum, Level::All, Level::Linearizable]);
/// The levels at which only the coordinator's clock orders a write after earlier ones.
const BY_CLOCK: When = At(&[Level::One, Level::Session]);
/// The levels at which a superseded write is reissued.
const REISSUED: When = At(&[Level::Quorum, Level::All]);
const SESSION: When = At(&[Level::Session]);
const LINEARIZABLE: When = At(&[Level::Linearizable]);

impl Sometimes {
    /// Returns the condition under which a sweep must reach this event.
    fn when(self) -> When {
        match self {
            Self::StaleAtOne => At(&[Level::One]),
            Self::LostUpdate => BY_CLOCK,
            Self::SessionOverflowed => SESSION,
            Self::Listed | Self::NotListed => At(&[Level::Quorum]),
            Self::ReportChecked => At(&[Level::Quorum, Level::All, Level::Linearizable]),
            Self::Contended | Self::UnknownLinearizable => LINEARIZABLE,
            Self::LostWithDisks => Never("needs precisely timed permanent failures"),
            Self::BroughtTooLate => Never(
                "needs a node on an old ring that acknowledges a write alone and hands it over late",
            ),
            Self::Rebalanced
            | Self::RebalanceCancelled
            | Self::EvictedWhileRebalancing
            | Self::JoinedZone
            | Self::LimitsRaised => WithZones,
            Self::JointRing
            | Self::FinalRing
            | Self::Joined
            | Self::Released
            | Self::EvictedAlive
            | Self::EvictedDead
            | Self::JoinedAnew
            | Self::FlappingStayed
            | Self::Refused
            | Self::AskedAgain
            | Self::Finished
            | Self::GivenUp
            | Self::JointAfterJoint
            | Self::JoinerDropped
            | Self::JoinerDied
            | Self::MemberDied
            | Self::Left
            | Self::OneOfThreeDied
            | Self::SeveralJoined
            | Self::ClientsMoved
            | Self::FaultWhileJoint
            | Self::ChangedAcross
            | Self::RingBehind
            | Self::RingsBehind
            | Self::RefusedLate
            | Self::CameBackDamaged
            | Self::HintsRecovered
            | Self::EmptyRead
            | Self::Over
            | Self::UnknownRead
            | Self::JournalBrokeClockTie
            | Self::Batched
            | Self::FastPath
            | Self::Preempted
            | Self::AnswerRepeated
            | Self::VerdictsChecked => ALWAYS,
        }
    }

    /// Returns the topic under which the event is counted. A node's scheduler can only count notes.
    fn topic(self) -> Topic {
        match self {
            Self::Batched | Self::FastPath | Self::Preempted | Self::AnswerRepeated => Topic::Note,
            _ => Topic::Event,
        }
    }
}

/// The exemption for reads that are retried because a tombstone may have been purged.
const READ_SPANS_PURGE: When = Never(
    "needs a read in flight during a tombstone purge, or a replica that lacks a value older than the purge",
);

/// The exemption for dropping the leftover records of a regained slot.
const SLOT_REGAINED: When = Never(
    "needs a node that loses a slot and regains it after its replicas have purged a tombstone",
);

/// Returns the condition under which a sweep must reach a counted path.
fn when_noted(note: Counter) -> When {
    match note {
        Counter::VersionsTimedOut | Counter::VersionsHedged => LINEARIZABLE,
        Counter::ReadRepaired | Counter::RepairHedged | Counter::RepairTimedOut => MAJORITY,
        Counter::ReadDoubted => READ_SPANS_PURGE,
        Counter::WriteReissued => REISSUED,
        Counter::SessionBehind => SESSION,
        Counter::NotOwner => Never(
            "only an anti-entropy record that is delayed past a ring change bypasses the fence",
        ),
        Counter::SessionStale => Never(
            "some replica has the session's version, and even a coordinator on an old ring rarely misses it",
        ),
        Counter::LeftoversForgotten => SLOT_REGAINED,
        Counter::GossipRefused => {
            Never("needs a message that SWIM does not expect; some sweeps of 400 seeds have none")
        }
        Counter::ConditionalBatchSplit => Never("too rare for a plain sweep; the mix requires it"),
        Counter::ZoneLocalRead => Never("needs --zones; the mix requires it"),
        Counter::BatchSent
        | Counter::BatchItemSent
        | Counter::BatchItemDetached
        | Counter::ConditionalBatchSubmitted
        | Counter::ConditionalCommandSubmitted
        | Counter::ConditionalBatchTimedOut
        | Counter::RegisterBallotRefused
        | Counter::ProposerFailedOver
        | Counter::ResultAdopted
        | Counter::RegisterPulled
        | Counter::SlowMemberSuspected
        | Counter::BatchItemRestored => AtMixedLevels,
        Counter::Busy
        | Counter::ClockRefused
        | Counter::ClockJumped
        | Counter::RefusedAfterPause
        | Counter::RingConfirmed
        | Counter::WriteTimedOut
        | Counter::ReadTimedOut
        | Counter::WriteHedged
        | Counter::ReadHedged
        | Counter::Fenced
        | Counter::Behind
        | Counter::Restarted
        | Counter::LateAnswer
        | Counter::SlotDiffered
        | Counter::RecordSynced
        | Counter::SyncPaged
        | Counter::RingLearned
        | Counter::Proposed
        | Counter::BallotRefused
        | Counter::ProposalTakenOver
        | Counter::RingDecided
        | Counter::SlotsPulled
        | Counter::PullHedged
        | Counter::PullPaged
        | Counter::RecordHandedOver
        | Counter::OfferPaged
        | Counter::SlotDropped
        | Counter::TombstonesCollected
        | Counter::TombstoneLacked
        | Counter::Expired
        | Counter::TooLate
        | Counter::SeemsUp
        | Counter::SeemsDown
        | Counter::TakenForDead
        | Counter::OwnPauseNoticed
        | Counter::EvictionDue
        | Counter::HintKept
        | Counter::HintTaken
        | Counter::HintRerouted
        | Counter::HintRefused
        | Counter::HintExpired => ALWAYS,
    }
}

/// Returns the paths and events that are exempt from coverage assertions, with the reasons.
pub fn never() -> Vec<(&'static str, &'static str)> {
    let notes = Counter::VARIANTS.iter().map(|note| (note.name(), when_noted(*note)));
    let events = Sometimes::VARIANTS.iter().map(|event| (event.into(), event.when()));

    let mut exempt = Vec::new();
    for (name, when) in notes.chain(events) {
        if let Never(reason) = when {
            exempt.push((name, reason));
        }
    }
    exempt
}

/// Returns the coverage assertions of a sweep. If clients use only one level, omits those that need another.
pub fn gates(only: Option<Level>) -> Vec<CoverageAssertion> {
    let is_used = |level: &Level| only.is_none_or(|only| only == *level);
    let is_required = |when: When| match when {
        At(levels) => levels.iter().any(is_used),
        AtMixedLevels => only.is_none(),
        WithZones | Never(_) => false,
    };

    let mut all = CoverageAssertion::all();
    all.extend(sim_engine::low_level::journal::coverage_assertions());
    all.extend(outcome_assertions(is_used));

    let notes = Counter::VARIANTS.iter().filter(|note| is_required(when_noted(**note)));
    all.extend(notes.map(|note| CoverageAssertion::new(Topic::Note, note.name())));

    let events = Sometimes::VARIANTS.iter().filter(|event| is_required(event.when()));
    all.extend(events.map(|event| CoverageAssertion::new(event.topic(), <&str>::from(event))));
    all
}

/// Returns the names of the events that need zones.
pub fn zone_events() -> Vec<&'static str> {
    let events = Sometimes::VARIANTS.iter().filter(|event| matches!(event.when(), WithZones));
    events.map(<&str>::from).collect()
}

/// Returns an assertion for each outcome of each operation, at the levels that clients use.
fn outcome_assertions(is_used: impl Fn(&Level) -> bool) -> Vec<CoverageAssertion> {
    let mut all = Vec::new();
    for level in Level::EVERY.into_iter().filter(&is_used) {
        let name = |kind: &str, outcome: &str| format!("{kind} {level} {outcome}");
        for kind in ["put", "delete", "get"] {
            all.push(CoverageAssertion::new(Topic::Operation, name(kind, "ok")));
        }

        // A coordinator treats a tombstone like any other value, so either timeout suffices.
        let writes = ["put", "delete"].map(|kind| Cow::Owned(name(kind, "timeout")));
        all.push(CoverageAssertion { topic: Topic::Operation, any_of: writes.into() });
        all.push(CoverageAssertion::new(Topic::Operation, name("get", "timeout")));
    }

    // Scans always use QUORUM.
    if is_used(&Level::Quorum) {
        all.push(CoverageAssertion::new(Topic::Operation, "list quorum ok"));
    }
    for outcome in ["busy", "clock", "paused", "node down", "node crashed", "no answer"] {
        all.push(CoverageAssertion::new(Topic::Operation, outcome));
    }
    all
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_event_is_either_asserted_or_exempt() {
        let asserted: BTreeSet<String> = gates(None).iter().map(CoverageAssertion::name).collect();
        let never: BTreeSet<&str> = never().into_iter().map(|(name, _)| name).collect();

        let notes = Counter::VARIANTS.iter().map(|note| note.name());
        let events = Sometimes::VARIANTS.iter().map(<&str>::from);
        for name in notes.chain(events).filter(|name| !zone_events().contains(name)) {
            assert!(asserted.contains(name) != never.contains(name), "{name}");
        }
        assert!(never.len() < 10, "{never:?}");
    }
}
