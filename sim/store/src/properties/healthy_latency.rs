//! In a healthy cluster every request succeeds, and none waits for a timer.
//!
//! Hedges and resends hide a response that a node mislays: the request only takes longer. This check applies to a plan without
//! faults whose timers are far longer than any chain of round trips, so that such a wait stands out.

use sim_engine::{Outcome, Violation, low_level::world::INVARIANT};

use crate::{
    scenario::{
        Plan,
        healthy::{MAX_HOP_US, is_healthy},
    },
    system::Done,
};

/// Well above the eight hops of a write that reads first and is reissued, and below the first hedge.
const MAX_LATENCY_US: u64 = 32 * MAX_HOP_US;

/// Checks a run's history. Returns whether the check applies to its plan.
pub(crate) fn check(plan: &Plan, history: &[Done]) -> Result<bool, Violation> {
    if plan.is_extended() || !is_healthy(plan) {
        return Ok(false);
    }

    for (index, op) in history.iter().enumerate() {
        let problem = match (&op.outcome, op.returned_us) {
            (Outcome::Ok(_), Some(at_us)) if at_us - op.invoked_us <= MAX_LATENCY_US => continue,
            (Outcome::Ok(_), Some(at_us)) => format!("took {} ms", (at_us - op.invoked_us) / 1_000),
            _ => "failed".into(),
        };
        let message = format!("needless wait: op {index} {problem} in a healthy cluster");
        return Err(Violation::new(INVARIANT, message).shown_by(op.action.key(), &[index]));
    }
    Ok(true)
}
