//! The warnings on known failures whose property does not exist.
//!
//! They are no errors, because a client, an assertion or a workload may report a failure under any name. So before a sweep only
//! a near miss gets a warning. After it, so does any name that the sweep has not met.

use sim_engine::{
    check::known_failure::KnownFailure, explore::sweep::SweepResult, util::text::print_stderr,
};

use super::simulation::Simulation;
use crate::{node::checks::own_property, verdict::outcomes};

/// The properties that a run can violate without a check of the test's own.
const PROPERTIES: &str = "conflicting reply, convergence, determinism, durability, escape, exit, forbidden log, invariant, \
    linearizability, linearizability undecided, liveness, lost write, misuse, runaway, script, step limit";
/// The anomalies of the built-in workloads.
const ANOMALIES: &str = "duplicate element, duplicate entry, duplicate id, G-nonadjacent, G-single, G-single-realtime, G0, \
    G0-realtime, G1a, G1b, G1c, G1c-realtime, G2-item, G2-item-realtime, incompatible order, inconsistent offset, internal, \
    invented element, invented entry, lost element, lost entry, lost update, malformed history, negative balance, \
    reordered entries, resurrected element, skipped entry, stale read, unknown element, unknown value, wrong accounts, \
    wrong total";

/// The share of its letters that a misspelling has right. Two swapped letters of four leave 0.75.
const MIN_SIMILARITY: f64 = 0.7;

impl Simulation {
    /// Warns of each known failure whose property is nearly that of a check.
    pub(super) fn warn_of_misspelled_properties(&self) {
        let declared = self.declared_properties();
        for KnownFailure { property, .. } in &self.checks.known_failures {
            if let Some(nearest) = nearest(property, &declared).filter(|name| name != property) {
                warn(property, &format!("did you mean {nearest:?}?"));
            }
        }
    }

    /// Warns of each other known failure whose property is neither that of a check, nor one that a sweep has met.
    pub(super) fn warn_of_unseen_properties(&self, swept: &SweepResult) {
        let declared = self.declared_properties();
        let failed: Vec<&str> = swept.failed.iter().map(|seed| seed.violation.property).collect();

        for known in &self.checks.known_failures {
            let property = known.property.as_str();
            let quoted = format!("{property:?}");
            let is_met = failed.contains(&property)
                || swept.tally.checks().any(|(name, _)| name == known.counter())
                || outcomes::assertions(&swept.tally).any(|(name, _)| name.ends_with(&quoted));
            if is_met || nearest(property, &declared).is_some() {
                continue;
            }

            match nearest(property, &failed) {
                Some(nearest) => warn(property, &format!("did you mean {nearest:?}?")),
                None => warn(property, "it must be the name that follows FAILED"),
            }
        }
    }

    fn declared_properties(&self) -> Vec<&str> {
        let built_in = PROPERTIES.split(", ").chain(ANOMALIES.split(", "));
        let tasks = self.checks.tasks().map(|task| own_property(&task.name));
        let invariants = self.checks.always.iter().map(|(name, _)| *name);
        built_in.chain(tasks).chain(invariants).collect()
    }
}

/// Returns `property` if it is among the names, and otherwise the one that it misspells.
fn nearest<'a>(property: &str, names: &[&'a str]) -> Option<&'a str> {
    if let Some(same) = names.iter().find(|name| **name == property) {
        return Some(same);
    }

    let property = property.to_lowercase();
    let similarity =
        |name: &str| strsim::normalized_damerau_levenshtein(&property, &name.to_lowercase());
    let similar = names.iter().copied().filter(|name| similarity(name) >= MIN_SIMILARITY);
    similar.max_by(|one, other| similarity(one).total_cmp(&similarity(other)))
}

fn warn(property: &str, advice: &str) {
    print_stderr(&format!(
        "warning: the known failure {property:?} names no property that this test is known to have; {advice}"
    ));
}
