//! Fault injection. Each fault ends after its duration, or when the run heals.

use super::{Phase, Run};
use crate::{
    events::log::Event,
    input::fault::FaultKind,
    record::{history::Outcome, tally::Topic},
    run::{operator::Operator as _, property::Judged},
    world::{CrashKind, Wake, host::CrashPoint},
};

impl<S: Judged> Run<'_, S> {
    pub(super) fn fault_begins(&mut self, index: usize) {
        let fault = &self.scenario.faults[index];
        if self.phase != Phase::Load {
            return;
        }
        self.active_faults[index] = true;
        self.world.tally.add(Topic::Fault, fault.kind.name());
        self.world.record(&Event::FaultBegan(&fault.kind));
        self.apply(index, true);
        self.operator.fault_began(&mut self.world, &fault.kind);
        if let FaultKind::Flapping(_, period_ms) = fault.kind {
            self.world.wake(self.world.at() + period_ms * 1_000, Wake::Flap(index, false));
        }
        let end = self.world.at() + fault.for_ms * 1_000;
        self.world.wake(end, Wake::FaultEnds(index));
    }

    pub(super) fn fault_ends(&mut self, index: usize) {
        let kind = &self.scenario.faults[index].kind;
        if std::mem::replace(&mut self.active_faults[index], false) {
            self.world.record(&Event::FaultEnded(kind));
            if !self.flapped_off[index] {
                self.apply(index, false);
            }
        }
    }

    pub(super) fn flap(&mut self, index: usize, on: bool) {
        if !self.active_faults[index] {
            return;
        }
        if let FaultKind::Flapping(side, period_ms) = &self.scenario.faults[index].kind {
            self.world.network.isolate(side, on);
            self.flapped_off[index] = !on;
            self.flapped[index] |= !on;
            self.world.wake(self.world.at() + period_ms * 1_000, Wake::Flap(index, !on));
        }
    }

    fn apply(&mut self, index: usize, on: bool) {
        let sign = if on { 1 } else { -1 };
        match &self.scenario.faults[index].kind {
            FaultKind::Crash(nodes) => self.crash_or_restart(nodes, on),
            FaultKind::CrashAll => {
                if on {
                    let all: Vec<u32> = self.world.hosts.nodes().collect();
                    self.all_crashed.push((index, all));
                }
                let is_this_fault = |(other, _): &(usize, Vec<u32>)| *other == index;
                let nodes = self
                    .all_crashed
                    .iter()
                    .find(|all| is_this_fault(all))
                    .map(|(_, all)| all.clone());
                self.crash_or_restart(&nodes.unwrap_or_default(), on);
            }
            &FaultKind::CrashPoint { node, steps, outputs } if on => {
                let point = CrashPoint { node, steps: Some(steps), outputs };
                self.world.crash_points.insert(index, point);
            }
            FaultKind::CrashPoint { .. } => _ = self.world.crash_points.remove(&index),
            FaultKind::LongTail => self.world.network.lengthen_tail(on),
            FaultKind::Rot(node) if on => self.rot(*node),
            FaultKind::Rot(node) => self.world.restart(*node),
            FaultKind::FullDisk(node) => self.world.fill_disk(*node, on),
            FaultKind::SlowDisk(node, by_us) => self.world.slow_down_disk(*node, *by_us, on),
            FaultKind::Pause(node) => self.world.pause(*node, on),
            FaultKind::Stall(node) => {
                match on {
                    true => self.diverted.fill(Some(*node)),
                    false => {
                        let waits = self.diverted.iter_mut().filter(|to| **to == Some(*node));
                        waits.for_each(|to| *to = None);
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
        }
    }

    /// Shuts a node down cleanly, and corrupts its disk if the cluster can tolerate losing it.
    fn rot(&mut self, node: u32) {
        let is_closed = self.world.close_journal(node);
        self.crash(node, CrashKind::Process);
        if is_closed && self.operator.may_lose(node) {
            self.world.rot(node);
        }
    }

    fn crash_or_restart(&mut self, nodes: &[u32], crash: bool) {
        for node in nodes.iter().copied() {
            match crash {
                true => self.crash(node, CrashKind::Power),
                false => self.world.restart(node),
            }
        }
    }

    /// Handles a node that found its journal corrupt. The node never restarts.
    pub(super) fn on_corrupt_journal(&mut self, node: u32, readable: Vec<S::Entry>) {
        self.operator.damaged(&mut self.world, node, readable);
        self.fail_permanently(node);
    }

    /// Handles a process that exited on its own, and schedules its restart.
    pub(super) fn on_exit(&mut self, node: u32, ending: CrashKind) {
        self.crash(node, ending);
        let at = self.world.at() + self.world.restart_delay_us();
        self.world.wake(at, Wake::Restart(node));
    }

    /// Returns whether any partition is active.
    pub(super) fn is_partitioned(&self) -> bool {
        let active = self.scenario.faults.iter().zip(&self.active_faults);
        active.filter(|(_, active)| **active).any(|(fault, _)| fault.kind.is_partition())
    }

    /// Fails a node permanently, with the loss of its disk.
    pub(super) fn fail_permanently(&mut self, node: u32) {
        self.crash(node, CrashKind::Power);
        self.operator.died(&mut self.world, node);
        self.world.retire(node);
    }

    pub(super) fn crash(&mut self, node: u32, ending: CrashKind) {
        self.world.crash(node, ending);
        let targets_node = |index: &usize| self.history[*index].node == node;
        for index in self.pending.iter().copied().filter(targets_node).collect::<Vec<_>>() {
            self.end(index, Outcome::Unknown("node crashed"));
        }
    }
}

fn pairs<'a>(from: &'a [u32], to: &'a [u32]) -> impl Iterator<Item = (u32, u32)> + 'a {
    from.iter().flat_map(|one| to.iter().map(|other| (*one, *other))).filter(|(a, b)| a != b)
}
