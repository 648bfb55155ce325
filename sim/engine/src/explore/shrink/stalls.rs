//! The replacement of a program's drawn stalls by entries of the plan, which shrink one by one.

use super::{
    candidates::Shrinkable,
    shrinker::{ShrinkResult, Shrinker},
};
use crate::{
    events::annotation::Annotation,
    explore::sweep::caught,
    input::{fault::FaultKind, plan::PlannedFault},
    interface::system::PlanOf,
    run::{Verdict, property::HasProperties},
};

/// The runs that the cutting of stalls may take beyond the budget. Halving finds two among a thousand in about as many.
const EXTRA_RUNS: usize = 40;
/// How long an entry outlasts its stall, which comes at another time once others are gone.
const MARGIN_US: u64 = 500_000;

/// Returns an entry for each stall that a fault has drawn in a run, or else that fault itself.
fn entries<S: HasProperties>(fault: &PlannedFault, verdict: &Verdict<S>) -> Vec<PlannedFault> {
    let FaultKind::ThreadStalls(stalled) = fault.kind else { return vec![fault.clone()] };

    let mut entries = Vec::new();
    for (time_us, event) in &verdict.told {
        if let Some(Annotation::DrawnStall { node, line, uptime_us }) = Annotation::of(event)
            && node == stalled
            && (fault.at_us..=fault.at_us + fault.for_us).contains(time_us)
        {
            // Its passes count from the start of the fault, but only in the start of the program that has stalled.
            let at_us = fault.at_us.max(time_us.saturating_sub(uptime_us));
            let for_us = time_us + MARGIN_US - at_us;
            entries.push(PlannedFault::new(at_us, for_us, FaultKind::ListedStall(node, line)));
        }
    }
    entries
}

impl<S: HasProperties + Shrinkable, R, P> Shrinker<'_, S, R, P>
where
    PlanOf<S>: Sync + Send,
    R: Fn(&PlanOf<S>, bool) -> Verdict<S> + Sync,
    P: Fn(&ShrinkResult<PlanOf<S>>) + Sync,
{
    /// Lists the stalls of the best plan, and cuts them. That ties the plan to its seed and its requests, so it comes last.
    pub(super) fn cut_stalls(&mut self) {
        let mut listed = self.best.scenario.clone();
        let draws = |fault: &PlannedFault| matches!(fault.kind, FaultKind::ThreadStalls(_));
        if !listed.extension.faults.iter().any(draws) {
            return;
        }

        self.max_runs = self.max_runs.max(self.best.runs + EXTRA_RUNS);
        if self.is_exhausted() {
            return;
        }

        let verdict = caught(|| (self.run)(&listed, true));
        listed.extension.faults =
            listed.extension.faults.iter().flat_map(|fault| entries(fault, &verdict)).collect();
        if self.try_candidates(vec![listed]).is_some() {
            self.cut_faults(usize::MAX);
        }
    }
}
