//! Coverage assertions of the full-server simulation.
//!
//! A *sweep* runs many seeds. Each assertion names something that must happen in some of them. An event is counted
//! under its `serialize` string.

use kv::{core::quorum::Level, resp::table::COMMANDS};
use sim_engine::{
    FaultName,
    low_level::tally::{CoverageAssertion, Topic},
};
use strum::{IntoStaticStr, VariantArray, VariantNames as _};

use super::{adapt_scenario::UNSUPPORTED_FAULTS, oracle::coverage::SessionEvent};
use crate::scenario::{Drill, Storage};

/// Events that should occur in some runs of a full-server sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray, IntoStaticStr)]
pub enum Sometimes {
    /// A client lost its connection, so its pending commands are indeterminate.
    #[strum(serialize = "a client was cut off from its server")]
    CutOff,
    /// HELLO was sent in the middle of a pipeline.
    #[strum(serialize = "HELLO among other commands")]
    Hello,
    /// The server read a client's commands one byte at a time.
    #[strum(serialize = "a client sent one byte at a time")]
    ByteByByte,
    /// A client shut down its write half after its commands, and got all replies.
    #[strum(serialize = "a client that had closed its half was answered")]
    HalfClosed,
    /// A client requested more than its stream holds before it read anything, and got all replies.
    #[strum(serialize = "a flood of commands was answered")]
    Flooded,
    /// An MGET had more keys than a connection may have in flight, and got a result for each.
    #[strum(serialize = "an MGET took several waves")]
    Waves,
    /// The operator cancelled a change.
    #[strum(serialize = "a change was given up")]
    Cancelled,
    /// A command had several keys.
    #[strum(serialize = "MGET, MSET, or DEL of several keys")]
    Several,
    /// A new process started and requested to join.
    #[strum(serialize = "a process was to join")]
    Joins,
    /// The operator requested that a member leave.
    #[strum(serialize = "a member was to leave")]
    Leaves,
    /// The operator evicted a member that had failed permanently.
    #[strum(serialize = "a member died for good")]
    Died,
    /// The operator evicted a live member, which rejoins as a new one.
    #[strum(serialize = "a member was evicted though it lives")]
    Accused,
    /// A member restarted with an empty disk.
    #[strum(serialize = "a member lost its disk")]
    LostItsDisk,
    /// A leave was rejected because too few members would remain.
    #[strum(serialize = "a leave was refused")]
    Refused,
    /// Durable data in a journal was corrupted.
    #[strum(serialize = "a journal was damaged")]
    Damaged,
    /// A process exited because its disk was full or failed.
    #[strum(serialize = "a process ended with its disk")]
    EndedWithItsDisk,
    /// A process exited on its own and was restarted.
    #[strum(serialize = "a process that had ended was started again")]
    StartedAgain,
    /// A process got SIGTERM shortly before a crash.
    #[strum(serialize = "a process received SIGTERM")]
    Terminated,
    /// Plain and conditional commands raced on a key at the default levels, and all succeeded.
    #[strum(serialize = "commands raced at the default levels")]
    DefaultLevelsRaced,
    /// Processes without the secret of the peers asked to join, and were refused.
    #[strum(serialize = "a stranger was refused")]
    StrangerRefused,
    /// A final SCAN returned the correct keys.
    #[strum(serialize = "keys were listed")]
    Listed,
    /// A read returned nothing for a key with an expired value.
    #[strum(serialize = "a value was over")]
    Expired,
    /// The majority served while a minority was cut off.
    #[strum(serialize = "the others served without some")]
    ServedWithoutSome,
    /// A process exited after leaving the cluster.
    #[strum(serialize = "a process ended by itself")]
    Ended,
    /// A member started again.
    #[strum(serialize = "a member restarted")]
    Restarted,
    /// The oracle followed a SCAN cursor from the start to the end.
    #[strum(serialize = "a full scan completed")]
    FullScan,
    /// The oracle compared a backup of all nodes with its map.
    #[strum(serialize = "a backup completed")]
    Backup,
    /// A rolling upgrade replaced every node of the previous release.
    #[strum(serialize = "upgrade: all nodes restarted")]
    Upgraded,
    /// An upgraded node returned to the previous release.
    #[strum(serialize = "upgrade: a node was rolled back")]
    RolledBack,
    /// The messages on a link of an earlier protocol were checked.
    #[strum(serialize = "upgrade: an old link carried messages")]
    OldLink,
    /// A node restarted at a new peer address during the load.
    #[strum(serialize = "address: a node moved under load")]
    Moved,
    /// A write got `OOM` during the load.
    #[strum(serialize = "memory: full under load")]
    MemoryFull,
    /// Every coordinator refused writes for a full replica.
    #[strum(serialize = "memory: every coordinator refused")]
    FullReplicaRefused,
    /// A full node kept no hint for a dead replica.
    #[strum(serialize = "memory: hints gave way")]
    HintsShed,
    /// Full nodes did not evict a dead member.
    #[strum(serialize = "memory: eviction was suspended")]
    EvictionSuspended,
    /// A delete of many absent keys and a present one added no tombstones beyond the hard limit.
    #[strum(serialize = "memory: tombstones were capped")]
    TombstonesCapped,
    /// A journal recovered exactly its fsynced entries.
    #[strum(serialize = "a journal was audited")]
    JournalAudited,
    /// The ring had zones.
    #[strum(serialize = "zones: full servers had them")]
    Zoned,
    /// A member had a weight above one.
    #[strum(serialize = "zones: full servers had weights")]
    Weighted,
    /// The limits on keys and values rose.
    #[strum(serialize = "zones: full servers raised their limits")]
    LimitsRaised,
    /// A process joined a ring with zones during the load.
    #[strum(serialize = "zones: members changed under faults")]
    MembersChanged,
    /// A change was refused for lack of memory.
    #[strum(serialize = "capacity: a change was refused")]
    RefusedForMemory,
    /// A refused change was accepted with the memory limit that its refusal advised.
    #[strum(serialize = "capacity: a change fitted after its advice")]
    AdviceFollowed,
    /// A join was refused for lack of memory.
    #[strum(serialize = "capacity: a join was refused")]
    JoinRefused,
    /// The capacity drill requested two leaves at once.
    #[strum(serialize = "capacity: two leaves were requested at once")]
    LeavesQueued,
    /// A dead member of a filled cluster was evicted.
    #[strum(serialize = "capacity: a dead member was evicted")]
    EvictedWhenFilled,
    /// The eviction of a dead member was held back during a join.
    #[strum(serialize = "capacity: an eviction was held back during a join")]
    EvictionHeldBack,
    /// A replacement took its predecessor's place.
    #[strum(serialize = "capacity: a replacement took its predecessor's place")]
    Replaced,
    /// A replacement died, and was replaced in turn.
    #[strum(serialize = "capacity: a replacement died and was replaced")]
    ReplacementFailed,
    /// All members of a lost zone were replaced.
    #[strum(serialize = "capacity: a lost zone was replaced")]
    ZoneReplaced,
    /// A member with an interim zone was replaced.
    #[strum(serialize = "capacity: a node with an interim zone was replaced")]
    InterimNodeReplaced,
    /// All members of a zone left.
    #[strum(serialize = "capacity: a zone left")]
    ZoneLeft,
}

/// The events that need zones. Only a sweep with capacity drills must reach them all.
const WITH_ZONES: [Sometimes; 15] = [
    Sometimes::Zoned,
    Sometimes::Weighted,
    Sometimes::LimitsRaised,
    Sometimes::MembersChanged,
    Sometimes::RefusedForMemory,
    Sometimes::AdviceFollowed,
    Sometimes::JoinRefused,
    Sometimes::LeavesQueued,
    Sometimes::EvictedWhenFilled,
    Sometimes::EvictionHeldBack,
    Sometimes::Replaced,
    Sometimes::ReplacementFailed,
    Sometimes::ZoneReplaced,
    Sometimes::InterimNodeReplaced,
    Sometimes::ZoneLeft,
];

/// The reasons for which a check does not apply. Each is counted, so that a sweep shows how often it is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
pub enum Exemption {
    #[strum(serialize = "exempt: no audit of a corrupted journal")]
    CorruptedJournal,
    #[strum(serialize = "exempt: no audit before a journal's first fsync")]
    NoJournal,
    #[strum(serialize = "exempt: no audit of a journal with unsynced survivors")]
    JournalAheadOfLedger,
    #[strum(serialize = "exempt: no final check of a node that has left")]
    NodeLeft,
    #[strum(serialize = "exempt: no scan under a low request limit")]
    ScanOverRequestLimit,
    #[strum(serialize = "exempt: no full cluster after a change of limits or of the ring")]
    ChangedBeforeFull,
    #[strum(serialize = "exempt: no full cluster after a failed fill")]
    FillFailed,
    #[strum(serialize = "exempt: no cap on tombstones below the hard limit")]
    BelowHardLimit,
    #[strum(serialize = "exempt: no cap on tombstones shown by a failed delete")]
    DeleteFailed,
    #[strum(serialize = "exempt: no drain of a read that did not wait")]
    ReadDidNotWait,
    #[strum(serialize = "exempt: no reply from a process that may be fenced")]
    SilentCopy,
    #[strum(serialize = "exempt: no capacity step after a refusal")]
    CapacityStepRefused,
    #[strum(serialize = "exempt: no newest ring without a majority")]
    OldRingInMinority,
    #[strum(serialize = "exempt: no readiness of a minority that may be starting")]
    StartingInMinority,
    #[strum(serialize = "exempt: no reply to a command in a disturbed cluster")]
    UnansweredCommand,
    #[strum(serialize = "exempt: no service from a cluster that may be full")]
    MayBeFull,
    #[strum(serialize = "exempt: no final read of a cluster that stays blocked")]
    BlockedForGood,
}

/// Returns the coverage assertions of a sweep. If clients use only one level, omits those that need another.
pub fn gates(only: Option<Level>) -> Vec<CoverageAssertion> {
    let mut assertions = fault_assertions();
    assertions.extend(operation_assertions(only));
    assertions.extend(Storage::VARIANTS.iter().copied().map(event_assertion));

    // Every command and subcommand must be sent.
    let commands = COMMANDS.iter().flat_map(|spec| [spec].into_iter().chain(spec.subcommands));
    assertions.extend(commands.map(|spec| CoverageAssertion::new(Topic::Note, spec.name)));

    // Exempt: a journal reuses its preallocated space, so a full disk stops a process in only one run in a thousand. A
    // joiner that is silent until its join is aborted is just as rare.
    let exempt = [Sometimes::EndedWithItsDisk, Sometimes::StartedAgain];
    let events = Sometimes::VARIANTS
        .iter()
        .filter(|event| !exempt.contains(event) && !WITH_ZONES.contains(event));
    assertions.extend(events.map(event_assertion));
    assertions.extend(SessionEvent::VARIANTS.iter().map(event_assertion));
    assertions
}

/// Returns the coverage assertions of a sweep with capacity drills.
pub fn capacity_gates() -> Vec<CoverageAssertion> {
    WITH_ZONES.map(event_assertion).into()
}

/// Returns the coverage assertions of the mix's few seeds with zones.
pub fn zone_gates() -> Vec<CoverageAssertion> {
    let events = [
        Sometimes::Zoned,
        Sometimes::Weighted,
        Sometimes::LimitsRaised,
        Sometimes::EvictionHeldBack,
        Sometimes::ZoneReplaced,
        Sometimes::InterimNodeReplaced,
    ];
    events.map(event_assertion).into()
}

fn event_assertion(event: impl Into<&'static str>) -> CoverageAssertion {
    CoverageAssertion::new(Topic::Event, event.into())
}

/// Every supported fault and every drill must occur.
fn fault_assertions() -> Vec<CoverageAssertion> {
    let faults = FaultName::BASIC.iter().filter(|fault| !UNSUPPORTED_FAULTS.contains(fault));
    let names = faults.map(|fault| fault.name()).chain(Drill::VARIANTS.iter().copied());
    names.map(|name| CoverageAssertion::new(Topic::Fault, name)).collect()
}

/// Every kind of operation must succeed at each level in use, and some must be refused.
fn operation_assertions(only: Option<Level>) -> Vec<CoverageAssertion> {
    let is_used = |level: Level| only.is_none_or(|only| only == level);
    let mut assertions = Vec::new();

    for level in Level::EVERY.iter().filter(|level| is_used(**level)) {
        for kind in ["put", "delete", "get"] {
            assertions.push(CoverageAssertion::new(Topic::Operation, format!("{kind} {level} ok")));
        }
    }
    if is_used(Level::Quorum) {
        assertions.push(CoverageAssertion::new(Topic::Operation, "list quorum ok"));
    }

    for code in ["BUSY", "CLOCK", "OOM", "PAUSED"] {
        assertions.push(CoverageAssertion::new(Topic::Operation, code));
    }
    assertions
}
