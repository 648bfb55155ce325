//! The items of faults, each from its start to its own end.

use super::Builder;
use crate::{
    input::{fault::FaultKind, plan::PlannedFault, scenario::StoryStyle},
    story::{
        narrator::HasNarrator,
        timeline::item::{Kind, State},
    },
};

impl<S: HasNarrator> Builder<'_, S> {
    /// Notes the duration of a planned fault, and returns its kind unless a further event begins it.
    pub(super) fn time_planned_fault(&mut self, fault: PlannedFault) -> Option<FaultKind> {
        if fault.kind.is_basic() {
            self.faults.announce(fault.for_us);
            return None;
        }
        self.fault_us = Some(fault.for_us);
        Some(fault.kind)
    }

    /// Notes the duration of a fault of a basic kind that begins now.
    pub(super) fn time_basic_fault(&mut self, kind: &FaultKind) {
        self.fault_us = self.faults.take_duration(self.now.at, kind);
    }

    pub(super) fn fault_begins(&mut self, kind: FaultKind) {
        let text = kind.beginning();
        self.add_fault(kind, StoryStyle::Events, &text);
    }

    pub(super) fn add_fault(&mut self, kind: FaultKind, style: StoryStyle, text: &str) {
        let item = self.begin(Kind::Fault, &kind.nodes(), kind.fault_name().title(style), text);
        if kind.is_instantaneous() {
            self.end(item, State::Ok, "");
        } else {
            self.await_end(kind, item);
        }
    }

    /// Keeps the item of the fault that begins now open until that fault ends.
    pub(super) fn await_end(&mut self, kind: FaultKind, item: usize) {
        self.faults.begin(self.now.at, self.fault_us, kind, item);
    }

    pub(super) fn fault_ends(&mut self, kind: &FaultKind) {
        if let Some(item) = self.faults.end(kind) {
            self.end(item, State::Ok, &kind.ending());
        }
    }
}
