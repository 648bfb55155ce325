//! The experiment on the tracer of source lines. A test can notice that, as by `sys.gettrace()`, and no real run has one.

use super::lab::Lab;
use crate::plan::{Plan, RandomStream, Stalls};

/// The orders of threads that are compared. A race that fails half of its runs in both ways is dismissed once in 4,096 times.
const ORDERS: usize = 6;

/// Returns whether the failure needs no stall, and occurs in every order of threads with tracing and in none without.
pub(super) fn is_cause(lab: &mut Lab<'_>) -> bool {
    let traced = lab.plan.with_stalls(Stalls::Listed(Vec::new()));
    if !traced.traces_lines || !lab.fails(&traced) {
        return false;
    }

    let draw = |_| traced.redrawn(RandomStream::Threads, lab.draw_seed(), lab.case.date);
    let plans: [Plan; ORDERS] = std::array::from_fn(draw);
    plans.iter().all(|plan| lab.fails(plan))
        && !plans.iter().any(|plan| lab.fails(&plan.with_stalls(Stalls::None)))
}
