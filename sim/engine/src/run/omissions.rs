//! The record of the planned faults that do not happen.

use super::{Origin, Run};
use crate::{
    input::fault::FaultKind,
    record::omission::{AFTER_HEALING, NODE_DOWN},
    run::property::HasProperties,
};

impl<S: HasProperties> Run<'_, S> {
    /// Records a fault that does not happen, unless the plan has no part in it.
    pub fn omit(&mut self, at_us: u64, kind: &FaultKind, origin: Origin, reason: &'static str) {
        if origin != Origin::Run {
            self.world.omit_fault(at_us, kind, reason);
        }
    }

    /// Examines a fault that is about to begin.
    pub(super) fn examine_beginning(&mut self, index: usize) {
        if !self.world.log.keeps_text() {
            return;
        }

        let fault = &mut self.faults[index];
        fault.began_us = self.world.at();
        fault.incarnation = self.world.incarnation_under(&fault.kind);

        // The crash at the site of a file operation strikes within the step. Its fault then only keeps the node down.
        let is_down = fault.origin == Origin::Plan && self.world.is_redundant_crash(&fault.kind);
        if let Some(reason) = self.world.obstacle(&fault.kind).or(is_down.then_some(NODE_DOWN)) {
            self.omit_indexed(index, reason);
        }
    }

    /// Examines a fault that is about to end.
    pub(super) fn examine_ending(&mut self, index: usize) {
        let fault = &self.faults[index];
        if self.world.log.keeps_text()
            && let Some(reason) = self.world.missed_occasion(index, &fault.kind, fault.incarnation)
        {
            self.omit_indexed(index, reason);
        }
    }

    fn omit_indexed(&mut self, index: usize, reason: &'static str) {
        let fault = &self.faults[index];
        let kind = fault.kind.clone();
        self.omit(fault.began_us, &kind, fault.origin, reason);
    }

    /// Empties the agenda when the faults heal, and records all faults that have yet to begin.
    pub(super) fn drop_late_faults(&mut self) {
        for (fault, origin) in std::mem::take(&mut self.agenda) {
            self.omit(fault.at_us, &fault.kind, origin, AFTER_HEALING);
        }

        let now_us = self.world.at();
        for fault in self.scenario.faults.iter().filter(|fault| fault.at_ms * 1_000 > now_us) {
            self.world.omit_fault(fault.at_ms * 1_000, &fault.kind, AFTER_HEALING);
        }
        self.world.omit_conditional_crashes();
    }
}
