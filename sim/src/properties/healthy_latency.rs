//! In a healthy cluster every request succeeds, and none waits for a timer.
//!
//! Hedges and resends hide a response that a node mislays: the request only takes longer. This check applies to a plan without
//! faults whose timers are far longer than any chain of round trips, so that such a wait stands out.

use harness::{history::Outcome, violation::Violation, world::INVARIANT};
use kv::{core::time::Micros, node::config::NodeConfig};

use super::slow_minority::is_quiet;
use crate::{
    scenario::{Plan, TunedScenario, Tuning},
    system::Done,
};

/// The `hedge_after` and the `request_timeout` of such a plan. No hedge is sent sooner than a tenth of it.
pub(crate) const TIMER: Micros = Micros::from_millis(5_000);
/// The maximum sum of a link's latency, an fsync and the scheduler's delays.
pub(crate) const MAX_HOP_US: u64 = 10_000;
/// Well above the eight hops of a write that reads first and is reissued, and below the first hedge.
const MAX_LATENCY_US: u64 = 32 * MAX_HOP_US;

/// Returns whether the check applies to a scenario.
pub(crate) fn applies_to(scenario: &TunedScenario) -> bool {
    let TunedScenario { cluster, network, .. } = scenario;
    let scheduling = cluster.tuning.scheduling;
    let hop_us = network.usual.latency_us.1
        + cluster.sync_us.1
        + scheduling.batch_us
        + scheduling.preempt_us;
    let has_faults = !scenario.faults.is_empty()
        || !scenario.script.is_empty()
        || !scenario.cut_off.is_empty()
        || scenario.stale.is_some();
    let is_tuned =
        cluster.tuning != Tuning { scheduling, nonces: cluster.tuning.nonces, ..Tuning::default() };

    is_quiet(scenario)
        && !has_faults
        && !is_tuned
        && hop_us <= MAX_HOP_US
        && cluster.config == config(cluster.config.seed, cluster.config.shards)
}

/// Returns the configuration of the nodes of such a plan.
pub(crate) fn config(seed: u64, shards: u16) -> NodeConfig {
    NodeConfig {
        seed,
        shards,
        hedge_after: TIMER,
        request_timeout: TIMER,
        pause_after: TIMER,
        ..NodeConfig::default()
    }
}

/// Checks a run's history. Returns whether the check applies to its plan.
pub(crate) fn check(plan: &Plan, history: &[Done]) -> Result<bool, Violation> {
    if plan.is_extended() || !applies_to(plan) {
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
