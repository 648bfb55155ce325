//! The first cuts of a slow run. They guess from the failing run itself, so that one candidate can remove most of the plan.

use std::collections::BTreeSet;

use super::{
    candidates::Shrinkable,
    rounds::effect_type,
    shrinker::{ShrinkResult, Shrinker},
};
use crate::{
    events::annotation::Annotation,
    input::{
        fault::FaultKind,
        fault_table::FaultName,
        plan::{CodeSite, PlannedFault, SiteEffect},
        scenario::Action as _,
    },
    interface::system::{PlanOf, RecordedOperationOf},
    record::history::{AUDITOR, Outcome},
    run::{Verdict, property::HasProperties},
    util::sort,
};

/// The least time for which a fault waits before it is due to reach its site, in microseconds. A cut changes the latencies that a
/// run draws, and a few of those add up to less.
const LEAD_US: u64 = 50_000;
/// The time for which it waits beyond that. A cut may also shift the timers of a program, and the usual heartbeat is shorter.
const GRACE_US: u64 = 250_000;
/// The time around a fault in which an operation without a result counts as its victim. It is the default timeout of a client.
const VICTIM_US: u64 = 1_000_000;

fn marked_operations<S: HasProperties>(
    verdict: &Verdict<S>,
) -> impl Iterator<Item = &RecordedOperationOf<S>> + Clone {
    let indices = verdict.violation.iter().flat_map(|violation| &violation.operations);
    indices.filter_map(|index| verdict.history.get(*index))
}

/// Returns the time by which the operations that show a run's violation have ended, or else the run has.
pub(super) fn evident_at_us<S: HasProperties>(verdict: &Verdict<S>) -> u64 {
    let operations = marked_operations(verdict);
    if operations.clone().all(|operation| operation.returned_us.is_none()) {
        return verdict.simulated_us;
    }

    let ends = operations.map(|operation| operation.returned_us.unwrap_or(operation.invoked_us));
    ends.max().unwrap_or(verdict.simulated_us)
}

/// Returns the faults that have happened before a run's violation, in that order. The verdict must have its text.
///
/// A fault at a site may wait until the run heals. It would then survive the removal of its round, and strike the next instead. So
/// each now waits only around the time at which it has struck.
pub(super) fn anchored_faults<S: HasProperties>(
    faults: &[PlannedFault],
    verdict: &Verdict<S>,
) -> Vec<PlannedFault> {
    let evident_us = evident_at_us(verdict);
    let mut hits = Vec::new();
    for (at_us, event) in verdict.told.iter().filter(|(at_us, _)| *at_us <= evident_us) {
        if let Some(Annotation::SiteReached(fault)) = Annotation::of(event) {
            hits.push((*at_us, fault));
        }
    }

    let mut anchored = Vec::new();
    for fault in faults {
        let FaultKind::AtSite(waiting) = &fault.kind else {
            anchored.push((fault.at_us, fault.clone()));
            continue;
        };

        let end_us = fault.at_us + fault.for_us;
        let mut own = hits.extract_if(.., |(at_us, hit)| {
            hit == waiting && (fault.at_us..=end_us).contains(at_us)
        });
        let Some((hit_us, _)) = own.next() else { continue };

        // The start of its wait is part of the choice of an instruction.
        let at_us = match waiting.site {
            CodeSite::Instruction(_) => fault.at_us,
            _ => occasion_us(hit_us, verdict).max(fault.at_us),
        };
        let for_us = end_us.min(hit_us + GRACE_US) - at_us;
        anchored.push((hit_us, PlannedFault::new(at_us, for_us, fault.kind.clone())));
    }

    sort::by_key(&mut anchored, |(at_us, _)| *at_us);
    anchored.into_iter().map(|(_, fault)| fault).collect()
}

/// Returns the time from which a run may reach a site that this one has reached at `hit_us`. Without the faults that have delayed
/// it, an operation gets there sooner.
fn occasion_us<S: HasProperties>(hit_us: u64, verdict: &Verdict<S>) -> u64 {
    let latest = verdict.history.iter().rfind(|operation| operation.invoked_us <= hit_us);
    let in_flight =
        latest.filter(|operation| operation.returned_us.is_none_or(|end_us| end_us >= hit_us));
    in_flight.map_or(hit_us, |operation| operation.invoked_us).min(hit_us.saturating_sub(LEAD_US))
}

impl<S: HasProperties + Shrinkable, R, P> Shrinker<'_, S, R, P>
where
    PlanOf<S>: Sync + Send,
    R: Fn(&PlanOf<S>, bool) -> Verdict<S> + Sync,
    P: Fn(&ShrinkResult<PlanOf<S>>) + Sync,
{
    /// Keeps only the operations that the first run points to. Each has its index in that run's history as its client.
    pub(super) fn keep_suspect_operations(&mut self, first: &Verdict<S>) {
        let Some(violation) = &first.violation else { return };
        let plan = &self.best.scenario;
        let last = violation.operations.iter().max().copied().unwrap_or(usize::MAX);
        let only = |indices: &BTreeSet<usize>| {
            let mut candidate = plan.clone();
            candidate.operations.retain(|operation| indices.contains(&(operation.client as usize)));
            candidate
        };

        // The first choice has the operations that show the violation. The second adds those that a fault has interrupted, and
        // that may have left half of their work behind.
        let marked = sort::set(violation.operations.iter().copied());
        let mut interrupted = marked.clone();
        let mut of_key = marked.clone();
        for (index, operation) in first.history.iter().enumerate().take(last) {
            let is_near = |fault| distance_us(fault, operation.invoked_us) <= VICTIM_US;
            if matches!(operation.outcome, Outcome::Unknown(_))
                && plan.extension.faults.iter().any(is_near)
            {
                interrupted.insert(index);
            }
            if violation.key.as_ref().is_none_or(|key| operation.action.key() == key) {
                of_key.insert(index);
            }
        }

        let mut candidates = vec![only(&marked), only(&interrupted), only(&of_key)];
        candidates.retain(|candidate| candidate != plan);
        candidates.dedup();
        self.try_candidates(candidates);
    }

    /// Removes all faults that only delay a thread, if there are others. They are the commonest, and the least harmful.
    pub(super) fn cut_delays(&mut self) {
        let mut candidate = self.best.scenario.clone();
        candidate.extension.faults.retain(|fault| effect_type(fault) != FaultName::ThreadStall);
        if !candidate.extension.faults.is_empty() && candidate != self.best.scenario {
            self.try_candidates(vec![candidate]);
        }
    }

    /// Replaces all power failures by kills. The writes that a power failure keeps are drawn again once an earlier fault is gone, so
    /// that fault would seem necessary. A kill keeps them all.
    pub(super) fn prefer_kills(&mut self) {
        // A plan without any kill may be that of a test which has turned them off.
        let is_kill = |fault: &PlannedFault| effect_type(fault) == FaultName::ProcessCrash;
        let mut candidate = self.best.scenario.clone();
        if !candidate.extension.faults.iter().any(is_kill) {
            return;
        }

        for fault in &mut candidate.extension.faults {
            match &mut fault.kind {
                FaultKind::AtSite(fault) if fault.effect.is_crash() => {
                    fault.effect = SiteEffect::Kill
                }
                FaultKind::FileCrashPoint { is_kill, .. } => *is_kill = true,
                FaultKind::Crash(nodes) => {
                    fault.kind = FaultKind::Kill(nodes.clone());
                }
                _ => {}
            }
        }
        if candidate != self.best.scenario {
            self.try_candidates(vec![candidate]);
        }
    }

    /// Keeps only the faults that are nearest to the violation of the first run: none, one, two, four and so on.
    pub(super) fn keep_nearest_faults(&mut self, first: &Verdict<S>) {
        // A final read only reveals what has happened before.
        let marked = marked_operations(first).filter(|operation| operation.client != AUDITOR);
        let mut focus = Vec::from_iter(marked.map(|operation| operation.invoked_us));
        if focus.is_empty() {
            focus.push(first.simulated_us);
        }

        let plan = &self.best.scenario;
        let faults = &plan.extension.faults;
        let mut ranking = Vec::from_iter(0..faults.len());
        sort::by_key(&mut ranking, |index| {
            focus.iter().map(|at_us| distance_us(&faults[*index], *at_us)).min()
        });

        let with_nearest = |count: usize| {
            let kept = sort::set(&ranking[..count]);
            let mut candidate = plan.clone();
            candidate.extension.faults = kept.iter().map(|index| faults[**index].clone()).collect();
            candidate
        };
        let counts = [0].into_iter().chain((0..usize::BITS).map(|doublings| 1 << doublings));
        let candidates =
            counts.take_while(|count| *count < faults.len()).map(with_nearest).collect();
        self.try_candidates(candidates);
    }
}

fn distance_us(fault: &PlannedFault, at_us: u64) -> u64 {
    at_us.abs_diff(at_us.clamp(fault.at_us, fault.at_us + fault.for_us))
}
