//! Rules for which guarantees and drills apply to a scenario.

use harness::{
    fault::{Fault, FaultKind},
    random::Random,
};
use kv::core::time::Micros;

use crate::scenario::{Drill, Scenario};

/// Returns whether every member keeps its identity throughout a run.
pub fn ring_stays(scenario: &Scenario) -> bool {
    let is_rot = |fault: &Fault| matches!(fault.kind, FaultKind::Rot(_));
    scenario.changes.is_empty()
        && scenario.cluster.config.evict_after == Micros(0)
        && !scenario.faults.iter().any(is_rot)
}

/// Draws a drill for a generated scenario, if its cluster allows one.
pub fn draw(scenario: &Scenario) -> Option<Drill> {
    let random = &mut Random::new(scenario.seed, "drill");
    let node = random.random_range(1..=scenario.cluster.nodes);
    let drill = match random.random_range(0..4_u32) {
        0 => Drill::FullMemory(node),
        1 => Drill::ClockSkew(node),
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
    let min_nodes = match drill {
        Drill::FullMemory(_) => 1,
        Drill::ClonedDisk { .. } => 2,
        Drill::ClockSkew(_) if cluster.config.max_clock_drift == Micros(0) => return false,
        // A majority has to outvote the skewed clock.
        Drill::ClockSkew(_) => 3,
    };
    ring_stays(scenario) && cluster.nodes >= min_nodes.max(drill.node())
}
