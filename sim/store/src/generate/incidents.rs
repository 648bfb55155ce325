//! Incidents: combinations of changes or faults that independent draws seldom produce.
//!
//! Nodes count from 1, and `load_ms` is the duration of the client load.

use std::ops::Range;

use sim_engine::{
    Random,
    low_level::{
        fault::{Fault, FaultKind},
        swarm::pick,
    },
};

use crate::scenario::{ChangeAsked, ChangeKind, Cluster};

// The share of the eligible seeds that get each incident.
const SCALE_UP_SHARE: f64 = 0.08;
const CLOCK_RESET_SHARE: f64 = 0.06;
const CUT_OFF_SHARE: f64 = 0.5;

/// The joins of a scale-up: enough for two rounds, even if two nodes join at a time.
const SCALE_UP_JOINS: usize = 4;
/// At most (R - 1) / 2 nodes join at a time, so this is the lowest replication factor R that admits two.
const REPLICATION_FOR_TWO_JOINERS: usize = 5;

/// The downtime of the nodes that return first after the power failure.
const BRIEF_DOWNTIME_MS: u64 = 20;
/// How far a reset clock falls back: far beyond the default drift bound of 1 s.
const CLOCK_SETBACK_US: Range<i64> = 10_000_000..100_000_000;

/// How long before its leave a member is cut off.
const CUT_OFF_LEAD_MS: Range<u64> = 0..500;
/// How long it stays cut off. This exceeds any lead, so the leave begins during the partition.
const CUT_OFF_DURATION_MS: Range<u64> = 500..4_000;

/// In some seeds with ring changes, makes several processes join at once, ahead of the first change.
pub(super) fn scale_up(cluster: &mut Cluster, changes: &mut Vec<ChangeAsked>, random: &mut Random) {
    if changes.is_empty() || !random.random_bool(SCALE_UP_SHARE) {
        return;
    }

    let join = ChangeAsked { at_ms: changes[0].at_ms, kind: ChangeKind::Join };
    for _ in 0..SCALE_UP_JOINS {
        changes.insert(0, join);
    }

    let joins_in_pairs = random.random_bool(0.5);
    if joins_in_pairs {
        cluster.replication = cluster.replication.max(REPLICATION_FOR_TWO_JOINERS);
    }
}

/// In some seeds, cuts the power of all nodes. Two return first, one of them with a clock that has fallen back.
pub(super) fn clock_reset(nodes: u32, load_ms: u64, faults: &mut Vec<Fault>, random: &mut Random) {
    if nodes < 2 || !random.random_bool(CLOCK_RESET_SHARE) {
        return;
    }

    // The fault budget allows only one wrong clock.
    faults.retain(|fault| !matches!(fault.kind, FaultKind::ClockJump(..)));

    let reset_node = random.random_range(1..=nodes);
    let others: Vec<u32> = (1..=nodes).filter(|node| *node != reset_node).collect();
    let early = vec![reset_node, pick(&others, random)];
    let late: Vec<u32> = others.into_iter().filter(|node| !early.contains(node)).collect();

    // The incident starts in the second quarter of the load, so clients run both before and after it.
    let at_ms = random.random_range(load_ms / 4..load_ms / 2);
    let for_ms = load_ms / 2;
    let setback_us = random.random_range(CLOCK_SETBACK_US);

    faults.push(Fault { at_ms, for_ms: BRIEF_DOWNTIME_MS, kind: FaultKind::Crash(early) });
    faults.push(Fault { at_ms, for_ms, kind: FaultKind::ClockJump(reset_node, -setback_us) });
    if !late.is_empty() {
        faults.push(Fault { at_ms, for_ms, kind: FaultKind::Crash(late) });
    }
}

/// In some seeds, partitions leaving members while they leave, so that records which only they hold are handed over
/// late.
pub(super) fn cut_off_leavers(changes: &[ChangeAsked], random: &mut Random) -> Vec<Fault> {
    if !random.random_bool(CUT_OFF_SHARE) {
        return Vec::new();
    }

    let mut faults = Vec::new();
    for change in changes {
        let ChangeKind::Leave(node) = change.kind else { continue };
        faults.push(Fault {
            at_ms: change.at_ms.saturating_sub(random.random_range(CUT_OFF_LEAD_MS)),
            for_ms: random.random_range(CUT_OFF_DURATION_MS),
            kind: FaultKind::Partition(vec![node]),
        });
    }
    faults
}
