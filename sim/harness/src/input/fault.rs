//! Faults that a scenario can inject.
//!
//! These types cannot grow. A new kind of fault is a variant of [`PlannedKind`](crate::low_level::plan::PlannedKind).

use serde::{Deserialize, Serialize};
use strum::{EnumDiscriminants, VariantArray};

use crate::{
    input::{
        fault_table::FaultType,
        scenario::validation::{MAX_MS, MAX_US, Validation, thousandths, within},
    },
    util::text::{TIED, count, length, nodes},
};

/// A fault with its start time and duration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// The start time, in milliseconds.
    pub at_ms: u64,
    /// The duration, in milliseconds. Every fault ends at the latest when the run heals.
    pub for_ms: u64,
    /// The kind of fault.
    pub kind: FaultKind,
}

/// A kind of fault, with its parameters.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, EnumDiscriminants)]
#[strum_discriminants(
    name(FaultName),
    derive(PartialOrd, Ord, Hash, VariantArray),
    doc = "A kind of fault, without its parameters."
)]
#[serde(deny_unknown_fields)]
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
}

impl FaultName {
    /// Returns the name used in logs and tables.
    pub fn name(self) -> &'static str {
        FaultType::from(self).name()
    }
}

impl From<FaultName> for &'static str {
    fn from(fault: FaultName) -> Self {
        fault.name()
    }
}

impl From<&FaultName> for &'static str {
    fn from(fault: &FaultName) -> Self {
        fault.name()
    }
}

impl From<FaultName> for FaultType {
    fn from(fault: FaultName) -> Self {
        match fault {
            FaultName::Crash => Self::Crash,
            FaultName::CrashAll => Self::CrashAll,
            FaultName::CrashPoint => Self::CrashPoint,
            FaultName::Rot => Self::Rot,
            FaultName::FullDisk => Self::FullDisk,
            FaultName::SlowDisk => Self::SlowDisk,
            FaultName::Pause => Self::Pause,
            FaultName::Stall => Self::Stall,
            FaultName::Slow => Self::Slow,
            FaultName::Partition => Self::Partition,
            FaultName::OneWay => Self::OneWay,
            FaultName::Flapping => Self::Flapping,
            FaultName::Storm => Self::Storm,
            FaultName::LongTail => Self::LongTail,
            FaultName::ClockJump => Self::ClockJump,
        }
    }
}

impl FaultKind {
    /// Returns the name used in logs and tables.
    pub fn name(&self) -> &'static str {
        FaultName::from(self).name()
    }

    pub(crate) fn fault_type(&self) -> FaultType {
        FaultName::from(self).into()
    }

    /// Returns the nodes that the fault names explicitly.
    pub fn nodes(&self) -> Vec<u32> {
        match self {
            FaultKind::Crash(nodes)
            | FaultKind::Partition(nodes)
            | FaultKind::Flapping(nodes, _) => nodes.clone(),
            FaultKind::OneWay(from, to) => from.iter().chain(to).copied().collect(),
            FaultKind::CrashPoint { node, .. }
            | FaultKind::Rot(node)
            | FaultKind::FullDisk(node)
            | FaultKind::SlowDisk(node, _)
            | FaultKind::Pause(node)
            | FaultKind::Stall(node)
            | FaultKind::Slow(node, _)
            | FaultKind::ClockJump(node, _) => vec![*node],
            FaultKind::CrashAll | FaultKind::Storm { .. } | FaultKind::LongTail => Vec::new(),
        }
    }

    /// Returns whether the fault is a partition, in at least one direction. The operator is informed while one is
    /// active.
    pub fn is_partition(&self) -> bool {
        match FaultName::from(self) {
            FaultName::Partition | FaultName::OneWay | FaultName::Flapping => true,
            FaultName::Crash
            | FaultName::CrashAll
            | FaultName::CrashPoint
            | FaultName::LongTail
            | FaultName::Rot
            | FaultName::FullDisk
            | FaultName::SlowDisk
            | FaultName::Pause
            | FaultName::Stall
            | FaultName::Slow
            | FaultName::Storm
            | FaultName::ClockJump => false,
        }
    }

    /// Checks that the fault's parameters are in range.
    pub(crate) fn check(&self) -> Validation {
        let max_us = i64::try_from(MAX_US).expect("one hour fits in i64");
        match self {
            FaultKind::Flapping(_, period_ms) => {
                within("a flapping partition's period", *period_ms, 1..=MAX_MS)
            }
            FaultKind::Slow(_, by_us) => within("a slow node's delay", *by_us, 0..=MAX_US),
            FaultKind::SlowDisk(_, by_us) => within("a slow disk's delay", *by_us, 0..=MAX_US),
            FaultKind::ClockJump(_, by_us) => within("a clock's jump", *by_us, -max_us..=max_us),
            FaultKind::Storm { loss, duplicate, reorder } => {
                thousandths("a storm's", *loss, *duplicate, *reorder)
            }
            FaultKind::Crash(_)
            | FaultKind::CrashAll
            | FaultKind::CrashPoint { .. }
            | FaultKind::LongTail
            | FaultKind::Rot(_)
            | FaultKind::FullDisk(_)
            | FaultKind::Pause(_)
            | FaultKind::Stall(_)
            | FaultKind::Partition(_)
            | FaultKind::OneWay(..) => Ok(()),
        }
    }

    /// Describes the start of the fault, for a story.
    pub fn beginning(&self) -> String {
        match self {
            FaultKind::Crash(crashed) => {
                format!("crash of {}, losing unsynced data", nodes(crashed))
            }
            FaultKind::CrashAll => "crash of all nodes, losing unsynced data".into(),
            FaultKind::CrashPoint { node, steps, outputs } => {
                let steps = count(*steps, "more step");
                let outputs = count(*outputs, "output");
                format!("n{node} will crash after {steps} and {outputs} of the next step")
            }
            FaultKind::LongTail => "long-tailed latency on all links".into(),
            FaultKind::Rot(node) => format!("n{node} shuts down for disk corruption"),
            FaultKind::FullDisk(node) => format!("n{node}'s disk is full"),
            FaultKind::SlowDisk(node, by_us) => {
                format!("n{node}'s disk is slow: each fsync takes {} longer", length(*by_us))
            }
            FaultKind::Pause(node) => format!("n{node} paused"),
            FaultKind::Stall(node) => {
                format!("n{node} paused, with each client's next request waiting in its socket")
            }
            FaultKind::Slow(node, by_us) => {
                let by = length(*by_us);
                format!("n{node} is slow: messages to and from it take {by} longer")
            }
            FaultKind::Partition(side) => {
                format!("partition: {} isolated from all other nodes", nodes(side))
            }
            FaultKind::OneWay(from, to) => {
                format!(
                    "one-way partition: messages from {} to {} are dropped",
                    nodes(from),
                    nodes(to)
                )
            }
            FaultKind::Flapping(side, period_ms) => {
                let side = nodes(side);
                let every = length(period_ms * 1_000);
                format!(
                    "flapping partition: {side} isolated from all other nodes, toggling every {every}"
                )
            }
            FaultKind::Storm { loss, duplicate, reorder } => {
                let fates = [(*loss, "lost"), (*duplicate, "duplicated"), (*reorder, "reordered")];
                format!("lossy network: an extra {}", shares(fates))
            }
            FaultKind::ClockJump(node, by_us) => {
                let direction = if *by_us < 0 { "back" } else { "forward" };
                format!("n{node}'s clock jumps {direction} by {}", length(by_us.unsigned_abs()))
            }
        }
    }

    /// Describes the end of the fault, for a story.
    pub fn ending(&self) -> String {
        match self {
            FaultKind::Crash(crashed) => format!("{} may restart", nodes(crashed)),
            FaultKind::CrashAll => "all nodes may restart".into(),
            FaultKind::CrashPoint { node, .. } => format!("n{node}'s crash point is disarmed"),
            FaultKind::LongTail => "long-tailed latency ends".into(),
            FaultKind::Rot(node) => format!("n{node} may restart"),
            FaultKind::FullDisk(node) => format!("n{node}'s disk is no longer full"),
            FaultKind::SlowDisk(node, _) => format!("n{node}'s disk is no longer slow"),
            FaultKind::Pause(node) | FaultKind::Stall(node) => format!("n{node} resumed"),
            FaultKind::Slow(node, _) => format!("n{node} is no longer slow"),
            FaultKind::Partition(side) => format!("the partition of {} ends", nodes(side)),
            FaultKind::OneWay(from, to) => {
                format!("the one-way partition from {} to {} ends", nodes(from), nodes(to))
            }
            FaultKind::Flapping(side, _) => {
                format!("the flapping partition of {} ends", nodes(side))
            }
            FaultKind::Storm { .. } => "the network is no longer lossy".into(),
            FaultKind::ClockJump(node, _) => format!("n{node}'s clock jump is reverted"),
        }
    }
}

/// Formats the nonzero rates, given in thousandths, as labelled percentages.
fn shares(rates: [(u32, &str); 3]) -> String {
    let nonzero = rates.into_iter().filter(|(per_mille, _)| *per_mille > 0);
    let shares =
        nonzero.map(|(share, fate)| format!("{}.{}{TIED}% {fate}", share / 10, share % 10));
    let shares: Vec<String> = shares.collect();
    if shares.is_empty() { "0 %".into() } else { shares.join(", ") }
}
