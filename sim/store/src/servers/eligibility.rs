//! Rules for which guarantees and drills apply to a scenario.
//!
//! A *drill* is a fault that is injected into the healed cluster at the end of a run. The *relaxed* storage settings
//! are all but [`Storage::Always`]. A zero for `evict_after` or `max_clock_drift` turns that mechanism off.

use std::time::Duration;

use kv::core::time::Micros;
use sim_engine::{
    Random,
    low_level::fault::{Fault, FaultKind},
};

use crate::scenario::{Drill, Scenario, Storage};

/// The time between fsyncs with [`Storage::Interval`].
const FSYNC_INTERVAL_US: u64 = 100_000;
/// An allowance for the resolution of timers.
const TIMER_SLACK_US: u64 = 15_000;

/// Returns whether every member keeps its identity throughout a run.
pub fn ring_stays(scenario: &Scenario) -> bool {
    let is_corruption = |fault: &Fault| matches!(fault.kind, FaultKind::Rot(_));
    scenario.changes.is_empty()
        && scenario.cluster.tuning.runbook.is_none()
        && scenario.cluster.config.evict_after == Micros(0)
        && !scenario.faults.iter().any(is_corruption)
}

/// Returns whether a fault can stop a process before it has fsynced its journal.
pub fn stops_process(fault: &Fault) -> bool {
    matches!(
        fault.kind,
        FaultKind::Crash(_) | FaultKind::CrashAll | FaultKind::FullDisk(_) | FaultKind::Rot(_)
    )
}

/// Returns whether a replica may restart without writes that it has acknowledged, as the relaxed settings allow.
pub fn may_lose_writes(Scenario { cluster, faults, .. }: &Scenario) -> bool {
    let has_failing_disks = cluster.journal.is_some_and(|journal| journal.sync_fails > 0);
    cluster.tuning.server.storage != Storage::Always
        && (has_failing_disks || faults.iter().any(stops_process))
}

/// Returns how long after its acknowledgement a write must be durable, if the settings and faults allow a bound.
pub fn durability_delay(scenario: &Scenario) -> Option<Duration> {
    let delays_fsync = |fault: &Fault| {
        matches!(fault.kind, FaultKind::Pause(_) | FaultKind::Stall(_) | FaultKind::SlowDisk(..))
    };
    let is_undisturbed = !may_lose_writes(scenario)
        && scenario.changes.is_empty()
        && !scenario.faults.iter().any(delays_fsync);

    match scenario.cluster.tuning.server.storage {
        Storage::Always => Some(Duration::ZERO),
        // A write may wait for a whole interval, for the journal's writes before and after it, and for late timers.
        Storage::Interval if is_undisturbed => {
            let (_, max_fsync_us) = scenario.cluster.sync_us;
            Some(Duration::from_micros(FSYNC_INTERVAL_US + 3 * max_fsync_us + TIMER_SLACK_US))
        }
        Storage::Interval | Storage::Unsynced | Storage::Memory => None,
    }
}

/// Draws a drill for a generated scenario, if its cluster allows one.
pub fn draw(scenario: &Scenario) -> Option<Drill> {
    let random = &mut Random::new(scenario.seed, "drill");
    let node = random.random_range(1..=scenario.cluster.nodes);

    // The two drills that have variants get two numbers each: 10 and 11 are the cloned disk.
    let drill = match random.random_range(0..13_u32) {
        0 => Drill::FullMemory(node),
        1 => Drill::ClockSkew(node),
        2 => Drill::ClientLimits(node),
        3 => Drill::AbandonedRequests(node),
        4 => Drill::AccessControl(node),
        5 => Drill::Readiness(node),
        6 | 7 => Drill::AddressChange { node, moves_all: random.random_bool(0.5) },
        8 => Drill::Restore(node),
        9 => Drill::ForcedEviction(node),
        12 => Drill::HotKey(node),
        _ => Drill::ClonedDisk {
            node,
            while_running: random.random_bool(0.5),
            takes_address: random.random_bool(0.5),
        },
    };
    is_possible(drill, scenario).then_some(drill)
}

/// Returns whether a drill's guarantee applies to a scenario.
pub fn is_possible(drill: Drill, scenario: &Scenario) -> bool {
    let cluster = &scenario.cluster;
    // These runs end with full nodes, while a drill needs a healthy cluster.
    if cluster.tuning.full_memory.is_some() || cluster.tuning.capacity.is_some() {
        return false;
    }

    let is_ruled_out = match drill {
        Drill::ClonedDisk { .. } | Drill::AddressChange { .. } => {
            cluster.tuning.moved_address.is_some()
        }
        Drill::HotKey(_) => cluster.tuning.upgrade.is_some(),
        // Writes must succeed without the member.
        Drill::Readiness(_) => cluster.replication < 3,
        Drill::ClockSkew(_) => cluster.config.max_clock_drift == Micros(0),
        _ => false,
    };
    if is_ruled_out {
        return false;
    }

    let min_nodes = match drill {
        Drill::FullMemory(_)
        | Drill::HotKey(_)
        | Drill::ClientLimits(_)
        | Drill::AccessControl(_)
        | Drill::Restore(_) => 1,
        Drill::ClonedDisk { .. }
        | Drill::AbandonedRequests(_)
        | Drill::AddressChange { .. }
        | Drill::ForcedEviction(_) => 2,
        // The others must be a majority, to take writes or to outvote the skewed clock.
        Drill::Readiness(_) | Drill::ClockSkew(_) => 3,
    };

    // Most drills restart a node, which needs its journal for that.
    let has_journals = cluster.tuning.server.storage != Storage::Memory;
    let has_target = drill.node() <= cluster.nodes;
    has_journals && ring_stays(scenario) && has_target && cluster.nodes >= min_nodes
}
