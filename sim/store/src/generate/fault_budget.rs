//! The fault budget: the limits on permanent failures, corrupt disks and wrong clocks within which the guarantees
//! apply.
//!
//! A scenario within the budget is *fair*. The initial members are nodes 1 to `cluster.nodes`, and joiners
//! follow them.

use std::collections::BTreeSet;

use kv::core::time::Micros;
use sim_engine::low_level::{
    fault::{Fault, FaultKind},
    world::{clock::ClockSpec, network::Network},
};

use crate::scenario::{
    ChangeAsked, ChangeKind, Cluster, Scenario, Scheduling, clock_error::common_clock_error,
};

/// Returns why a scenario exceeds the fault budget, if it does. Generated scenarios never do, but edited ones may.
pub fn unfair(scenario: &Scenario) -> Option<&'static str> {
    excess_failures(scenario)
        .or_else(|| unworkable_settings(scenario))
        .or_else(|| excess_corruption(scenario))
        .or_else(|| excess_clock_errors(scenario))
}

/// Returns why the cluster cannot survive the permanent failures and partitions, if it cannot.
fn excess_failures(scenario: &Scenario) -> Option<&'static str> {
    let Scenario { cluster, changes, faults, cut_off, .. } = scenario;

    let targets_initial_member = |change: &ChangeAsked| match change.kind {
        ChangeKind::Kill(node) | ChangeKind::Replace(node) => node <= cluster.nodes,
        _ => true,
    };
    if !changes.iter().all(targets_initial_member) {
        return Some("a member that fails permanently is not an initial member");
    }

    let deaths = changes.iter().filter(|change| is_permanent_failure(change)).count();
    if deaths > max_deaths(cluster, changes) {
        return Some("more members fail permanently than the cluster tolerates");
    }
    if cut_off.len() > max_cut_off(cluster, changes, faults) as usize {
        return Some("more members stay cut off than the cluster tolerates");
    }

    let count = |kind| changes.iter().filter(|change| change.kind == kind).count();
    if count(ChangeKind::KillJoiner) > count(ChangeKind::Join) {
        return Some("there are more KillJoiner changes than joins");
    }
    None
}

/// Returns why the settings would fail a run even without faults, if they would.
fn unworkable_settings(scenario: &Scenario) -> Option<&'static str> {
    let Scenario { cluster, changes, network, .. } = scenario;
    if cluster.config.request_timeout.0 < min_timeout_us(cluster, network) {
        return Some(
            "cluster.config.request_timeout is too short for the network and disk latencies",
        );
    }

    // A transfer may take up to twice its estimate, which must thus fit in half of the time for convergence.
    // Node 1 always exists, so it has a placement if there is any rebalance.
    let rebalances = cluster.tuning.first_placement(1).is_some();
    let ring_changes = !changes.is_empty() || rebalances;
    if ring_changes && transfer_us(cluster, network) > scenario.converge_within_ms * 1_000 / 2 {
        return Some(
            "cluster.config.bounds.slots_pulled is too low for a ring change to complete in time",
        );
    }

    if cluster.tuning.lacks_companion() {
        return Some("a knob lacks the one that must be overridden with it");
    }
    None
}

/// Returns a reason if more journals are corrupted than the cluster tolerates.
fn excess_corruption(scenario: &Scenario) -> Option<&'static str> {
    let Scenario { cluster, changes, faults, .. } = scenario;
    let corrupted = faults.iter().filter(|fault| matches!(fault.kind, FaultKind::Rot(_))).count();
    let tolerated = if tolerates_corruption(cluster, changes) { 1 } else { 0 };
    if corrupted > tolerated {
        return Some("too many journals are corrupted");
    }
    None
}

/// Returns a reason if too many clocks jump, or one drifts too far.
fn excess_clock_errors(scenario: &Scenario) -> Option<&'static str> {
    let Scenario { cluster, changes, faults, .. } = scenario;

    // A joiner whose clock is wrong from its start must not get a vote, so any number of those may be.
    let first_change_ms = changes.iter().map(|change| change.at_ms).min().unwrap_or(0);
    let has_vote = |fault: &&Fault| {
        let is_of_joiner = clock_jump_node(fault).is_some_and(|node| node > cluster.nodes);
        !is_of_joiner || fault.at_ms >= first_change_ms
    };
    let wrong_clocks: BTreeSet<u32> =
        faults.iter().filter(has_vote).filter_map(clock_jump_node).collect();

    // The clocks of a minority may jump, or that of one of two members. So may all of theirs together.
    let survivors = min_survivors(cluster, changes);
    let tolerated = if survivors == 2 { 1 } else { survivors.saturating_sub(1) / 2 };
    let is_minority =
        wrong_clocks.len() <= tolerated && wrong_clocks.iter().all(|node| *node <= cluster.nodes);
    if !is_minority && common_clock_error(scenario).is_none() {
        return Some("too many clocks are wrong");
    }

    if cluster.clocks.iter().any(|clock| exceeds_drift_bound(clock, scenario)) {
        return Some(
            "a clock's skew exceeds cluster.config.max_clock_drift before the faults heal",
        );
    }
    None
}

/// Returns whether a scenario is within the fault budget.
pub fn is_fair(scenario: &Scenario) -> bool {
    unfair(scenario).is_none()
}

/// Returns how many members may fail permanently.
pub(super) fn max_deaths(cluster: &Cluster, changes: &[ChangeAsked]) -> usize {
    let members = min_members(cluster, changes);
    let replicas = members.min(cluster.replication);

    // A majority of the members must survive, and at least half of each replica set.
    let minority = members.saturating_sub(1) / 2;
    minority.min(replicas / 2)
}

/// Returns how many initial members may stay cut off while every replica set keeps a majority, whatever else happens.
pub(super) fn max_cut_off(cluster: &Cluster, changes: &[ChangeAsked], faults: &[Fault]) -> u32 {
    let is_lost = |fault: &Fault| matches!(fault.kind, FaultKind::Rot(_));
    if changes.iter().any(is_permanent_failure) || faults.iter().any(is_lost) {
        return 0;
    }

    let replicas = min_survivors(cluster, changes).min(cluster.replication);
    let minority = replicas.saturating_sub(1) / 2;
    u32::try_from(minority).expect("the number of nodes fits in u32")
}

/// Returns whether one member's journal may be corrupted.
pub(super) fn tolerates_corruption(cluster: &Cluster, changes: &[ChangeAsked]) -> bool {
    // The member may lose its data, so each key needs another replica, and the other members must form a
    // majority.
    cluster.replication >= 2
        && min_survivors(cluster, changes) >= 3
        && !changes.iter().any(is_permanent_failure)
}

/// Returns a lower bound on the initial members that neither leave nor are evicted alive.
fn min_members(cluster: &Cluster, changes: &[ChangeAsked]) -> usize {
    let departures = changes.iter().filter(|change| match change.kind {
        ChangeKind::Leave(_) | ChangeKind::Accuse(_) => true,
        ChangeKind::Kill(_)
        | ChangeKind::Replace(_)
        | ChangeKind::Join
        | ChangeKind::KillJoiner
        | ChangeKind::Cancel
        | ChangeKind::Client(_) => false,
    });
    (cluster.nodes as usize).saturating_sub(departures.count())
}

/// Like [`min_members`], but also without the members that fail permanently.
pub(super) fn min_survivors(cluster: &Cluster, changes: &[ChangeAsked]) -> usize {
    let deaths = changes
        .iter()
        .filter(|change| matches!(change.kind, ChangeKind::Kill(_) | ChangeKind::Replace(_)));
    min_members(cluster, changes).saturating_sub(deaths.count())
}

/// Returns whether a change involves a permanent failure.
pub(super) fn is_permanent_failure(change: &ChangeAsked) -> bool {
    match change.kind {
        ChangeKind::Kill(_) | ChangeKind::KillJoiner | ChangeKind::Replace(_) => true,
        ChangeKind::Join
        | ChangeKind::Leave(_)
        | ChangeKind::Accuse(_)
        | ChangeKind::Cancel
        | ChangeKind::Client(_) => false,
    }
}

/// Returns whether a clock's own offset and drift exceed the drift bound before the faults heal.
fn exceeds_drift_bound(clock: &ClockSpec, Scenario { cluster, heal_at_ms, .. }: &Scenario) -> bool {
    let Micros(max_drift_us) = cluster.config.max_clock_drift;
    // Parts per million of a millisecond are nanoseconds.
    let drift_us = clock.drift_ppm.unsigned_abs() * heal_at_ms / 1_000;
    // A bound of zero means that there is none.
    max_drift_us > 0 && clock.offset_us.unsigned_abs() + drift_us > max_drift_us
}

/// Estimates the time in which a node pulls all slots, if they are empty. A round waits for both the timer and the
/// previous response. The estimate counts only the longer of the two, so the true time is less than twice as long.
fn transfer_us(cluster: &Cluster, network: &Network) -> u64 {
    let rounds = usize::from(cluster.slots).div_ceil(cluster.config.bounds.slots_pulled);
    let (_, max_fsync_us) = cluster.sync_us;
    let round_trip_us = 2 * (slowest_hop_us(cluster, network) + max_fsync_us);
    (rounds as u64).saturating_mul(cluster.config.pull_every.0.max(round_trip_us))
}

/// Returns the node whose clock a fault moves.
fn clock_jump_node(fault: &Fault) -> Option<u32> {
    match fault.kind {
        FaultKind::ClockJump(node, _) => Some(node),
        _ => None,
    }
}

/// Returns whether a conditional command fits in the request timeout. It has twice the round trips of a plain request, and
/// passes between the register machine and a shard four times.
pub(crate) fn fits_conditional_command(scenario: &Scenario) -> bool {
    let Scheduling { preempt_us, .. } = scenario.cluster.tuning.scheduling;
    let plain_us = min_timeout_us(&scenario.cluster, &scenario.network);
    2 * plain_us + 4 * preempt_us <= scenario.cluster.config.request_timeout.0
}

/// Returns the time that a request may need without faults.
pub(crate) fn min_timeout_us(cluster: &Cluster, network: &Network) -> u64 {
    let (_, max_fsync_us) = cluster.sync_us;
    let round_trip_us = 2 * slowest_hop_us(cluster, network) + max_fsync_us;
    // A third of the timeout passes before silent replicas are replaced, and two round trips must fit in the rest.
    3 * round_trip_us
}

/// Returns the time that a message may need without faults.
fn slowest_hop_us(cluster: &Cluster, network: &Network) -> u64 {
    let special_links = network.links.iter().map(|(_from, _to, link)| link);
    let mut max_latency_us = 0;
    for link in special_links.chain([&network.usual]) {
        let (_min_us, max_us) = link.latency_us;
        max_latency_us = max_us.max(max_latency_us);
    }

    // The message may also wait for a batch to close.
    max_latency_us + cluster.tuning.scheduling.batch_us
}
