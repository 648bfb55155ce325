//! The pairing of the end of a fault with its start.
//!
//! The event of an end names only a kind, and equal faults may overlap. Each ends when its duration is over, so among equal ones
//! that is the one which is due first.

use crate::input::fault::{Fault, FaultKind};

struct Active<T> {
    kind: FaultKind,
    /// The time at which it ends, unless the faults heal first.
    due_us: u64,
    value: T,
}

/// The faults that have begun and not ended, each with a value of the story's.
pub(super) struct ActiveFaults<'a, T> {
    /// The faults of the scenario that have yet to begin. Their events do not state their durations.
    scheduled: Vec<&'a Fault>,
    /// The duration of the planned fault that is about to begin.
    announced_us: Option<u64>,
    active: Vec<Active<T>>,
}

impl<'a, T> ActiveFaults<'a, T> {
    pub(super) fn new(scheduled: &'a [Fault]) -> Self {
        Self { scheduled: scheduled.iter().collect(), announced_us: None, active: Vec::new() }
    }

    /// Notes the duration of a planned fault of a basic kind, whose start is the next event.
    pub(super) fn announce(&mut self, for_us: u64) {
        self.announced_us = Some(for_us);
    }

    pub(super) fn is_announced(&self) -> bool {
        self.announced_us.is_some()
    }

    /// Returns the duration of the fault of a basic kind that begins now, if that is known. Call it once for each start.
    pub(super) fn take_duration(&mut self, at_us: u64, kind: &FaultKind) -> Option<u64> {
        self.announced_us.take().or_else(|| {
            let is_match = |fault: &&Fault| fault.at_ms * 1_000 == at_us && fault.kind == *kind;
            let index = self.scheduled.iter().position(is_match)?;
            Some(self.scheduled.remove(index).for_ms * 1_000)
        })
    }

    pub(super) fn begin(&mut self, at_us: u64, for_us: Option<u64>, kind: FaultKind, value: T) {
        let due_us = at_us.saturating_add(for_us.unwrap_or(u64::MAX));
        self.active.push(Active { kind, due_us, value });
    }

    /// Removes the fault that an end of this kind belongs to, and returns its value.
    pub(super) fn end(&mut self, kind: &FaultKind) -> Option<T> {
        let equal = self.active.iter().enumerate().filter(|(_, fault)| fault.kind == *kind);
        let (index, _) = equal.min_by_key(|(_, fault)| fault.due_us)?;
        Some(self.active.remove(index).value)
    }

    pub(super) fn end_all(&mut self) -> Vec<T> {
        self.active.drain(..).map(|fault| fault.value).collect()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&FaultKind, &T)> {
        self.active.iter().map(|fault| (&fault.kind, &fault.value))
    }
}
