//! Fault injection. Each fault ends after its duration, or when the run heals.

use super::{FaultState, Origin, Phase, Run};
use crate::{
    events::{annotation::Annotation, log::Event},
    input::{
        fault::FaultKind,
        fault_table::Timing,
        plan::{MAX_FAULTS, PlannedFault},
    },
    record::{fault_log::Ending, history::Outcome, omission::NOT_PERMITTED, tally::Topic},
    run::{operator::Operator as _, property::HasProperties},
    world::{CrashKind, Wake, host::CrashPoint},
};

/// The reason why a fault is skipped during the start-up.
const NOT_READY: &str = "the nodes are not all ready by then";

impl<S: HasProperties> Run<'_, S> {
    /// Puts the faults that the latest steps attracted on the agenda.
    #[inline]
    pub(super) fn schedule_aimed_faults(&mut self) {
        while let Some(fault) = self.world.aim.as_mut().and_then(|aim| aim.chosen.pop()) {
            self.schedule_fault(fault, Origin::Run);
        }
        while let Some(fault) = self.world.sites.triggered.pop() {
            self.schedule_fault(fault, Origin::Site);
        }
    }

    fn schedule_fault(&mut self, mut fault: PlannedFault, origin: Origin) {
        let Some(kind) = self.operator.restrict_fault(fault.kind.clone()) else {
            return self.omit(fault.at_us, &fault.kind, origin, NOT_PERMITTED);
        };
        fault.kind = kind;

        // A plan must be able to store the fault, and cannot name a node that the operator has started on its own.
        let is_known = |node| self.scenario.check_node_exists(node, "a fault").is_ok();
        if fault.kind.nodes().into_iter().all(is_known)
            && self.faults.len() + self.agenda.len() < MAX_FAULTS
        {
            let index = self.agenda.partition_point(|(other, _)| other.at_us <= fault.at_us);
            self.agenda.insert(index, (fault, origin));
            self.world.tally.add(Topic::Event, super::AIMED_FAULT);
        }
    }

    /// Begins the faults at time zero that apply to the nodes' starts too.
    pub(super) fn begin_initial_faults(&mut self) {
        let is_initial = |(fault, _): &(PlannedFault, Origin)| {
            fault.at_us == 0 && fault.kind.fault_name().row().timing == Timing::Early
        };
        while let Some(index) = self.agenda.iter().position(is_initial) {
            let (fault, origin) = self.agenda.remove(index).expect("the index is in the agenda");
            self.planned_fault_begins(fault, origin);
        }
    }

    /// Begins a fault that the scenario does not list, such as one from the agenda.
    pub(super) fn planned_fault_begins(&mut self, fault: PlannedFault, origin: Origin) {
        self.world.skip_to(fault.at_us);
        if self.control.skips_faults {
            return self.omit(fault.at_us, &fault.kind, origin, NOT_READY);
        }

        self.world.log.annotate(fault.at_us, || Annotation::FaultBegan(fault.clone()));
        self.operator.planned_fault_began(&fault);
        self.faults.push(FaultState::new(fault.kind, fault.for_us, origin));
        self.fault_begins(self.faults.len() - 1);
    }

    /// Applies a fault, and schedules its end. After the load it does nothing.
    pub(super) fn fault_begins(&mut self, index: usize) {
        if self.phase != Phase::Load {
            return;
        }

        let kind = self.faults[index].kind.clone();
        let at = self.world.at();
        if self.control.skips_faults {
            return self.omit(at, &kind, self.faults[index].origin, NOT_READY);
        }

        self.examine_beginning(index);
        self.faults[index].is_active = !kind.is_instantaneous();
        self.world.log_fault(index, &kind);

        // A fault at a site counts by its effect, if it has one.
        if !matches!(kind, FaultKind::AtSite(_)) {
            self.world.tally.add(Topic::Fault, kind.name());
        }

        if kind.is_basic() {
            self.world.record(&Event::FaultBegan(&kind));
            self.apply(index, &kind, true);
            self.operator.fault_began(&mut self.world, &kind);
            if let FaultKind::Flapping(_, period_ms) = kind {
                self.world.wake(at + period_ms * 1_000, Wake::Flap(index, false));
            }
        } else {
            self.world.log.record_line(at, &format!("fault begins: {kind:?}"));
            self.apply(index, &kind, true);
        }

        self.world.wake(at + self.faults[index].for_us, Wake::FaultEnds(index));
    }

    /// Reverts a fault, if it is active. Healing may have ended it before its time.
    pub(super) fn fault_ends(&mut self, index: usize) {
        if !std::mem::replace(&mut self.faults[index].is_active, false) {
            return;
        }

        let kind = self.faults[index].kind.clone();
        let at = self.world.at();
        self.examine_ending(index);
        self.world.log_ending(Ending::Fault(index));
        if kind.is_basic() {
            self.world.record(&Event::FaultEnded(&kind));
        } else {
            self.world.log.record_line(at, &format!("fault ends: {kind:?}"));
            self.world.log.annotate(at, || Annotation::FaultEnded(kind.clone()));
        }

        // A flapping partition that is off has nothing to revert.
        if !self.faults[index].is_off {
            self.apply(index, &kind, false);
        }
    }

    /// Turns a flapping partition on or off, and schedules the next change.
    pub(super) fn flap(&mut self, index: usize, on: bool) {
        let fault = &mut self.faults[index];
        if fault.is_active
            && let FaultKind::Flapping(side, period_ms) = &fault.kind
        {
            self.world.network.isolate(side, on);
            fault.is_off = !on;
            fault.has_flapped |= !on;
            self.world.wake(self.world.at() + period_ms * 1_000, Wake::Flap(index, !on));
        }
    }

    /// Applies (`on`) or reverts a fault.
    fn apply(&mut self, index: usize, kind: &FaultKind, on: bool) {
        let sign = if on { 1 } else { -1 };

        match kind {
            FaultKind::Crash(nodes) => self.crash_or_restart(nodes, on),
            FaultKind::CrashAll => {
                // Nodes may join meanwhile, and only those that were crashed must restart.
                if on {
                    self.faults[index].crashed = self.world.hosts.nodes().collect();
                }
                self.crash_or_restart(&self.faults[index].crashed.clone(), on);
            }
            &FaultKind::CrashPoint { node, steps, outputs } if on => {
                let point = CrashPoint { node, steps: Some(steps), outputs };
                self.world.crash_points.insert(index, point);
            }
            FaultKind::CrashPoint { .. } => _ = self.world.crash_points.remove(&index),
            FaultKind::LongTail => self.world.network.lengthen_tail(on),
            FaultKind::Rot(node) if on => self.corrupt(*node),
            FaultKind::Rot(node) => self.world.restart(*node),
            FaultKind::FullDisk(node) => self.world.fill_disk(*node, on),
            FaultKind::SlowDisk(node, by_us) => self.world.slow_down_disk(*node, *by_us, on),
            FaultKind::Pause(node) => self.world.pause(*node, on),
            FaultKind::Stall(node) => {
                if on {
                    self.diverted.fill(Some(*node));
                } else {
                    for to in self.diverted.iter_mut().filter(|to| **to == Some(*node)) {
                        *to = None;
                    }
                }
                self.world.pause(*node, on);
            }
            FaultKind::Slow(node, by_us) => {
                let by_us = i64::try_from(*by_us).unwrap_or(i64::MAX);
                self.world.network.slow_down(*node, sign * by_us);
            }
            FaultKind::Partition(side) | FaultKind::Flapping(side, _) => {
                self.world.network.isolate(side, on);
            }
            FaultKind::OneWay(from, to) => {
                for (from, to) in pairs(from, to) {
                    self.world.network.cut(from, to, on);
                }
            }
            FaultKind::Storm { loss, duplicate, reorder } => {
                let by = |per_mille: u32| sign * i64::from(per_mille);
                self.world.network.storm(by(*loss), by(*duplicate), by(*reorder));
            }
            FaultKind::ClockJump(node, by_us) => self.world.jump(*node, sign * by_us),
            FaultKind::Kill(nodes) => {
                for node in nodes.iter().copied() {
                    if on { self.crash(node, CrashKind::Process) } else { self.world.restart(node) }
                }
            }
            _ => self.world.apply_planned(kind, on),
        }
    }

    /// Shuts a node down cleanly, and corrupts its disk if the cluster can tolerate losing it.
    fn corrupt(&mut self, node: u32) {
        let is_closed = self.world.close_journal(node);
        self.crash(node, CrashKind::Process);
        if is_closed && self.operator.may_lose(node) {
            self.world.corrupt_disk(node);
        }
    }

    pub(super) fn crash_or_restart(&mut self, nodes: &[u32], crash: bool) {
        for node in nodes.iter().copied() {
            if crash { self.crash(node, CrashKind::Power) } else { self.world.restart(node) }
        }
    }

    /// Handles a node that found its journal corrupt. The node never restarts.
    pub(super) fn on_corrupt_journal(&mut self, node: u32, readable: Vec<S::Entry>) {
        self.operator.damaged(&mut self.world, node, readable);
        self.fail_permanently(node);
    }

    /// Handles a process that exited on its own, and schedules its restart.
    pub(super) fn on_exit(&mut self, node: u32, kind: CrashKind) {
        self.crash(node, kind);
        let at = self.world.at() + self.world.restart_delay_us();
        self.world.wake(at, Wake::Restart(node));
    }

    /// Returns whether any partition is active.
    pub(super) fn is_partitioned(&self) -> bool {
        self.faults.iter().any(|fault| fault.is_active && fault.kind.is_partition())
    }

    /// Fails a node permanently, with the loss of its disk.
    pub(super) fn fail_permanently(&mut self, node: u32) {
        self.crash(node, CrashKind::Power);
        self.operator.died(&mut self.world, node);
        self.world.retire(node);
    }

    /// Crashes a node. Its pending operations end with an unknown outcome, because they may have taken effect.
    pub fn crash(&mut self, node: u32, kind: CrashKind) {
        self.world.crash(node, kind);

        let targets_node = |index: &usize| self.history[*index].node == node;
        let interrupted: Vec<usize> = self.pending.iter().copied().filter(targets_node).collect();
        for index in interrupted {
            self.end(index, Outcome::Unknown("node crashed"));
        }
    }
}

/// Returns the links from each node of `from` to each other node of `to`.
fn pairs<'a>(from: &'a [u32], to: &'a [u32]) -> impl Iterator<Item = (u32, u32)> + 'a {
    from.iter().flat_map(|one| to.iter().map(|other| (*one, *other))).filter(|(a, b)| a != b)
}
