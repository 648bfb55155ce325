//! Faults that a scenario can inject.

use serde::{Deserialize, Serialize};

pub use super::fault_table::FaultName;
use super::{
    fault_table::Timing,
    scenario::validation::{MAX_MS, MAX_US, Validation, thousandths, within},
    site::SiteFault,
};

/// A fault with its start time and duration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// The start time, in milliseconds.
    pub at_ms: u64,
    /// The duration, in milliseconds. Every fault ends at the latest when the run heals.
    pub for_ms: u64,
    /// The kind of fault, which must be [basic](FaultKind::is_basic).
    pub kind: FaultKind,
}

/// A kind of fault, with its parameters.
// The event log hashes the position of a variant, so a new one goes last.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub enum FaultKind {
    /// Power failure of these nodes, which lose unsynced data. They restart when the fault ends.
    Crash(Vec<u32>),
    /// Power failure of all running nodes, which lose unsynced data. They restart when the fault ends.
    CrashAll,
    /// Power failure of one node in the middle of a step. The node restarts soon after. Steps without effects do not
    /// count.
    CrashPoint {
        /// The node.
        node: u32,
        /// The number of steps that the node completes first.
        steps: u32,
        /// The number of outputs of the next step that are still sent: replies first, then messages.
        outputs: u32,
    },
    /// Disk corruption (bit rot): the node shuts down cleanly, its disk is corrupted, and it restarts when the fault
    /// ends.
    Rot(u32),
    /// The node's disk is full.
    FullDisk(u32),
    /// Each fsync of the node's disk takes this many microseconds longer.
    SlowDisk(u32, u64),
    /// Process pause: the node handles no input, and receives its entire backlog when the fault ends.
    Pause(u32),
    /// A pause during which each client's next request goes to the paused node, and waits in its socket.
    Stall(u32),
    /// Messages to and from the node take this many microseconds longer.
    Slow(u32, u64),
    /// Network partition between these nodes and all others.
    Partition(Vec<u32>),
    /// Asymmetric partition: drops messages from the first set of nodes to the second.
    OneWay(Vec<u32>, Vec<u32>),
    /// A partition that toggles off and on at this interval, in milliseconds.
    Flapping(Vec<u32>, u64),
    /// Lossy network: raises the loss, duplication and reordering rates of every link.
    Storm {
        /// The additional loss rate, in thousandths.
        loss: u32,
        /// The additional duplication rate, in thousandths.
        duplicate: u32,
        /// The additional reordering rate, in thousandths.
        reorder: u32,
    },
    /// Long-tailed latency: one message in x takes more than x times the normal latency, up to a few seconds.
    LongTail,
    /// The node's wall clock jumps by this many microseconds, and jumps back when the fault ends.
    ClockJump(u32, i64),
    /// Messages from the first set of nodes to the second queue up, and all arrive when the fault ends.
    Clog(Vec<u32>, Vec<u32>),
    /// No fsync of the node completes until the fault ends. The node keeps running.
    StalledFsync(u32),
    /// A crash of the node keeps a prefix of its unsynced records, which the seed chooses.
    TornLog(u32),
    /// A crash of the node ends only its process. The kernel closes its streams, refuses new ones, and keeps its page cache.
    ProcessCrash(u32),
    /// The node's writes to streams are split at any byte, so that writes and the peer's reads are short.
    Fragmentation(u32),
    /// The node's tasks yield at any await and may be delayed there, as the seed chooses.
    TaskReordering(u32),
    /// All requests go to this node, as they do to a leader that the clients have found.
    HotSpot(u32),
    /// The first node's ends of its streams to the second are reset. The fault has no duration.
    StreamReset(u32, u32),
    /// A copy of an earlier message arrives. The fault has no duration.
    LateDuplicate {
        /// The sender.
        from: u32,
        /// The receiver.
        to: u32,
        /// The message is the last that was sent on the link by this time, in microseconds.
        sent_us: u64,
    },
    /// The node crashes between two of its file operations, and restarts soon after. The rest of that step never happens.
    FileCrashPoint {
        /// The node.
        node: u32,
        /// The number of operations that change its files first, even across a restart.
        operations: u32,
        /// Whether only the process dies, so that the page cache survives.
        is_kill: bool,
    },
    /// The node's next fsync of a file or a directory fails.
    FailedFsync(u32),
    /// A bit flips in one of the node's durable files. The fault has no duration.
    Corruption(u32),
    /// The node's program gets SIGTERM, and restarts once it has exited. The fault has no duration.
    GracefulStop(u32),
    /// Like [`GracefulStop`](Self::GracefulStop), but from then on the node starts its newer program.
    Upgrade(u32),
    /// The processes of these nodes die, and restart when the fault ends. Their kernels close their streams, and keep their page
    /// caches.
    Kill(Vec<u32>),
    /// Single threads of the node's program are delayed at places that the seed draws, while the others go on.
    ThreadStalls(u32),
    /// A fault waits for a place in a program's code.
    AtSite(SiteFault),
    /// One thread of the node's program is delayed at one place, which the line describes. No other stalls are drawn meanwhile.
    ListedStall(u32, String),
    /// Both ends of one stream are reset, and the others between the two nodes go on. The fault has no duration.
    ConnectionReset {
        /// The sender of a segment of the stream.
        from: u32,
        /// Its receiver.
        to: u32,
        /// The segment is the last that was sent on the link by this time, in microseconds.
        sent_us: u64,
    },
    /// The timers of these nodes are late by up to an eighth of their lengths, and at most 100 ms. Those that are due close
    /// together may then fire at one instant, in an order that the seed chooses.
    TimerSlack(Vec<u32>),
}

impl FaultKind {
    /// Returns the name used in logs and tables.
    pub fn name(&self) -> &'static str {
        self.fault_name().name()
    }

    /// Returns the kind without its parameters.
    pub fn fault_name(&self) -> FaultName {
        match self {
            Self::Crash(..) => FaultName::Crash,
            Self::CrashAll => FaultName::CrashAll,
            Self::CrashPoint { .. } => FaultName::CrashPoint,
            Self::Rot(..) => FaultName::Rot,
            Self::FullDisk(..) => FaultName::FullDisk,
            Self::SlowDisk(..) => FaultName::SlowDisk,
            Self::Pause(..) => FaultName::Pause,
            Self::Stall(..) => FaultName::Stall,
            Self::Slow(..) => FaultName::Slow,
            Self::Partition(..) => FaultName::Partition,
            Self::OneWay(..) => FaultName::OneWay,
            Self::Flapping(..) => FaultName::Flapping,
            Self::Storm { .. } => FaultName::Storm,
            Self::LongTail => FaultName::LongTail,
            Self::ClockJump(..) => FaultName::ClockJump,
            Self::Clog(..) => FaultName::Clog,
            Self::StalledFsync(_) => FaultName::StalledFsync,
            Self::TornLog(_) => FaultName::TornLog,
            Self::ProcessCrash(_) | Self::Kill(_) => FaultName::ProcessCrash,
            Self::Fragmentation(_) => FaultName::Fragmentation,
            Self::TaskReordering(_) => FaultName::TaskReordering,
            Self::HotSpot(_) => FaultName::HotSpot,
            Self::StreamReset(..) | Self::ConnectionReset { .. } => FaultName::StreamReset,
            Self::LateDuplicate { .. } => FaultName::LateDuplicate,
            Self::FileCrashPoint { .. } => FaultName::FileCrashPoint,
            Self::FailedFsync(_) => FaultName::FailedFsync,
            Self::Corruption(_) => FaultName::Corruption,
            Self::GracefulStop(_) => FaultName::GracefulStop,
            Self::Upgrade(_) => FaultName::Upgrade,
            Self::ThreadStalls(_) | Self::ListedStall(..) => FaultName::ThreadStall,
            Self::AtSite(_) => FaultName::AtSite,
            Self::TimerSlack(_) => FaultName::TimerSlack,
        }
    }

    /// Returns whether the kind is among [`FaultName::BASIC`].
    pub fn is_basic(&self) -> bool {
        FaultName::BASIC.contains(&self.fault_name())
    }

    /// Returns whether the fault is a partition, in at least one direction. The operator is informed while one is
    /// active.
    pub fn is_partition(&self) -> bool {
        matches!(self, Self::Partition(_) | Self::OneWay(..) | Self::Flapping(..))
    }

    /// Returns whether the fault is a single event, and so has no end.
    pub fn is_instantaneous(&self) -> bool {
        self.fault_name().row().timing == Timing::Event
    }

    /// Returns the nodes that the fault names explicitly.
    pub fn nodes(&self) -> Vec<u32> {
        match self {
            Self::Crash(nodes)
            | Self::Partition(nodes)
            | Self::Flapping(nodes, _)
            | Self::Kill(nodes)
            | Self::TimerSlack(nodes)
            | Self::AtSite(SiteFault { nodes, .. }) => nodes.clone(),
            Self::OneWay(from, to) | Self::Clog(from, to) => [&from[..], to].concat(),
            Self::StreamReset(from, to)
            | Self::LateDuplicate { from, to, .. }
            | Self::ConnectionReset { from, to, .. } => vec![*from, *to],
            Self::CrashPoint { node, .. }
            | Self::Rot(node)
            | Self::FullDisk(node)
            | Self::SlowDisk(node, _)
            | Self::Pause(node)
            | Self::Stall(node)
            | Self::Slow(node, _)
            | Self::ClockJump(node, _)
            | Self::StalledFsync(node)
            | Self::TornLog(node)
            | Self::ProcessCrash(node)
            | Self::Fragmentation(node)
            | Self::HotSpot(node)
            | Self::FileCrashPoint { node, .. }
            | Self::FailedFsync(node)
            | Self::Corruption(node)
            | Self::GracefulStop(node)
            | Self::Upgrade(node)
            | Self::ThreadStalls(node)
            | Self::ListedStall(node, _)
            | Self::TaskReordering(node) => vec![*node],
            Self::CrashAll | Self::Storm { .. } | Self::LongTail => Vec::new(),
        }
    }

    /// Checks that the parameters of a fault that begins at `at_us` are in range.
    pub(super) fn check(&self, at_us: u64) -> Validation {
        let max_us = i64::try_from(MAX_US).expect("one hour fits in i64");
        match self {
            Self::Flapping(_, period_ms) => {
                within("a flapping partition's period", *period_ms, 1..=MAX_MS)
            }
            Self::Slow(_, by_us) => within("a slow node's delay", *by_us, 0..=MAX_US),
            Self::SlowDisk(_, by_us) => within("a slow disk's delay", *by_us, 0..=MAX_US),
            Self::ClockJump(_, by_us) => within("a clock's jump", *by_us, -max_us..=max_us),
            Self::Storm { loss, duplicate, reorder } => {
                thousandths("a storm's", *loss, *duplicate, *reorder)
            }
            Self::LateDuplicate { sent_us, .. } => {
                within("a late duplicate's sent_us", *sent_us, 0..=at_us)
            }
            Self::ConnectionReset { sent_us, .. } => {
                within("a reset's sent_us", *sent_us, 0..=at_us)
            }
            Self::AtSite(fault) => fault.check(),
            _ => Ok(()),
        }
    }
}
