//! The faults' part of a story: which faults have an effect, how long they last, and whether an end restores anything.

use std::collections::BTreeSet;

use crate::{
    input::{
        fault::{Fault, FaultKind, FaultName},
        plan::PlannedFault,
        scenario::validation::MAX_US,
    },
    util::{names::with_node_names, text::length},
};

/// The state of the faults, as far as a story has shown it.
pub(super) struct Faults<'a> {
    /// The faults of the scenario, which has their durations.
    scheduled: &'a [Fault],
    node_names: Vec<String>,
    /// The duration of the planned fault that is about to begin.
    planned_us: Option<u64>,
    /// The nodes that have started.
    started: BTreeSet<u32>,
    /// Active faults that had no effect, because their nodes had not started.
    ineffective: Vec<&'a FaultKind>,
    /// All other active faults.
    active: Vec<&'a FaultKind>,
}

impl<'a> Faults<'a> {
    pub(super) fn new(scheduled: &'a [Fault], node_names: Vec<String>) -> Self {
        Self {
            scheduled,
            node_names,
            planned_us: None,
            started: BTreeSet::new(),
            ineffective: Vec::new(),
            active: Vec::new(),
        }
    }

    pub(super) fn node_started(&mut self, node: u32) {
        self.started.insert(node);
    }

    /// Describes the start of a planned fault. For a basic kind, the call of [`Self::begin`] that follows does so.
    pub(super) fn begin_planned(&mut self, fault: &PlannedFault) -> Option<String> {
        if fault.kind.basic().is_some() {
            self.planned_us = Some(fault.for_us);
            return None;
        }

        let for_us = known_duration(fault.for_us).filter(|_| !fault.kind.is_instantaneous());
        Some(with_duration(fault.kind.beginning(), for_us))
    }

    /// Describes the start of a fault, if it has an effect.
    pub(super) fn begin(&mut self, at_us: u64, kind: &'a FaultKind) -> Option<String> {
        let planned_us = self.planned_us.take();
        if !self.has_effect(kind) {
            self.ineffective.push(kind);
            return None;
        }
        self.active.push(kind);

        let is_match = |fault: &&Fault| fault.kind == *kind && fault.at_ms * 1_000 == at_us;
        let for_us = match planned_us {
            Some(for_us) => known_duration(for_us),
            None => self.scheduled.iter().find(is_match).map(|fault| fault.for_ms * 1_000),
        };
        Some(with_duration(kind.beginning(), for_us))
    }

    /// Describes the end of a fault, if it had an effect.
    pub(super) fn end(&mut self, kind: &FaultKind) -> Option<String> {
        if self.ineffective.extract_if(.., |other| *other == kind).next().is_some() {
            return None;
        }
        self.active.extract_if(.., |other| *other == kind).next();

        if !self.active.iter().any(|other| overlap(kind, other)) {
            return Some(kind.ending());
        }

        // The layout of the story names nodes only outside quotes.
        let beginning = with_node_names(&kind.beginning(), &self.node_names);
        Some(format!("end of \"{beginning}\"; an overlapping fault continues"))
    }

    /// Returns whether a fault has any effect. Process faults do not affect a node that has never started.
    fn has_effect(&self, kind: &FaultKind) -> bool {
        match kind {
            FaultKind::Crash(nodes) => nodes.iter().any(|node| self.started.contains(node)),
            FaultKind::Rot(node) | FaultKind::Pause(node) | FaultKind::Stall(node) => {
                self.started.contains(node)
            }
            _ => true,
        }
    }
}

/// Returns the duration of a planned fault, unless it has none or is open-ended, as the faults of a script are.
fn known_duration(for_us: u64) -> Option<u64> {
    (for_us != 0 && for_us != MAX_US).then_some(for_us)
}

fn with_duration(beginning: String, for_us: Option<u64>) -> String {
    match for_us {
        Some(for_us) => format!("{beginning}, for {}", length(for_us)),
        None => beginning,
    }
}

/// Whether two faults have the same effect on some node, so that the end of one does not end the effect.
fn overlap(one: &FaultKind, other: &FaultKind) -> bool {
    let effect = |kind: &FaultKind| match FaultName::from(kind) {
        FaultName::CrashAll | FaultName::Rot => FaultName::Crash,
        FaultName::Stall => FaultName::Pause,
        name => name,
    };

    // A fault that names no node affects all.
    let ones = one.nodes();
    let others = other.nodes();
    let share_a_node =
        ones.is_empty() || others.is_empty() || ones.iter().any(|node| others.contains(node));
    effect(one) == effect(other) && share_a_node
}
