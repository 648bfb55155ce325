//! The evidence that a fault has not happened. Only a run that keeps its text collects it, and none of it enters the log.

use crate::{
    disk::{crash_points::FileCrashPoint, volume::VolumeFault},
    input::{fault::FaultKind, plan::CodeSite},
    record::omission::{NODE_DOWN, Omission, Subject},
    world::{cluster::World, copies::CopyKey, invariant::HasInvariants},
};

/// The state of a node's process. Each start and each crash changes it.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Incarnation {
    starts: u32,
    is_running: bool,
}

impl<S: HasInvariants> World<S> {
    pub(crate) fn omit_fault(&mut self, at_us: u64, kind: &FaultKind, reason: &'static str) {
        if self.log.keeps_text() {
            self.omissions.push(Omission { at_us, subject: Subject::Fault(kind.clone()), reason });
        }
    }

    /// Records that an action or an administrative step has not begun.
    pub fn omit_step(&mut self, at_us: u64, step: &dyn ToString, reason: &'static str) {
        if self.log.keeps_text() {
            let subject = Subject::Work(step.to_string());
            self.omissions.push(Omission { at_us, subject, reason });
        }
    }

    /// Records the crashes that still wait for a change to a file when the faults heal.
    pub(crate) fn omit_conditional_crashes(&mut self) {
        for (_, crash) in self.sites.conditional_crashes.clone() {
            let reason = "it follows a change to a file, and the node made none in time";
            self.omit_fault(crash.at_us, &crash.kind, reason);
        }
    }

    /// Returns the state of the first node that a fault names.
    pub(crate) fn incarnation_under(&self, kind: &FaultKind) -> Incarnation {
        let host = kind.nodes().first().and_then(|node| self.hosts.get(*node));
        host.map(|host| Incarnation { starts: host.starts, is_running: host.node.is_some() })
            .unwrap_or_default()
    }

    /// Returns whether a fault is a crash that would destroy nothing, because its nodes are down.
    pub(crate) fn is_redundant_crash(&self, kind: &FaultKind) -> bool {
        // The machine of a killed process still has its page cache to lose.
        let has_power = |node: u32| {
            self.hosts.get(node).is_some_and(|host| host.node.is_some() || host.is_kernel_alive)
        };
        match kind {
            FaultKind::Kill(nodes) => nodes.iter().all(|node| self.hosts.node(*node).is_none()),
            FaultKind::Crash(nodes) => !nodes.iter().copied().any(has_power),
            FaultKind::CrashAll => !self.hosts.nodes().any(has_power),
            _ => false,
        }
    }

    /// Returns the reason why a fault without a duration cannot happen now, if there is one.
    pub(crate) fn obstacle(&self, kind: &FaultKind) -> Option<&'static str> {
        match *kind {
            FaultKind::GracefulStop(node) | FaultKind::StreamReset(node, _) => {
                self.hosts.node(node).is_none().then_some(NODE_DOWN)
            }
            FaultKind::LateDuplicate { from, to, sent_us }
            | FaultKind::ConnectionReset { from, to, sent_us } => {
                let message = self.copies.get(CopyKey { from, to, sent_us });
                message.is_none().then_some("its link has carried no message by then")
            }
            _ => None,
        }
    }

    /// Returns the reason why the run's fault with this index has not happened, if it is about to end that way. `before` is the
    /// state of its node when it began.
    pub(crate) fn missed_occasion(
        &self,
        index: usize,
        kind: &FaultKind,
        before: Incarnation,
    ) -> Option<&'static str> {
        let is_same_process = self.incarnation_under(kind) == before;

        // Every kind is named, so that a new one cannot be overlooked here.
        match *kind {
            FaultKind::AtSite(ref fault) => {
                self.sites.armed.contains(fault).then_some(match fault.site {
                    CodeSite::Reply | CodeSite::Ack => "no node reached its site",
                    _ => "no node reached its site, which another build may lack",
                })
            }
            FaultKind::CrashPoint { .. } => {
                let is_armed = self.crash_points.get(&index)?.steps.is_some();
                is_armed.then_some("the node took too few steps")
            }
            FaultKind::FileCrashPoint { node, operations, is_kill } => {
                let is_armed = self.volume(node)?.is_armed(FileCrashPoint { operations, is_kill });
                is_armed.then_some("the node made too few file operations")
            }
            FaultKind::FailedFsync(node) => {
                let is_armed = self.volume(node)?.has_fault(VolumeFault::FailedFsync);
                is_armed.then_some("the node made no fsync")
            }
            FaultKind::ProcessCrash(_) | FaultKind::TornLog(_) => {
                is_same_process.then_some("it only modifies a crash, and none came")
            }

            // These act through the node's process.
            FaultKind::Pause(_)
            | FaultKind::Stall(_)
            | FaultKind::FullDisk(_)
            | FaultKind::SlowDisk(..)
            | FaultKind::ClockJump(..)
            | FaultKind::StalledFsync(_)
            | FaultKind::Fragmentation(_)
            | FaultKind::TaskReordering(_)
            | FaultKind::ThreadStalls(_) => {
                (is_same_process && !before.is_running).then_some(NODE_DOWN)
            }

            // Only its program knows whether a thread has stalled.
            FaultKind::ListedStall(..) => None,

            // These happen when they begin.
            FaultKind::Crash(_)
            | FaultKind::CrashAll
            | FaultKind::Rot(_)
            | FaultKind::Slow(..)
            | FaultKind::Partition(_)
            | FaultKind::OneWay(..)
            | FaultKind::Flapping(..)
            | FaultKind::Storm { .. }
            | FaultKind::LongTail
            | FaultKind::Kill(_)
            | FaultKind::Clog(..)
            | FaultKind::HotSpot(_)
            | FaultKind::TimerSlack(_)
            | FaultKind::StreamReset(..)
            | FaultKind::ConnectionReset { .. }
            | FaultKind::LateDuplicate { .. }
            | FaultKind::Corruption(_)
            | FaultKind::GracefulStop(_)
            | FaultKind::Upgrade(_) => None,
        }
    }
}
