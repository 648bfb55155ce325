//! The frame of every run, in both simulations: its limits, the check of its keys' slots, and the last edits of its verdict.

use kv::core::ring::slot_of;
use sim_engine::{Violation, low_level::world::INVARIANT};

use crate::{
    checklist::longest_outage_event,
    generate::{edge_cases::has_longest_outage, scale_of},
    reference,
    scenario::{Scenario, World},
    system::{Happened, Verdict},
    text::abridge::abridged,
    watchdog::{self, Limits},
};

/// Calls `run` on this thread, under the watchdog.
pub(super) fn guarded(world: World, scenario: &Scenario, run: impl FnOnce() -> Verdict) -> Verdict {
    let mut verdict = watchdog::guard(scenario.seed, Limits::of_scale(scale_of(scenario)), run);

    // A wrong slot is the cause of whatever else has failed.
    verdict.violation = wrong_slot(scenario).or(verdict.violation);
    if has_longest_outage(scenario) {
        verdict.tally.sometimes(longest_outage_event(world));
    }

    if let Some(violation) = &mut verdict.violation {
        violation.what = abridged(&violation.what);
    }
    for (_, event) in &mut verdict.told {
        if let Happened::Said(_, text) = event {
            *text = abridged(text);
        }
    }
    verdict
}

/// Compares the slot of each key with a second implementation. The other checks may then use the store's function.
fn wrong_slot(scenario: &Scenario) -> Option<Violation> {
    let size = scenario.cluster.slots;
    let mut keys = scenario.operations.iter().map(|operation| operation.action.key());
    let key = keys.find(|key| slot_of(key, size) != reference::slot_of(key, size))?;

    let message = format!(
        "wrong slot: the store puts the key in {}, but Redis Cluster in {}",
        slot_of(key, size),
        reference::slot_of(key, size)
    );
    Some(Violation::new(INVARIANT, message).about(key))
}
