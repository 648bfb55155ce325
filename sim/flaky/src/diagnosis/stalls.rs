//! The experiments on the stalls of a failure.
//!
//! In a race, another thread only has to get ahead, and computing takes almost no simulated time. In a wait, a timer has to fire. So the
//! least length with which the stalls still fail the test separates the two, and is the margin of a wait.

use std::time::{Duration, Instant};

use harness::low_level::text::count;
use sim_linux::supervision::stall::{Occurrence, Stall};

use super::lab::{Condition, Lab};
use crate::{
    exec::shrink::{Candidate, Shrinker, Shrunk},
    plan::{Plan, Stalls},
    report::Cause,
};

/// The longest stall of a race, beyond its runtime's time slice. It is a thousand system calls, and the shortest sleep of a usual test.
const MAX_RACE_STALL: Duration = Duration::from_millis(1);
/// A bisection ends once its bounds differ by this fraction, which fixes two digits.
const PRECISION_DIVISOR: u64 = 100;
/// The number of stalls that are tried in place of all others.
const MAX_MERGES: usize = 4;

fn plan_of(plan: &Plan, candidate: &Candidate) -> Plan {
    plan.with_seeds(candidate.seed as u32, plan.entropy)
        .with_stalls(Stalls::Listed(candidate.stalls.clone()))
}

fn capped(stalls: &[Stall], cap_us: u64) -> Vec<Stall> {
    stalls
        .iter()
        .map(|stall| Stall { length_us: stall.length_us.min(cap_us), ..stall.clone() })
        .collect()
}

/// The failure must need its stalls.
pub(super) fn find_condition(lab: &mut Lab<'_>) -> Condition {
    let is_delayed = !matches!(lab.plan.stalls, Stalls::Drawn);
    if !lab.adopt(lab.plan.with_stalls(Stalls::Listed(lab.record.facts.stalls.clone()))) {
        return if is_delayed {
            Condition::new(Cause::Wait, "fails if a thread is late")
        } else {
            Condition::new(Cause::Race, "fails if threads stall")
        };
    }
    let race_us =
        (MAX_RACE_STALL + lab.case.watcher.subject.abilities.time_slice).as_micros() as u64;
    let mut stalls = shrink(lab, |shrinker| shrinker.shrink());
    if let [stall @ Stall { pass: Occurrence::Every, .. }] = &stalls[..] {
        // All its passes together must be as short as the stall of a race.
        let cap_us = (race_us / lab.record.facts.stalls.len().max(1) as u64).max(1);
        let short = Stalls::Listed(capped(std::slice::from_ref(stall), cap_us));
        if lab.adopt(lab.plan.with_stalls(short)) {
            return Condition::new(Cause::Race, "needs a stall at every pass of one place");
        }
        stalls = shrink(lab, |shrinker| shrinker.shrink_single_passes());
    }

    let with_cap = |lab: &mut Lab<'_>, cap_us| {
        lab.adopt(lab.plan.with_stalls(Stalls::Listed(capped(&stalls, cap_us))))
    };
    if with_cap(lab, race_us) {
        let needs =
            if stalls.is_empty() { "no stall".into() } else { count(stalls.len(), "stall") };
        return Condition::new(Cause::Race, format!("needs {needs}"));
    }
    if lab.is_cut_short() {
        return Condition::new(
            Cause::Unknown,
            format!("needs {}, or fewer with more time", count(stalls.len(), "stall")),
        );
    }

    let mut margin_us = find_least_cap(lab, &stalls, race_us);
    if let Some(single) = merge(lab, &capped(&stalls, margin_us), margin_us) {
        margin_us = find_least_cap(lab, &[single], race_us);
    }
    Condition { margin_us: Some(margin_us), ..Condition::new(Cause::Wait, "") }
}

/// Adopts the shortest length to which some stalls can be cut, and returns that. They must pass if cut to `passing_us`.
///
/// That length is the margin, and not their sum: some may only lead up to the one that outlasts a timer.
fn find_least_cap(lab: &mut Lab<'_>, stalls: &[Stall], mut passing_us: u64) -> u64 {
    // Margins range over three orders of magnitude, so the bisection takes the geometric mean.
    let mut failing_us = stalls.iter().map(|stall| stall.length_us).max().unwrap_or(passing_us);
    while failing_us.saturating_sub(passing_us) > failing_us / PRECISION_DIVISOR
        && !lab.is_cut_short()
    {
        let cap_us = (passing_us * failing_us).isqrt();
        if lab.adopt(lab.plan.with_stalls(Stalls::Listed(capped(stalls, cap_us)))) {
            failing_us = cap_us;
        } else {
            passing_us = cap_us;
        }
    }
    failing_us
}

/// Adopts one stall in place of several long ones whose lengths add up, as the pauses of a slow machine do. Returns that.
fn merge(lab: &mut Lab<'_>, stalls: &[Stall], cap_us: u64) -> Option<Stall> {
    let long: Vec<_> = stalls.iter().filter(|stall| stall.length_us == cap_us).collect();
    if long.len() < 2 {
        return None;
    }

    let length_us = stalls.iter().map(|stall| stall.length_us).sum();
    let mut singles =
        long.into_iter().take(MAX_MERGES).map(|stall| Stall { length_us, ..stall.clone() });
    singles.find(|single| lab.adopt(lab.plan.with_stalls(Stalls::Listed(vec![single.clone()]))))
}

/// Adopts the fewest stalls that have the failure, and returns them.
fn shrink(lab: &mut Lab<'_>, method: fn(Shrinker<'_>) -> Shrunk) -> Vec<Stall> {
    let trial =
        |candidate: &Candidate| Some(lab.failing_run(&plan_of(&lab.plan, candidate))?.facts.stalls);
    let failed =
        Candidate { seed: lab.plan.threads.into(), stalls: lab.record.facts.stalls.clone() };

    // The bisection needs some of the time too.
    let now = Instant::now();
    let deadline = now + lab.case.deadline.saturating_duration_since(now) * 2 / 3;
    let shrunk = method(Shrinker::new(failed, &trial, lab.case.jobs, deadline, &mut |_| {}));

    lab.is_shrunk = shrunk.is_done;
    lab.adopt(plan_of(&lab.plan, &shrunk.candidate));
    match &lab.plan.stalls {
        Stalls::Listed(stalls) => stalls.clone(),
        _ => unreachable!("the plan has had a list since before its shrinking"),
    }
}
