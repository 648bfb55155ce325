//! The faults of a plan.

use serde::{Deserialize, Serialize};

use super::site::SiteFault;
use crate::{
    input::{
        fault::FaultKind,
        fault_table::{FaultType, Timing},
        scenario::validation::{MAX_US, Validation, within},
    },
    util::text::{count, length, nodes},
};

/// A fault of any kind, timed to the microsecond. It begins before any other event of its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PlannedFault {
    /// The start time, in microseconds.
    pub at_us: u64,
    /// The duration, in microseconds. Every fault ends at the latest when the run heals.
    pub for_us: u64,
    /// The kind of fault.
    pub kind: PlannedKind,
}

impl PlannedFault {
    /// Creates a fault that begins at `at_us` and lasts `for_us` microseconds.
    pub fn new(at_us: u64, for_us: u64, kind: impl Into<PlannedKind>) -> Self {
        Self { at_us, for_us, kind: kind.into() }
    }

    /// Moves the start to an earlier time.
    pub(crate) fn begin_at(&mut self, at_us: u64) {
        self.at_us = at_us;
        match &mut self.kind {
            PlannedKind::LateDuplicate { from: _, to: _, sent_us }
            | PlannedKind::ConnectionReset { from: _, to: _, sent_us } => {
                *sent_us = at_us.min(*sent_us)
            }
            PlannedKind::Basic(_)
            | PlannedKind::Clog(_, _)
            | PlannedKind::StalledFsync(_)
            | PlannedKind::TornLog(_)
            | PlannedKind::ProcessCrash(_)
            | PlannedKind::Fragmentation(_)
            | PlannedKind::TaskReordering(_)
            | PlannedKind::HotSpot(_)
            | PlannedKind::StreamReset(_, _)
            | PlannedKind::FileCrashPoint { node: _, operations: _, is_kill: _ }
            | PlannedKind::FailedFsync(_)
            | PlannedKind::Corruption(_)
            | PlannedKind::GracefulStop(_)
            | PlannedKind::Kill(_)
            | PlannedKind::ThreadStalls(_)
            | PlannedKind::TimerSlack(_)
            | PlannedKind::ListedStall(_, _)
            | PlannedKind::AtSite(_)
            | PlannedKind::Upgrade(_) => {}
        }
    }

    pub(super) fn check(&self) -> Validation {
        within("a fault's at_us", self.at_us, 0..=MAX_US)?;
        within("a fault's for_us", self.for_us, 0..=MAX_US)?;

        match &self.kind {
            PlannedKind::Basic(kind) => kind.check(),
            PlannedKind::LateDuplicate { from: _, to: _, sent_us } => {
                within("a late duplicate's sent_us", *sent_us, 0..=self.at_us)
            }
            PlannedKind::ConnectionReset { from: _, to: _, sent_us } => {
                within("a reset's sent_us", *sent_us, 0..=self.at_us)
            }
            PlannedKind::Clog(_, _)
            | PlannedKind::StalledFsync(_)
            | PlannedKind::TornLog(_)
            | PlannedKind::ProcessCrash(_)
            | PlannedKind::Fragmentation(_)
            | PlannedKind::TaskReordering(_)
            | PlannedKind::HotSpot(_)
            | PlannedKind::StreamReset(_, _)
            | PlannedKind::FileCrashPoint { node: _, operations: _, is_kill: _ }
            | PlannedKind::FailedFsync(_)
            | PlannedKind::Corruption(_)
            | PlannedKind::GracefulStop(_)
            | PlannedKind::Kill(_)
            | PlannedKind::ThreadStalls(_)
            | PlannedKind::TimerSlack(_)
            | PlannedKind::ListedStall(_, _)
            | PlannedKind::Upgrade(_) => Ok(()),
            PlannedKind::AtSite(fault) => fault.check(),
        }
    }
}

/// A kind of fault, with its parameters: the extensible successor of [`FaultKind`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub enum PlannedKind {
    /// A kind that a scenario can hold too.
    Basic(FaultKind),
    /// Messages from the first set of nodes to the second queue up, and all arrive when the fault ends.
    Clog(Vec<u32>, Vec<u32>),
    /// No fsync of the node completes until the fault ends. The node keeps running.
    StalledFsync(u32),
    /// A crash of the node keeps a prefix of its unsynced records, which the seed chooses.
    TornLog(u32),
    /// A crash of the node ends only its process. The kernel closes its streams, refuses new ones, and keeps its page cache.
    ProcessCrash(u32),
    /// What the node writes to streams is cut into pieces at any byte, so that writes and the peer's reads are short.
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

/// The numbers of active faults that act within one node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Conditions {
    pub(crate) torn_log: u32,
    pub(crate) process_crash: u32,
    pub(crate) fragmentation: u32,
    pub(crate) task_reordering: u32,
    pub(crate) thread_stalls: u32,
    /// The number of graceful stops so far, and whether one of them was an upgrade.
    pub(crate) stop_requests: u32,
    pub(crate) is_upgraded: bool,
    /// Whether the process is paused, so that only its kernel takes this step.
    pub(crate) is_paused: bool,
    /// Whether the run has healed.
    pub(crate) is_healed: bool,
}

impl From<FaultKind> for PlannedKind {
    fn from(kind: FaultKind) -> Self {
        Self::Basic(kind)
    }
}

impl PlannedKind {
    /// Returns the name used in logs and tables.
    pub fn name(&self) -> &'static str {
        self.fault_type().name()
    }

    pub(crate) fn fault_type(&self) -> FaultType {
        match self {
            Self::Basic(kind) => kind.fault_type(),
            Self::Clog(..) => FaultType::Clog,
            Self::StalledFsync(_) => FaultType::StalledFsync,
            Self::TornLog(_) => FaultType::TornLog,
            Self::ProcessCrash(_) | Self::Kill(_) => FaultType::ProcessCrash,
            Self::Fragmentation(_) => FaultType::Fragmentation,
            Self::TaskReordering(_) => FaultType::TaskReordering,
            Self::HotSpot(_) => FaultType::HotSpot,
            Self::StreamReset(..) | Self::ConnectionReset { .. } => FaultType::StreamReset,
            Self::LateDuplicate { .. } => FaultType::LateDuplicate,
            Self::FileCrashPoint { .. } => FaultType::FileCrashPoint,
            Self::FailedFsync(_) => FaultType::FailedFsync,
            Self::Corruption(_) => FaultType::Corruption,
            Self::GracefulStop(_) => FaultType::GracefulStop,
            Self::Upgrade(_) => FaultType::Upgrade,
            Self::ThreadStalls(_) | Self::ListedStall(..) => FaultType::ThreadStall,
            Self::AtSite(_) => FaultType::AtSite,
            Self::TimerSlack(_) => FaultType::TimerSlack,
        }
    }

    pub(crate) fn basic(&self) -> Option<&FaultKind> {
        if let Self::Basic(kind) = self { Some(kind) } else { None }
    }

    /// Returns whether the fault is a single event, and so has no end.
    pub(crate) fn is_instantaneous(&self) -> bool {
        self.fault_type().row().timing == Timing::Event
    }

    /// Returns the nodes that the fault names explicitly.
    pub(crate) fn nodes(&self) -> Vec<u32> {
        match self {
            Self::Basic(kind) => kind.nodes(),
            Self::Clog(from, to) => [&from[..], to].concat(),
            Self::StalledFsync(node)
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
            Self::Kill(nodes) | Self::TimerSlack(nodes) | Self::AtSite(SiteFault { nodes, .. }) => {
                nodes.clone()
            }
            Self::StreamReset(from, to)
            | Self::LateDuplicate { from, to, .. }
            | Self::ConnectionReset { from, to, .. } => vec![*from, *to],
        }
    }

    /// Describes the start of the fault, for a story.
    pub(crate) fn beginning(&self) -> String {
        match self {
            Self::Basic(kind) => kind.beginning(),
            Self::Clog(from, to) => {
                format!("clogged link: messages from {} to {} queue up", nodes(from), nodes(to))
            }
            Self::StalledFsync(node) => format!("n{node}'s fsyncs stall"),
            Self::TornLog(node) => format!("a crash of n{node} may keep some unsynced records"),
            Self::ProcessCrash(node) => {
                format!("a crash of n{node} ends only its process, whose streams are closed")
            }
            Self::Fragmentation(node) => format!("n{node}'s writes to streams are cut into pieces"),
            Self::TaskReordering(node) => format!("n{node}'s tasks are reordered and delayed"),
            Self::FileCrashPoint { node, operations, is_kill } => {
                let fate = if *is_kill { "be killed" } else { "lose power" };
                format!("n{node} will {fate} after {}", count(*operations, "more file operation"))
            }
            Self::FailedFsync(node) => format!("n{node}'s next fsync fails"),
            Self::Corruption(node) => format!("a bit flips in n{node}'s files"),
            Self::GracefulStop(node) => format!("graceful stop: n{node} gets SIGTERM"),
            Self::Upgrade(node) => format!("upgrade: n{node} gets SIGTERM"),
            Self::Kill(killed) => format!("kill of {}", nodes(killed)),
            Self::ThreadStalls(node) => format!("threads of n{node} stall at times"),
            Self::TimerSlack(late) => {
                format!("timer slack: timers of {} fire a little late, and together", nodes(late))
            }
            Self::ListedStall(node, _) => format!("a stall waits for a thread of n{node}"),
            Self::AtSite(fault) => {
                format!("a fault waits for {} of {}", fault.site, nodes(&fault.nodes))
            }
            Self::HotSpot(node) => format!("all requests go to n{node}"),
            Self::StreamReset(node, peer) => format!("n{node}'s streams to n{peer} are reset"),
            Self::ConnectionReset { from, to, .. } => {
                format!("one connection between n{from} and n{to} is reset")
            }
            Self::LateDuplicate { from, to, sent_us } => {
                format!("n{from}'s last message to n{to} by {} is duplicated", length(*sent_us))
            }
        }
    }

    /// Describes the end of the fault, for a story.
    pub(crate) fn ending(&self) -> String {
        match self {
            Self::Basic(kind) => kind.ending(),
            Self::Clog(from, to) => format!("the clog from {} to {} ends", nodes(from), nodes(to)),
            Self::StalledFsync(node) => format!("the stall of n{node}'s fsyncs ends"),
            Self::TornLog(node) => format!("a crash of n{node} loses all unsynced records again"),
            Self::ProcessCrash(node) => format!("a crash of n{node} is a power failure again"),
            Self::Fragmentation(node) => format!("n{node}'s writes are no longer cut"),
            Self::TaskReordering(node) => format!("n{node}'s tasks run in queue order again"),
            Self::HotSpot(node) => format!("requests no longer all go to n{node}"),
            Self::FailedFsync(node) => format!("n{node}'s fsyncs succeed again"),
            Self::Kill(killed) => format!("{} may restart", nodes(killed)),
            Self::ThreadStalls(node) => format!("the stalls of n{node}'s threads end"),
            Self::TimerSlack(late) => format!("timers of {} fire on time again", nodes(late)),
            Self::AtSite(_)
            | Self::ListedStall(..)
            | Self::StreamReset(..)
            | Self::ConnectionReset { .. }
            | Self::LateDuplicate { .. }
            | Self::FileCrashPoint { .. }
            | Self::Corruption(_)
            | Self::GracefulStop(_)
            | Self::Upgrade(_) => String::new(),
        }
    }
}
