//! The passes for long runs, which remove time. They need operations whose times count from the start of the run.

use std::{collections::BTreeSet, ops::Range};

use super::{
    candidates::Shrinkable,
    shrinker::{ShrinkResult, Shrinker},
};
use crate::{
    input::{
        fault::FaultKind,
        fault_table::FaultName,
        plan::{Plan, PlannedFault},
    },
    interface::system::PlanOf,
    run::{Verdict, property::HasProperties},
    util::sort,
};

/// The finest division of a run of which parts are removed. A part is then about a round.
const MAX_PARTS: u64 = 8;
const MIN_PART_US: u64 = 2_000_000;

/// The least pause that is worth a run to shorten, and the most between two outages that are merged, in microseconds.
const MIN_IDLE_US: u64 = 1_000_000;

/// Returns the type of a fault, or that of its effect if it waits for a site.
pub(super) fn effect_type(fault: &PlannedFault) -> FaultName {
    match &fault.kind {
        FaultKind::AtSite(fault) => fault.effect.into(),
        kind => kind.fault_name(),
    }
}

/// Returns the times at which a plan begins or ends something, in ascending order.
fn instants<C, A, W>(plan: &Plan<C, A, W>) -> Vec<u64> {
    let heal_us = plan.heal_at_ms * 1_000;
    let mut times = BTreeSet::from([heal_us]);
    times.extend(plan.operations.iter().map(|operation| operation.after_us));
    times.extend(plan.changes.iter().map(|change| change.at_ms * 1_000));
    times.extend(
        plan.planned_faults().iter().flat_map(|fault| [fault.at_us, fault.at_us + fault.for_us]),
    );
    times.range(..=heal_us).copied().collect()
}

/// Returns all but the start of each long pause, the latest first. Removing one then leaves the others in place.
fn long_pauses<C, A, W>(plan: &Plan<C, A, W>) -> Vec<Range<u64>> {
    let instants = instants(plan);
    let long = instants.windows(2).rev().filter(|pair| pair[1] - pair[0] >= MIN_IDLE_US);
    long.map(|pair| pair[0] + (pair[1] - pair[0]) / 8..pair[1]).collect()
}

/// Returns a plan without a period and all that lies within it. The rest moves up.
fn without_period<C: Clone, A: Clone, W: Clone>(
    plan: &Plan<C, A, W>,
    period: Range<u64>,
) -> Plan<C, A, W> {
    let moved = |at_us: u64| at_us - (at_us.clamp(period.start, period.end) - period.start);
    let heal_us = plan.heal_at_ms * 1_000;
    let mut plan = plan.clone();

    plan.operations.retain(|operation| !period.contains(&operation.after_us));
    for operation in &mut plan.operations {
        operation.after_us = moved(operation.after_us);
    }

    plan.changes.retain(|change| !period.contains(&(change.at_ms * 1_000)));
    for change in &mut plan.changes {
        change.at_ms = moved(change.at_ms * 1_000) / 1_000;
    }

    plan.extension.faults.retain(|fault| {
        !period.contains(&fault.at_us) || heal_us.min(fault.at_us + fault.for_us) > period.end
    });
    for fault in &mut plan.extension.faults {
        fault.for_us = moved(fault.at_us + fault.for_us) - moved(fault.at_us);
        fault.begin_at(moved(fault.at_us));
    }

    plan.heal_at_ms = moved(heal_us).div_ceil(1_000);
    plan
}

/// Returns a plan that heals just after a time, if that is earlier.
pub(super) fn without_tail<C: Clone, A: Clone, W: Clone>(
    plan: &Plan<C, A, W>,
    end_us: u64,
) -> Option<Plan<C, A, W>> {
    let tail = end_us + 1..plan.heal_at_ms * 1_000;
    (!tail.is_empty()).then(|| without_period(plan, tail))
}

impl<S: HasProperties + Shrinkable, R, P> Shrinker<'_, S, R, P>
where
    PlanOf<S>: Sync + Send,
    R: Fn(&PlanOf<S>, bool) -> Verdict<S> + Sync,
    P: Fn(&ShrinkResult<PlanOf<S>>) + Sync,
{
    /// Removes halves, quarters and eighths of the run, which makes every later candidate cheaper.
    pub(super) fn cut_rounds(&mut self) {
        let start = instants(&self.best.scenario)[0];
        let total = self.best.scenario.heal_at_ms * 1_000 - start;

        for size in (1..=MAX_PARTS.ilog2())
            .map(|halvings| total >> halvings)
            .filter(|size| *size >= MIN_PART_US)
        {
            let mut end = self.best.scenario.heal_at_ms * 1_000;
            while end >= start + size && !self.is_exhausted() {
                self.try_candidates(vec![without_period(&self.best.scenario, end - size..end)]);
                end -= size;
            }
        }
    }

    /// Removes all faults of one type at once. Rounds interleave the types, so no cut of neighbors does that.
    pub(super) fn cut_fault_types(&mut self) {
        let name_of = |fault: &PlannedFault| effect_type(fault).name();
        let mut names = Vec::from_iter(self.best.scenario.planned_faults().iter().map(name_of));
        sort::ascending(&mut names);

        for same in names.chunk_by(|one, other| one == other).filter(|same| same.len() > 1) {
            let mut candidate = self.best.scenario.clone();
            candidate.extension.faults.retain(|fault| name_of(fault) != same[0]);
            self.try_candidates(vec![candidate]);
        }
    }

    /// Removes most of each long pause.
    pub(super) fn cut_idle_time(&mut self) {
        for pause in long_pauses(&self.best.scenario) {
            self.try_candidates(vec![without_period(&self.best.scenario, pause)]);
        }
    }

    /// Like [`cut_idle_time`](Self::cut_idle_time), in one run.
    pub(super) fn cut_all_pauses(&mut self) {
        let mut candidate = self.best.scenario.clone();
        for pause in long_pauses(&self.best.scenario) {
            candidate = without_period(&candidate, pause);
        }
        if candidate != self.best.scenario {
            self.try_candidates(vec![candidate]);
        }
    }

    /// Replaces two faults of the same nodes, of which one follows the other, by either for the time of both.
    pub(super) fn merge_outages(&mut self) {
        let plan = &self.best.scenario;
        let faults = plan.planned_faults();
        let mut candidates = Vec::new();

        for (index, first) in faults.iter().enumerate() {
            let end_us = first.at_us + first.for_us;
            let follows = |it: &PlannedFault| {
                it.kind.nodes() == first.kind.nodes()
                    && it.at_us > first.at_us
                    && it.at_us.abs_diff(end_us) < MIN_IDLE_US
            };
            let Some(next) = faults.iter().position(follows) else { continue };

            for kind in [&first.kind, &faults[next].kind] {
                let for_us = faults[next].at_us + faults[next].for_us - first.at_us;
                let mut merged = plan.clone();
                merged.extension.faults[index] =
                    PlannedFault::new(first.at_us, for_us, kind.clone());
                merged.extension.faults.remove(next);
                candidates.push(merged);
            }
        }

        candidates.dedup();
        self.try_candidates(candidates);
    }
}
