//! The simpler variants of a plan that shrinking tries.

use crate::{
    input::{
        fault::FaultKind,
        network::Sent,
        plan::{Plan, PlannedFault},
        scenario::{Action, Operation},
    },
    interface::system::{PlanOf, RecordedOperationOf, ScenarioOf, System},
    run::clients::AUDITOR,
};

/// A system whose scenarios can be shrunk.
pub trait Shrinkable: System {
    /// Returns whether a scenario is within the system's fault budget, so that its guarantees apply. A violation
    /// outside the budget, such as after losing a majority, does not indicate a bug.
    fn is_fair(scenario: &ScenarioOf<Self>) -> bool {
        let _ = scenario;
        true
    }

    /// Returns simpler cluster configurations, simplest first. `named` is the highest node that the scenario refers to.
    fn simpler_clusters(setup: &Self::Setup, named: u32) -> Vec<Self::Setup> {
        let _ = (setup, named);
        Vec::new()
    }

    /// Returns variants of the operations with simpler keys or values. Each must be strictly simpler by some measure,
    /// or shrinking does not terminate.
    fn simpler_operations(all: &[Operation<Self::Action>]) -> Vec<Vec<Operation<Self::Action>>> {
        let _ = all;
        Vec::new()
    }
}

/// Returns the operations of a history, each with its index as its client, and with its original start time. Removing
/// one of them leaves the others where they are. The auditor's are left out, because every run adds its own.
pub(super) fn independent_operations<S: System>(
    history: &[RecordedOperationOf<S>],
) -> Vec<Operation<S::Action>> {
    let mut operations = Vec::new();
    for (client, recorded) in (0..=u32::MAX).zip(history) {
        if recorded.client != AUDITOR {
            operations.push(Operation {
                client,
                after_us: recorded.invoked_us,
                node: recorded.node,
                action: recorded.action.clone(),
            });
        }
    }
    operations
}

/// Returns the variants of a scenario that have the [`independent_operations`] of its history.
pub(super) fn with_independent_operations<S: System>(
    scenario: &PlanOf<S>,
    history: &[RecordedOperationOf<S>],
) -> Vec<PlanOf<S>> {
    let mut independent = scenario.clone();
    independent.operations = independent_operations::<S>(history);

    // The operations now name the nodes that they went to, and a stall would divert every one of their many clients.
    let mut undiverted = independent.clone();
    for fault in &mut undiverted.faults {
        if let FaultKind::Stall(node) = fault.kind {
            fault.kind = FaultKind::Pause(node);
        }
    }

    if undiverted == independent { vec![independent] } else { vec![independent, undiverted] }
}

/// Returns a scenario without the operations on other keys.
pub(super) fn only_key<C: Clone, A: Action, W: Clone>(
    scenario: &Plan<C, A, W>,
    key: &str,
) -> Plan<C, A, W> {
    let mut smaller = scenario.clone();
    smaller.operations.retain(|operation| operation.action.key() == key);
    smaller
}

/// Returns whether the scenario is small enough to shrink one operation at a time.
pub(super) fn has_few_operations<C, A, W>(scenario: &Plan<C, A, W>) -> bool {
    scenario.operations.len() <= 20 && scenario.script.is_empty()
}

/// Returns the variants of a small scenario that lack one operation, with every plausible renumbering of the schedule.
/// Messages are numbered per link, and the removed operation may have sent one or two before a scheduled one.
pub(super) fn renumbered<C: Clone, A: Clone, W: Clone>(
    scenario: &Plan<C, A, W>,
) -> Vec<Plan<C, A, W>> {
    // Each scheduled message triples the number of variants, so the schedule must be short.
    let is_small = has_few_operations(scenario);
    let schedule = scenario.network.schedule.as_ref().filter(|fates| is_small && fates.len() <= 5);
    let Some(schedule) = schedule else { return Vec::new() };

    // Build every schedule in which each message keeps its number, or has one that is lower by one or two.
    let mut schedules = vec![Vec::new()];
    for sent in schedule {
        let numbers = (sent.after.saturating_sub(2)..=sent.after).rev();
        let longer = |after| {
            schedules.iter().map(move |before| [&before[..], &[Sent { after, ..*sent }]].concat())
        };
        schedules = numbers.flat_map(longer).collect();
    }

    // Combine each with the removal of each operation.
    let mut all = Vec::new();
    for schedule in schedules {
        for index in 0..scenario.operations.len() {
            let mut smaller = scenario.clone();
            smaller.operations.remove(index);
            smaller.network.schedule = Some(schedule.clone());
            all.push(smaller);
        }
    }
    all
}

/// Returns simplifications of a scenario, the most aggressive first.
pub(super) fn simpler<S: Shrinkable>(
    scenario: &PlanOf<S>,
    simpler_clusters: fn(&S::Setup, u32) -> Vec<S::Setup>,
) -> Vec<PlanOf<S>> {
    // Each variant makes one change. One that changes nothing would always succeed, and is left out.
    let mut all = Vec::new();
    let mut add_variant = |change: &dyn Fn(&mut PlanOf<S>)| {
        let mut simpler = scenario.clone();
        change(&mut simpler);
        if simpler != *scenario {
            all.push(simpler);
        }
    };

    // The cluster must keep every node that the scenario refers to.
    let operations = scenario.operations.iter().map(|operation| operation.node);
    let faults = scenario.faults.iter().flat_map(|fault| fault.kind.nodes());
    let planned = scenario.planned_faults().iter().flat_map(|fault| fault.kind.nodes());
    let cut_off = scenario.cut_off.iter().copied();
    let named = operations.chain(faults).chain(planned).chain(cut_off).max().unwrap_or(1);
    for cluster in simpler_clusters(&scenario.cluster, named) {
        add_variant(&|plan| plan.cluster = cluster.clone());
    }

    // Turn off entire features.
    add_variant(&|plan| plan.stale = None);
    add_variant(&|plan| plan.cut_off.clear());
    add_variant(&|plan| plan.extension.cut_off_is_down &= !plan.cut_off.is_empty());
    add_variant(&|plan| plan.extension.pipeline_after_us = None);
    add_variant(&|plan| plan.network.links.clear());

    // Shorten the delays of all operations at once.
    add_variant(&|plan| {
        for operation in &mut plan.operations {
            operation.after_us = 0;
        }
    });
    add_variant(&|plan| {
        for operation in &mut plan.operations {
            operation.after_us /= 2;
        }
    });

    // Make each fault earlier and shorter, and replace two planned faults with one.
    for index in 0..scenario.faults.len() {
        add_variant(&|plan| plan.faults[index].at_ms = 0);
        add_variant(&|plan| plan.faults[index].at_ms /= 2);
        add_variant(&|plan| plan.faults[index].for_ms /= 2);
    }
    for index in 0..scenario.planned_faults().len() {
        add_variant(&|plan| merge_with_next(&mut plan.extension.faults, index));
    }
    for index in 0..scenario.planned_faults().len() {
        let at_us = halved(scenario.extension.faults[index].at_us);
        add_variant(&|plan| plan.extension.faults[index].begin_at(at_us));
        add_variant(&|plan| {
            plan.extension.faults[index].for_us = halved(plan.extension.faults[index].for_us)
        });
    }

    for index in 0..scenario.changes.len() {
        add_variant(&|plan| plan.changes[index].at_ms /= 2);
    }

    // Simplify individual operations only when few remain.
    if has_few_operations(scenario) {
        for operations in S::simpler_operations(&scenario.operations) {
            add_variant(&|plan| plan.operations.clone_from(&operations));
        }
        for index in 0..scenario.operations.len() {
            add_variant(&|plan| plan.operations[index].node = 1);
            add_variant(&|plan| plan.operations[index].after_us = 0);
            add_variant(&|plan| plan.operations[index].after_us /= 2);
        }
    }

    all
}

/// Extends a fault over the next one of its kind, which it replaces. Aiming often hits one node several times in a row.
fn merge_with_next(faults: &mut Vec<PlannedFault>, index: usize) {
    let first = faults[index].clone();
    let is_repeat = |other: &PlannedFault| other.kind == first.kind && other.at_us >= first.at_us;
    let Some(offset) = faults[index + 1..].iter().position(is_repeat) else { return };

    let next = faults.remove(index + 1 + offset);
    faults[index].for_us = first.for_us.max(next.at_us - first.at_us + next.for_us);
}

/// Halves a time in microseconds, and rounds it down to a millisecond.
fn halved(us: u64) -> u64 {
    us / 2_000 * 1_000
}
