//! The faults of an unfocused scenario: one that may mix all features.
//!
//! Each kind of fault draws from a named random stream, so a change to one leaves the others alone.

use sim_engine::{
    Random,
    low_level::{
        fault::{Fault, FaultKind},
        swarm::{self, crash_of_all, crash_point_and_long_tail, pick, restarts, stall},
    },
};

use super::{Fixed, disk_faults, fault_budget::min_survivors, incidents};
use crate::scenario::{ChangeAsked, Cluster};

/// A fault that is aligned with a ring change starts within this time of it.
const ALIGNMENT_WINDOW_MS: u64 = 500;

/// Generates the faults of an unfocused scenario, which has up to `max_nodes` nodes.
pub(super) fn faults(
    seed: u64,
    fixed: &Fixed,
    cluster: &Cluster,
    changes: &[ChangeAsked],
    max_nodes: u32,
    load_ms: u64,
) -> Vec<Fault> {
    let stream = |purpose| Random::new(seed, purpose);

    let mut faults = swarm::faults(cluster.nodes, max_nodes, load_ms, &mut stream("faults"));
    align_with_changes(&mut faults, changes, load_ms, &mut stream("faults and ring changes"));

    let timeout_us = cluster.config.request_timeout.0;
    faults.extend(stall(cluster.nodes, load_ms, timeout_us, &mut stream("pause with requests")));

    let random = &mut stream("crash of all");
    let mut all_crash: Vec<Fault> = crash_of_all(load_ms, random).into_iter().collect();
    align_with_changes(&mut all_crash, changes, load_ms, random);
    faults.extend(all_crash);

    faults.extend(incidents::cut_off_leavers(changes, &mut stream("leavers that are cut off")));
    faults.extend(restarts(cluster.nodes, load_ms, &mut stream("restarts")));
    faults.extend(disk_faults(cluster, changes, load_ms));
    faults.extend(crash_point_and_long_tail(max_nodes, load_ms, &mut stream("crash point")));
    if fixed.leaves_sizes() {
        incidents::clock_reset(cluster.nodes, load_ms, &mut faults, &mut stream("clock reset"));
    }

    // A sole member has no peer to check its clock against.
    if min_survivors(cluster, changes) < 2 {
        faults.retain(|fault| !matches!(fault.kind, FaultKind::ClockJump(..)));
    }
    faults
}

/// Moves half of the faults to just after a ring change.
fn align_with_changes(
    faults: &mut [Fault],
    changes: &[ChangeAsked],
    load_ms: u64,
    random: &mut Random,
) {
    if changes.is_empty() {
        return;
    }

    for fault in faults {
        if random.random_bool(0.5) {
            let change = pick(changes, random);
            let delay_ms = random.random_range(0..ALIGNMENT_WINDOW_MS);
            // The fault must still start under load.
            fault.at_ms = (change.at_ms + delay_ms).min(load_ms - 1);
        }
    }
}
