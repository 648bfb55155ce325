//! The lines with which a story describes a fault.

use super::fault::FaultKind;
use crate::util::text::{TIED, count, length, nodes};

impl FaultKind {
    /// Describes the start of the fault.
    pub fn beginning(&self) -> String {
        match self {
            Self::Crash(crashed) => {
                format!("crash of {}, losing unsynced data", nodes(crashed))
            }
            Self::CrashAll => "crash of all nodes, losing unsynced data".into(),
            Self::CrashPoint { node, steps, outputs } => {
                let steps = count(*steps, "more step");
                let outputs = count(*outputs, "output");
                format!("n{node} will crash after {steps} and {outputs} of the next step")
            }
            Self::LongTail => "long-tailed latency on all links".into(),
            Self::Rot(node) => format!("n{node} shuts down for disk corruption"),
            Self::FullDisk(node) => format!("n{node}'s disk is full"),
            Self::SlowDisk(node, by_us) => {
                format!("n{node}'s disk is slow: each fsync takes {} longer", length(*by_us))
            }
            Self::Pause(node) => format!("n{node} paused"),
            Self::Stall(node) => {
                format!("n{node} paused, with each client's next request waiting in its socket")
            }
            Self::Slow(node, by_us) => {
                let by = length(*by_us);
                format!("n{node} is slow: messages to and from it take {by} longer")
            }
            Self::Partition(side) => {
                format!("partition: {} isolated from all other nodes", nodes(side))
            }
            Self::OneWay(from, to) => {
                format!(
                    "one-way partition: messages from {} to {} are dropped",
                    nodes(from),
                    nodes(to)
                )
            }
            Self::Flapping(side, period_ms) => {
                let side = nodes(side);
                let every = length(period_ms * 1_000);
                format!(
                    "flapping partition: {side} isolated from all other nodes, toggling every {every}"
                )
            }
            Self::Storm { loss, duplicate, reorder } => {
                let fates = [(*loss, "lost"), (*duplicate, "duplicated"), (*reorder, "reordered")];
                format!("lossy network: an extra {}", shares(fates))
            }
            Self::ClockJump(node, by_us) => {
                let direction = if *by_us < 0 { "back" } else { "forward" };
                format!("n{node}'s clock jumps {direction} by {}", length(by_us.unsigned_abs()))
            }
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

    /// Describes the end of the fault. The text is empty if it has none.
    pub fn ending(&self) -> String {
        match self {
            Self::Crash(crashed) => format!("{} may restart", nodes(crashed)),
            Self::CrashAll => "all nodes may restart".into(),
            Self::CrashPoint { node, .. } => format!("n{node}'s crash point is disarmed"),
            Self::LongTail => "long-tailed latency ends".into(),
            Self::Rot(node) => format!("n{node} may restart"),
            Self::FullDisk(node) => format!("n{node}'s disk is no longer full"),
            Self::SlowDisk(node, _) => format!("n{node}'s disk is no longer slow"),
            Self::Pause(node) | Self::Stall(node) => format!("n{node} resumed"),
            Self::Slow(node, _) => format!("n{node} is no longer slow"),
            Self::Partition(side) => format!("the partition of {} ends", nodes(side)),
            Self::OneWay(from, to) => {
                format!("the one-way partition from {} to {} ends", nodes(from), nodes(to))
            }
            Self::Flapping(side, _) => {
                format!("the flapping partition of {} ends", nodes(side))
            }
            Self::Storm { .. } => "the network is no longer lossy".into(),
            Self::ClockJump(node, _) => format!("n{node}'s clock jump is reverted"),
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

/// Formats the nonzero rates, given in thousandths, as labelled percentages.
fn shares(rates: [(u32, &str); 3]) -> String {
    let nonzero = rates.into_iter().filter(|(per_mille, _)| *per_mille > 0);
    let shares =
        nonzero.map(|(share, fate)| format!("{}.{}{TIED}% {fate}", share / 10, share % 10));
    let shares: Vec<String> = shares.collect();
    if shares.is_empty() { "0 %".into() } else { shares.join(", ") }
}
