//! P20 slow-minority: five seconds after one member has become slow, the 99th percentile of the increments through the others
//! is within three times its earlier value.
//!
//! It applies to a plan in which nothing else goes wrong.

use sim_engine::{
    Outcome, Violation,
    low_level::{fault::FaultKind, plan::PlannedFault},
};

use super::catalog::Guarantee;
use crate::{
    scenario::{Action, Plan, Scenario, conditional::ConditionalOp, healthy::is_quiet},
    system::Done,
};

/// The time that the other members get to detect the slow one.
const DETECTION_US: u64 = 5_000_000;
const MAX_SLOWDOWN: u64 = 3;
/// With fewer increments, a percentile says nothing.
const MIN_SAMPLES: usize = 50;
/// The latency of an operation that did not succeed.
const FAILED: u64 = u64::MAX;

/// Checks a run's history, if the property applies to its plan.
pub(crate) fn check(plan: &Plan, history: &[Done]) -> Result<(), Violation> {
    let Some((fault, slow)) = slow_member(plan) else { return Ok(()) };
    let end_us = (fault.at_us + fault.for_us).min(plan.heal_at_ms * 1_000);

    let increments = history.iter().filter(|op| {
        op.node != slow && matches!(op.action, Action::Conditional(_, ConditionalOp::Increment))
    });
    let before = increments.clone().filter(|op| op.returned_us.is_some_and(|at| at < fault.at_us));
    let after =
        increments.filter(|op| (fault.at_us + DETECTION_US..end_us).contains(&op.invoked_us));
    let Some((healthy, _)) = percentile(before) else { return Ok(()) };
    let Some((degraded, count)) = percentile(after) else { return Ok(()) };

    Guarantee::SlowMinority.count_checks(count);
    if degraded <= healthy.saturating_mul(MAX_SLOWDOWN) {
        return Ok(());
    }

    let took = match degraded {
        FAILED => "is a failure".into(),
        us => format!("is {} ms", us / 1_000),
    };
    let what = format!(
        "while n{slow} is slow, the 99th percentile of the increments through the others {took}; before, it was {} ms",
        healthy / 1_000
    );
    Err(Violation::new("P20", what))
}

/// Returns the 99th percentile of the latencies in microseconds, and their number, unless there are too few.
fn percentile<'a>(operations: impl Iterator<Item = &'a Done>) -> Option<(u64, usize)> {
    let latency = |op: &Done| match (&op.outcome, op.returned_us) {
        (Outcome::Ok(_), Some(returned_us)) => returned_us - op.invoked_us,
        _ => FAILED,
    };
    let mut latencies = Vec::from_iter(operations.map(latency));
    latencies.sort_unstable();

    let count = latencies.len();
    if count < MIN_SAMPLES {
        return None;
    }
    let rank = (count * 99).div_ceil(100);
    Some((latencies[rank - 1], count))
}

/// Returns a plan's only fault and the member that it slows, if every slot has a majority without that member.
fn slow_member(plan: &Plan) -> Option<(PlannedFault, u32)> {
    let cluster = &plan.cluster;
    if cluster.tuning.lost_messages.is_some() {
        return None;
    }

    let fault = only_fault(plan)?;
    let slow = slowed_by(&fault.kind, cluster.nodes)?;

    let is_quiet = is_quiet(plan) && cluster.tuning == Default::default();
    let has_majority = cluster.nodes >= 3 && cluster.replication >= 3;
    (is_quiet && has_majority).then_some((fault, slow))
}

/// Returns a plan's fault, if it has exactly one and adds nothing else to its scenario.
fn only_fault(plan: &Plan) -> Option<PlannedFault> {
    let scenario: &Scenario = plan;
    // The fault is either in the scenario's own list, or among those that the plan adds.
    match (&scenario.faults[..], plan.planned_faults()) {
        ([only], []) if !plan.is_extended() => {
            Some(PlannedFault::new(only.at_ms * 1_000, only.for_ms * 1_000, only.kind.clone()))
        }
        ([], [only]) => {
            let with_only_that_fault = Plan::from(scenario.clone()).with_fault(only.clone());
            if *plan == with_only_that_fault { Some(only.clone()) } else { None }
        }
        _ => None,
    }
}

/// Returns the one member that a fault slows.
fn slowed_by(kind: &FaultKind, nodes: u32) -> Option<u32> {
    let is_everyone_but =
        |node: &u32, rest: &[u32]| rest.len() == nodes as usize - 1 && !rest.contains(node);
    match kind {
        FaultKind::Slow(node, _)
        | FaultKind::SlowDisk(node, _)
        | FaultKind::Pause(node)
        | FaultKind::StalledFsync(node) => Some(*node),
        // A clog slows one member if it covers all links from that member, or all links to it.
        FaultKind::Clog(from, to) => match (&from[..], &to[..]) {
            ([sender], receivers) if is_everyone_but(sender, receivers) => Some(*sender),
            (senders, [receiver]) if is_everyone_but(receiver, senders) => Some(*receiver),
            _ => None,
        },
        _ => None,
    }
}
