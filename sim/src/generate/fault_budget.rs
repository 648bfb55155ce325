//! In which scenarios the store promises something: not too many members may die, and not too many disks may rot.

use std::collections::BTreeSet;

use harness::{
    fault::{Fault, FaultKind},
    world::{clock::ClockSpec, network::Network},
};
use kv::core::time::Micros;

use crate::scenario::{ChangeAsked, ChangeKind, Cluster, Scenario};

/// Why the store promises nothing in a scenario, if it does not. The swarm makes none like that, but one that was edited
/// may be.
pub fn unfair(scenario: &Scenario) -> Option<&'static str> {
    let Scenario { cluster, changes, faults, network, cut_off, .. } = scenario;
    let deaths = changes.iter().filter(|change| dies(change)).count();
    let joins = |kind| changes.iter().filter(|change| change.kind == kind).count();
    let rots = faults.iter().filter(|fault| matches!(fault.kind, FaultKind::Rot(_))).count();
    let wrong_clocks: BTreeSet<u32> = faults.iter().filter_map(whose_clock).collect();
    let is_there = |change: &ChangeAsked| match change.kind {
        ChangeKind::Kill(node) | ChangeKind::Replace(node) => node <= cluster.nodes,
        _ => true,
    };
    let is_one_of_several = wrong_clocks.len() == 1
        && wrong_clocks.iter().all(|node| *node <= cluster.nodes)
        && members_at_least(cluster, changes, true) >= 2;
    let reasons = [
        (!changes.iter().all(is_there), "a member that dies for good is none of the first ones"),
        (
            deaths > mortal(cluster, changes),
            "more members die for good than the others can do without",
        ),
        (
            cut_off.len() > spare(cluster, changes, faults) as usize,
            "more members stay cut off than the others can do without",
        ),
        (
            joins(ChangeKind::KillJoiner) > joins(ChangeKind::Join),
            "more members die while they join than there are joins",
        ),
        (
            cluster.config.request_timeout.0 < needed_us(cluster, network),
            "cluster.config.request_timeout is too short for such a network and such disks",
        ),
        (rots > 0 && !(rots == 1 && may_rot(cluster, changes)), "too many journals rot"),
        (!wrong_clocks.is_empty() && !is_one_of_several, "too many clocks are wrong"),
        (
            cluster.clocks.iter().any(|clock| is_off(clock, scenario)),
            "a clock is further off than cluster.config.max_clock_drift allows, or will be before all is healed",
        ),
    ];
    reasons.into_iter().find(|(is_so, _)| *is_so).map(|(_, why)| why)
}

/// Whether the store promises something in a scenario.
pub fn is_fair(scenario: &Scenario) -> bool {
    unfair(scenario).is_none()
}

/// How many members may die for good.
pub(super) fn mortal(cluster: &Cluster, changes: &[ChangeAsked]) -> usize {
    let least = members_at_least(cluster, changes, false);
    (least.saturating_sub(1) / 2).min(least.min(cluster.replication) / 2)
}

/// How many of the first members the others can do without, whatever else happens: each owner set keeps a majority.
pub(super) fn spare(cluster: &Cluster, changes: &[ChangeAsked], faults: &[Fault]) -> u32 {
    let is_lost = |fault: &Fault| matches!(fault.kind, FaultKind::Rot(_));
    if changes.iter().any(dies) || faults.iter().any(is_lost) {
        return 0;
    }
    let owners = members_at_least(cluster, changes, true).min(cluster.replication);
    u32::try_from(owners.saturating_sub(1) / 2).expect("few nodes")
}

pub(super) fn may_rot(cluster: &Cluster, changes: &[ChangeAsked]) -> bool {
    cluster.replication >= 2
        && members_at_least(cluster, changes, true) >= 3
        && !changes.iter().any(dies)
}

/// How many of the first members stay at least, whoever may go; the dead are gone, or still counted.
pub(super) fn members_at_least(
    cluster: &Cluster,
    changes: &[ChangeAsked],
    dead_are_gone: bool,
) -> usize {
    let goes = |change: &&ChangeAsked| match change.kind {
        ChangeKind::Leave(_) | ChangeKind::Accuse(_) => true,
        ChangeKind::Kill(_) | ChangeKind::Replace(_) => dead_are_gone,
        ChangeKind::Join | ChangeKind::KillJoiner | ChangeKind::Cancel | ChangeKind::Client(_) => {
            false
        }
    };
    (cluster.nodes as usize).saturating_sub(changes.iter().filter(goes).count())
}

/// Whether somebody dies for good.
pub(super) fn dies(change: &ChangeAsked) -> bool {
    match change.kind {
        ChangeKind::Kill(_) | ChangeKind::KillJoiner | ChangeKind::Replace(_) => true,
        ChangeKind::Join
        | ChangeKind::Leave(_)
        | ChangeKind::Accuse(_)
        | ChangeKind::Cancel
        | ChangeKind::Client(_) => false,
    }
}

/// Whether a clock is wrong by itself at some time before all is healed.
fn is_off(clock: &ClockSpec, Scenario { cluster, heal_at_ms, .. }: &Scenario) -> bool {
    let Micros(most) = cluster.config.max_clock_drift;
    let drift_us = clock.drift_ppm.unsigned_abs() * heal_at_ms / 1_000;
    most > 0 && clock.offset_us.unsigned_abs() + drift_us > most
}

/// Whose clock a fault makes wrong.
fn whose_clock(fault: &Fault) -> Option<u32> {
    match fault.kind {
        FaultKind::ClockJump(node, _) => Some(node),
        _ => None,
    }
}

/// How long a request may need without faults.
pub(super) fn needed_us(cluster: &Cluster, network: &Network) -> u64 {
    let links = network.links.iter().map(|(_, _, link)| link).chain([&network.usual]);
    let slowest_us = links.map(|link| link.latency_us.1).max().unwrap_or(0);
    // A third goes by before silent owners are replaced; then there are two round trips.
    6 * slowest_us + 3 * cluster.sync_us.1
}
