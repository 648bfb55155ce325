//! P16 no-delayed-writes, as clients see it: a write that is acknowledged some seconds after another has begun wins
//! over it, even if that one has timed out and reaches the replicas much later.
//!
//! That holds after a correction of the clocks too, once the members have exchanged their hybrid times, and also if
//! they are then down for some time.

use std::collections::BTreeMap;

use kv::core::{clock::HybridClock, record::Record};
use sim_engine::{
    Outcome, Violation,
    low_level::fault::{Fault, FaultKind},
};

use super::{Property, catalog::Guarantee, no_delayed_writes::max_version_delay};
use crate::{
    exemptions::Exemption,
    scenario::{
        Action, Plan,
        clock_error::{RETURN_MS, common_clock_error, exchange_ms},
        edge_cases::MessageKind::{HybridTime, Probe, ProbeReply},
    },
    system::{Answer, Done},
    text::as_text::AsText as _,
};

/// The writes to which the property applies.
struct Scope {
    /// The earlier write must begin at this time or later.
    from_us: u64,
    /// How far the later write's coordinator may lag, beyond the errors of correct clocks.
    lag_us: u64,
}

/// Checks a run's history. Returns whether it has a write that settles a timeout after a correction of the clocks.
pub(crate) fn check(plan: &Plan, history: &[Done]) -> Result<bool, Violation> {
    let Some(scope) = scope(plan) else {
        Exemption::UnsharedTime.take();
        return Ok(false);
    };

    let mut by_key: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (index, op) in history.iter().enumerate().filter(|(_, op)| !op.action.is_conditional()) {
        by_key.entry(op.action.key()).or_default().push(index);
    }

    let mut has_settled = false;
    for indices in by_key.values() {
        for &earlier in indices.iter().filter(|index| scope.has_timed_out(&history[**index])) {
            has_settled |= check_settled(plan, &scope, history, indices, earlier)?;
        }
    }
    Ok(has_settled && scope.from_us > 0)
}

/// Checks that no quorum read returns a write that timed out, once a later write has been acknowledged. Returns whether
/// there is such a later write.
fn check_settled(
    plan: &Plan,
    scope: &Scope,
    history: &[Done],
    indices: &[usize],
    earlier: usize,
) -> Result<bool, Violation> {
    let Action::Put(key, value, level) = &history[earlier].action else { return Ok(false) };

    // Each coordinator's clock may be off by the drift bound. Hybrid time runs an eighth slower than real time, and
    // does not advance while the wall clock makes up the last part of a lead.
    let config = &plan.cluster.config;
    let error_us = 2 * config.max_clock_drift.0 + 2 * HybridClock::FLOOR_STEP.0 + scope.lag_us;
    let stall_us = if scope.from_us > 0 { config.max_clock_drift.0 * 5 / 4 } else { 0 };
    let wait_us = max_version_delay(*level, config).0 + (error_us + stall_us) * 8 / 7;

    let settles = |op: &Done| {
        op.action.is_write()
            && op.action.level().is_majority()
            && matches!(op.outcome, Outcome::Ok(_))
            && op.invoked_us >= history[earlier].invoked_us + wait_us
    };
    let later = indices.iter().copied().filter(|index| settles(&history[*index]));
    let Some(later) = later.min_by_key(|index| history[*index].returned_us) else {
        return Ok(false);
    };

    for &read in indices {
        let op = &history[read];
        let Outcome::Ok(Answer::Found(Some(Record { value: Some(found), .. }))) = &op.outcome
        else {
            continue;
        };
        if !op.action.level().is_majority() || Some(op.invoked_us) <= history[later].returned_us {
            continue;
        }

        Guarantee::NoDelayedWrites.count_checks(1);
        if found.as_str() == value {
            let gap_ms = (history[later].invoked_us - history[earlier].invoked_us) / 1_000;
            let message = format!(
                "delayed write: op {earlier} timed out, and replaced op {later}, which began {gap_ms} ms after it"
            );
            let shown = [earlier, later, read];
            return Err(Violation::new(Property::P16, message).shown_by(key, &shown));
        }
    }
    Ok(true)
}

impl Scope {
    fn has_timed_out(&self, op: &Done) -> bool {
        op.invoked_us >= self.from_us && matches!(op.outcome, Outcome::Unknown(_))
    }
}

/// Returns the writes to which the property applies, unless some coordinator may not have the others' time.
fn scope(plan: &Plan) -> Option<Scope> {
    let config = &plan.cluster.config;
    if config.max_clock_drift.0 == 0 {
        return None;
    }
    if !plan.faults.iter().any(|fault| matches!(fault.kind, FaultKind::ClockJump(..))) {
        return Some(Scope { from_us: 0, lag_us: 0 });
    }

    // The hybrid time travels with the clock probes, so none of these may be lost.
    let error = common_clock_error(plan)?;
    let lost_kind = plan.cluster.tuning.lost_messages.map(|lost| lost.kind);
    let is_lossless = plan.network.usual.loss == 0
        && plan.network.links.is_empty()
        && !matches!(lost_kind, Some(HybridTime | Probe | ProbeReply))
        && plan.cut_off.is_empty()
        && !plan.is_extended();

    let calm_from_ms = error.at_ms + error.for_ms + RETURN_MS;
    let calm_until_ms = calm_from_ms + exchange_ms(config.probe_every.0);
    let later: Vec<&Fault> =
        plan.faults.iter().filter(|fault| fault.at_ms + fault.for_ms > calm_from_ms).collect();

    let mut lag_us = 0;
    for fault in later {
        match &fault.kind {
            _ if fault.at_ms < calm_until_ms => return None,
            // The journaled lead is exact to within one step, and a start adds another to the high-water mark.
            FaultKind::Crash(_) => lag_us += 2 * HybridClock::FLOOR_STEP.0,
            FaultKind::Partition(_) => {}
            _ => return None,
        }
    }
    is_lossless.then_some(Scope { from_us: calm_until_ms * 1_000, lag_us })
}
