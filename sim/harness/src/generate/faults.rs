//! The generator of each type of fault. Those that are listed here draw from a random stream with the fault's name, so a new
//! one shifts no other draw.

use sim_engine::{
    input::{fault::FaultKind, fault_table::FaultName, plan::PlannedFault},
    util::random::Random,
};

use crate::node::{checks::Checks, scenario::Plan};

/// The share of the aimed runs in which streams are reset, and the maximum number of resets in a second.
const RESET_SHARE: f64 = 0.4;
const MAX_RESETS_PER_SECOND: u64 = 5;

/// The way in which a type of fault gets into plans.
pub(super) enum Source {
    /// On every node for the entire load, in this share of the aimed runs.
    Condition { kind: fn(u32) -> FaultKind, share: f64 },
    /// By this function, which every aimed run calls.
    Function(fn(&mut Plan, &mut Random)),
    /// At random times on one node, in some aimed runs of nodes with files.
    FailingDisk(fn(u32) -> FaultKind),
    /// By a generator that draws several types together.
    Shared,
}

pub(super) fn source(fault: FaultName) -> Source {
    match fault {
        // A torn log keeps records whose loss would show a missing fsync, so most runs do without it.
        FaultName::TornLog => Source::Condition { kind: FaultKind::TornLog, share: 0.3 },
        FaultName::ProcessCrash => Source::Condition { kind: FaultKind::ProcessCrash, share: 0.5 },
        FaultName::Fragmentation => {
            Source::Condition { kind: FaultKind::Fragmentation, share: 0.5 }
        }
        FaultName::TaskReordering => {
            Source::Condition { kind: FaultKind::TaskReordering, share: 0.5 }
        }
        FaultName::StreamReset => Source::Function(add_stream_resets),
        FaultName::FullDisk => Source::FailingDisk(FaultKind::FullDisk),
        FaultName::FailedFsync => Source::FailingDisk(FaultKind::FailedFsync),
        FaultName::Corruption => Source::FailingDisk(FaultKind::Corruption),

        // The engine's `swarm` and `aimed`, `aimed_run`, `storage_run` and the search of programs draw the others.
        _ => Source::Shared,
    }
}

/// Adds to an aimed run the conditions that apply to its nodes, and then the faults that have a function. Shrinking removes
/// those that a failure does not need.
pub(super) fn add_node_faults(plan: &mut Plan, checks: &Checks) {
    let applicable = || FaultName::all().filter(|fault| checks.may_get(*fault));
    add_conditions(plan, applicable());

    for fault in applicable() {
        if let Source::Function(add) = source(fault) {
            add(plan, &mut Random::new(plan.seed, fault.name()));
        }
    }
}

/// Adds each of these faults that is a condition, in its share of the runs.
pub fn add_conditions(plan: &mut Plan, faults: impl Iterator<Item = FaultName>) {
    let for_us = plan.heal_at_ms * 1_000;
    for fault in faults {
        if let Source::Condition { kind, share } = source(fault)
            && Random::new(plan.seed, fault.name()).random_bool(share)
        {
            for node in 1..=plan.cluster.nodes {
                plan.extension.faults.push(PlannedFault::new(0, for_us, kind(node)));
            }
        }
    }
}

/// In some runs, resets the streams between pairs of live nodes, as a proxy or a NAT does. If only one end is reset, the other
/// finds out when it next sends.
fn add_stream_resets(plan: &mut Plan, random: &mut Random) {
    let nodes = plan.cluster.nodes;
    if nodes < 2 || !random.random_bool(RESET_SHARE) {
        return;
    }

    let max_resets = (plan.heal_at_ms * MAX_RESETS_PER_SECOND).div_ceil(1_000);
    for _ in 0..random.random_range(1..=max_resets) {
        let at_us = random.random_range(0..plan.heal_at_ms * 1_000);
        let node = random.random_range(1..=nodes);
        // The offset is below `nodes - 1`, so the peer is another node.
        let peer = (node + random.random_range(0..nodes - 1)) % nodes + 1;

        let ends = [(node, peer), (peer, node)];
        for &(node, peer) in &ends[..random.random_range(1..=2)] {
            let reset = FaultKind::StreamReset(node, peer);
            plan.extension.faults.push(PlannedFault::new(at_us, 0, reset));
        }
    }
}
