//! P23 zone-survival: with three replicas in three or more zones, the loss of one zone costs no request its quorum, and none of
//! its members is evicted.
//!
//! It applies to a plan in which nothing else goes wrong.

use kv::core::quorum::Level;
use sim_engine::{
    Outcome, Violation,
    low_level::{
        fault::{Fault, FaultKind},
        tally::Topic,
    },
};

use super::catalog::Guarantee;
use crate::{
    coverage::Sometimes,
    scenario::{Plan, Tuning, healthy::is_quiet},
    system::Verdict,
};

/// The time that the cluster has to assign its zones before the outage.
const ASSIGNMENT_MS: u64 = 3_000;
/// The time that it has to detect the outage.
const DETECTION_MS: u64 = 5_000;

/// Checks a run, if the property applies to its plan.
pub(crate) fn check(plan: &Plan, verdict: &Verdict) -> Result<(), Violation> {
    let Some(Fault { at_ms, for_ms, kind }) = outage(plan) else { return Ok(()) };
    let zone = kind.nodes();
    let end_ms = (at_ms + for_ms).min(plan.heal_at_ms);
    let names = Vec::from_iter(zone.iter().map(|node| format!("n{node}"))).join(", ");

    // Once the outage is detected, the other zones must serve every level but ALL, which needs the lost
    // replica.
    let must_succeed = verdict.history.iter().filter(|op| {
        let is_detected = (at_ms + DETECTION_MS..end_ms).contains(&(op.invoked_us / 1_000));
        is_detected && !zone.contains(&op.node) && op.action.level() != Level::All
    });
    Guarantee::ZoneSurvival.count_checks(must_succeed.clone().count());

    if let Some(op) = must_succeed.clone().find(|op| !matches!(op.outcome, Outcome::Ok(_))) {
        let what = format!(
            "without the zone of {names}, {:?} fails at n{}: {:?}",
            op.action, op.node, op.outcome
        );
        return Err(Violation::new("P23", what));
    }

    if verdict.tally.count(Topic::Event, Sometimes::EvictedAlive.into()) > 0 {
        let what = format!("a member was evicted while the zone of {names} was down");
        return Err(Violation::new("P23", what));
    }
    Ok(())
}

/// Returns a plan's only fault, if it takes away one zone of at least three.
fn outage(plan: &Plan) -> Option<&Fault> {
    let cluster = &plan.cluster;
    // The plan must have one reconfiguration, which assigns the zones, and one crash or partition.
    let [fault] = &plan.faults[..] else { return None };
    let [rebalance] = &cluster.tuning.reconfigurations[..] else { return None };
    let (FaultKind::Crash(nodes) | FaultKind::Partition(nodes)) = &fault.kind else { return None };
    let sites = rebalance.sites()?;

    let first_node = *nodes.first()?;
    let is_one_zone = *nodes == sites.zone_of(first_node, cluster.nodes);
    let is_survivable = is_one_zone && sites.zones(cluster.nodes) >= 3 && cluster.replication == 3;
    let has_assigned_zones = || rebalance.at_ms + ASSIGNMENT_MS <= fault.at_ms;
    let detects_failures = cluster.config.detect_every.0 > 0;
    if !(is_survivable && has_assigned_zones() && detects_failures) {
        return None;
    }

    // Nothing else may be tuned or go wrong.
    let only_zones = Tuning { reconfigurations: vec![rebalance.clone()], ..Tuning::default() };
    let is_otherwise_healthy =
        !plan.is_extended() && is_quiet(plan) && cluster.tuning == only_zones;
    is_otherwise_healthy.then_some(fault)
}
