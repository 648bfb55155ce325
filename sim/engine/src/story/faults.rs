//! The faults' part of a story: which faults have an effect, how long they last, and whether an end restores anything.

use std::collections::BTreeSet;

use super::active_faults::ActiveFaults;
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
    node_names: Vec<String>,
    /// The nodes that have started.
    started: BTreeSet<u32>,
    /// Whether each active fault has had an effect. One has none if its nodes had not started.
    active: ActiveFaults<'a, bool>,
}

impl<'a> Faults<'a> {
    pub(super) fn new(scheduled: &'a [Fault], node_names: Vec<String>) -> Self {
        Self { node_names, started: BTreeSet::new(), active: ActiveFaults::new(scheduled) }
    }

    pub(super) fn node_started(&mut self, node: u32) {
        self.started.insert(node);
    }

    /// Describes the start of a planned fault. For a basic kind, the call of [`Self::begin`] that follows does so.
    pub(super) fn begin_planned(&mut self, fault: PlannedFault) -> Option<String> {
        let PlannedFault { at_us, for_us, kind } = fault;
        if kind.is_basic() {
            self.active.announce(for_us);
            return None;
        }
        if kind.is_instantaneous() {
            return Some(kind.beginning());
        }

        let text = with_duration(kind.beginning(), known_duration(for_us));
        self.active.begin(at_us, Some(for_us), kind, true);
        Some(text)
    }

    /// Describes the start of a fault, if it has an effect.
    pub(super) fn begin(&mut self, at_us: u64, kind: &FaultKind) -> Option<String> {
        let has_effect = self.has_effect(kind);
        let is_planned = self.active.is_announced();
        let for_us = self.active.take_duration(at_us, kind);
        self.active.begin(at_us, for_us, kind.clone(), has_effect);

        let shown_us = if is_planned { for_us.and_then(known_duration) } else { for_us };
        has_effect.then(|| with_duration(kind.beginning(), shown_us))
    }

    /// Describes the end of a fault, if it had an effect.
    pub(super) fn end(&mut self, kind: &FaultKind) -> Option<String> {
        let has_had_effect = self.active.end(kind).unwrap_or(true);
        let ending = Some(kind.ending()).filter(|text| has_had_effect && !text.is_empty())?;
        if !self.active.iter().any(|(other, has_effect)| *has_effect && overlap(kind, other)) {
            return Some(ending);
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
    // The end of another kind is worded for all its nodes, so only an equal fault contradicts it.
    if !one.is_basic() || !other.is_basic() {
        return one == other;
    }

    let effect = |kind: &FaultKind| match kind.fault_name() {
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
