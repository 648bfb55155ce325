//! The control of a run from outside, between two instants: for clients, scripts and operators that are simulated hosts
//! themselves.

use std::ops::Range;

use super::{Control, Origin, Phase, Run};
use crate::{
    events::log::Event,
    input::{fault::FaultKind, plan::PlannedFault, scenario::validation::MAX_US},
    interface::system::RecordedOperationOf,
    record::history::Outcome,
    run::property::HasProperties,
    world::{CrashKind, Wake, World},
};

impl<S: HasProperties> Run<'_, S> {
    pub fn control_mut(&mut self) -> &mut Control {
        &mut self.control
    }

    pub fn world(&self) -> &World<S> {
        &self.world
    }

    pub fn world_mut(&mut self) -> &mut World<S> {
        &mut self.world
    }

    pub fn history(&self) -> &[RecordedOperationOf<S>] {
        &self.history
    }

    /// Returns the index of the oldest operation that has not ended.
    pub fn oldest_pending(&self) -> Option<usize> {
        self.pending.first().copied()
    }

    pub fn is_over(&self) -> bool {
        self.phase == Phase::Over
    }

    /// Returns the time of the last healing, or `None` while faults occur.
    pub fn healed_at(&self) -> Option<u64> {
        (!matches!(self.phase, Phase::Ready | Phase::Load)).then_some(self.healed_at)
    }

    pub fn heal_now(&mut self) {
        if self.phase == Phase::Load {
            self.heal();
        }
    }

    /// Returns whether only [`end_now`](Self::end_now) is left.
    pub fn awaits_end(&self) -> bool {
        self.phase == Phase::Check
    }

    pub fn end_now(&mut self) {
        self.enter(Phase::Over, "over");
    }

    /// Starts a node that has been held back.
    pub fn join(&mut self, node: u32, birth: S::Birth) {
        self.world.join(node, birth, Vec::new());
        self.handle_exits();
    }

    pub fn release_load(&mut self) {
        for client in self.control.held_clients.take().unwrap_or_default() {
            self.world.wake(self.world.at(), Wake::Client(client));
        }
    }

    /// Invokes an operation that the scenario does not list, and returns its index in the history.
    pub fn invoke_extra(&mut self, node: u32, action: S::Action) -> usize {
        let index = self.history.len();
        let client = u32::try_from(self.clients.len()).expect("the client count fits in u32");
        self.invoke(client, node, action);
        self.handle_replies();
        index
    }

    /// Invokes operations at once, each from a new client and with this timeout. Returns their indices in the history.
    pub fn invoke_burst(
        &mut self,
        requests: Vec<(u32, S::Action)>,
        timeout_us: u64,
    ) -> Range<usize> {
        let first = self.history.len();
        let first_client = u32::try_from(self.clients.len()).expect("the client count fits in u32");

        self.control.timeout_us = Some(timeout_us);
        for (client, (node, action)) in (first_client..).zip(requests) {
            self.invoke(client, node, action);
        }
        self.control.timeout_us = None;

        self.handle_replies();
        first..self.history.len()
    }

    /// Ends an operation, unless a crash already has.
    pub fn complete_operation(&mut self, index: usize, outcome: Outcome<S::Answer>) {
        if !self.pending.contains(&index) {
            return;
        }

        if let Outcome::Ok(answer) = &outcome {
            self.world.log.record_line(self.world.at(), &format!("op{index} {answer:?}"));
        }
        self.answered[index] = !matches!(outcome, Outcome::Unknown(_));
        self.end(index, outcome);
    }

    /// Begins a fault that lasts until [`end_open_fault`](Self::end_open_fault), or until the run heals. It does
    /// nothing if such a fault is active.
    pub fn begin_open_fault(&mut self, kind: FaultKind) {
        if self.phase == Phase::Load && self.active_fault(&kind).is_none() {
            let fault = PlannedFault::new(self.world.at(), MAX_US, kind);
            self.planned_fault_begins(fault, Origin::Run);
        }
    }

    pub fn end_open_fault(&mut self, kind: &FaultKind) {
        if let Some(index) = self.active_fault(kind) {
            self.fault_ends(index);
            self.handle_replies();
        }
    }

    fn active_fault(&self, kind: &FaultKind) -> Option<usize> {
        self.faults.iter().position(|fault| fault.is_active && fault.kind == *kind)
    }

    /// Restarts a node with an empty journal, and no files.
    pub fn wipe(&mut self, node: u32) {
        self.crash(node, CrashKind::Power);
        self.world.log_wipe(node);

        if let Some(volume) = self.world.volume(node) {
            volume.wipe();
        }
        if let Some(host) = self.world.hosts.get(node) {
            let (_, lost) = host.io.0.borrow_mut().journal.found(0);
            self.world.record(&Event::Found(node, 0, lost));
        }

        self.world.restart(node);
    }

    pub fn stop_for_good(&mut self, node: u32) {
        self.fail_permanently(node);
    }
}
