//! The search for a shorter delay that fails a test.
//!
//! Bisection finds the least length of the stalls that one plan has. A delay at another place may need less. So the test gets further
//! late threads and pauses, which all end before that margin.

use std::time::Duration;

use sim_linux::supervision::stall::{Aim, DelayKind};

use super::lab::Case;
use crate::{
    plan::{Plan, derive},
    pool,
    run::watcher::Abandoned,
};

/// The wake-ups of a test that get a late thread in turn. That is all of them in a small test, whose margin is then no matter of luck.
const MAX_WAKE_UPS: u64 = 24;
/// A simple wait fails in about one of ten runs with a delay, and then escapes all of these once in twelve times.
const DRAWS: u64 = 24;
/// A margin that the user would excuse gets these too, below the tolerance. Such a wait escapes them once in 25,000 times.
const DRAWS_FOR_TOLERANCE: u64 = 96;

/// Returns a plan whose delay is shorter than a margin, and which has the failure. `plan` is the one with that margin.
pub(super) fn find_shorter_delay(
    case: Case<'_>,
    plan: &Plan,
    margin_us: u64,
) -> Result<Option<Plan>, Abandoned> {
    let margin = Duration::from_micros(margin_us);
    let draw = |number: u64, limit: Duration| {
        let sibling = plan.sibling(derive(margin_us + number, case.test.text()));

        // A hold ends 5% before its limit, and the pauses of a slow machine take half of theirs.
        match number % 4 {
            1 => case.survey.delayed(&sibling, DelayKind::Slow, limit * 19 / 10, false),
            kind => case.survey.delayed(&sibling, DelayKind::Late, limit, kind == 3),
        }
    };

    // These runs have the same seeds, so they have the same wake-ups until their holds.
    let late = case.survey.delayed(plan, DelayKind::Late, margin, false);
    let positions = 0..late.wake_ups().min(MAX_WAKE_UPS);
    let mut plans =
        Vec::from_iter(positions.map(|position| late.clone().aimed_at(Aim::WakeUp(position))));

    plans.extend((0..DRAWS).map(|number| draw(number, margin)));
    if let Some(tolerance) = case.tolerance.filter(|tolerance| margin >= *tolerance) {
        plans.extend((DRAWS..DRAWS + DRAWS_FOR_TOLERANCE).map(|number| draw(number, tolerance)));
    }

    for batch in plans.chunks(case.jobs.max(1)) {
        let has_failure =
            |plan: &Plan| case.run(plan).map(|record| case.failed_in(&record).is_some());
        for (plan, has_failure) in batch.iter().zip(pool::map(batch, case.jobs, has_failure)) {
            if has_failure? {
                return Ok(Some(plan.clone()));
            }
        }
    }
    Ok(None)
}
