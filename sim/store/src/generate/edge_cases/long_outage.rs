//! Long outages. A gap is inserted into a scenario, so the faults that are active at that moment outlast the store's timeouts.
//! The clients send only a few requests during it, so a quiet minute is cheap.

use std::collections::BTreeMap;

use sim_engine::{
    Random,
    low_level::{
        fault::{Fault, FaultKind},
        swarm::pick,
    },
};

use crate::scenario::Scenario;

/// A gap that outlasts the timeouts of up to 5 s, such as those of handshakes and batches.
pub(super) const SHORT_MS: u64 = 6_000;
/// A gap that outlasts those of 10 s: the lifetime of a ballot, and a joiner's wait for a decision.
pub(super) const MEDIUM_MS: u64 = 12_000;
/// A gap that outlasts those of up to 30 s.
pub(super) const LONG_MS: u64 = 35_000;
/// The longest gap. `tests/source/tests/probes.rs` checks that it exceeds the timeouts.
pub(super) const LONGEST_MS: u64 = 70_000;
/// The latency of a hung disk. It exceeds the 5 s after which a server considers its disk hung.
pub(super) const HUNG_DISK_US: u64 = 6_000_000;
/// The number of requests that each client spreads over the gap.
const REQUESTS_IN_GAP: u64 = 3;
/// The time after its request at which a ring change is likely to be in progress.
const MID_CHANGE_MS: u64 = 20;

/// Inserts a gap during a fault or right after a ring change, and adds a fault if none is active then.
pub(super) fn add(mut scenario: Scenario, gap_ms: u64, random: &mut Random) -> Scenario {
    let at_ms = draw_gap_start(&scenario, random);

    let is_active = |fault: &Fault| (fault.at_ms..fault.at_ms + fault.for_ms).contains(&at_ms);
    if !scenario.faults.iter().any(is_active) {
        let nodes = scenario.cluster.nodes;
        let node = random.random_range(1..=nodes);
        let next_node = node % nodes + 1;
        let kinds = [
            FaultKind::Crash(vec![node]),
            FaultKind::Partition(vec![node]),
            FaultKind::OneWay(vec![node], vec![next_node]),
            FaultKind::Pause(node),
            FaultKind::SlowDisk(node, HUNG_DISK_US),
        ];

        let kind = pick(&kinds, random);
        if matches!(kind, FaultKind::SlowDisk(..)) {
            // Its last fsync must end before the cluster counts as healed.
            scenario.heal_at_ms += HUNG_DISK_US / 1_000;
        }
        // The gap will prolong it.
        scenario.faults.push(Fault { at_ms, for_ms: 1, kind });
    }

    insert_gap(&mut scenario, at_ms, gap_ms);
    scenario
}

/// Draws a time before healing: in the middle of a fault, right after a ring change, or at random.
fn draw_gap_start(scenario: &Scenario, random: &mut Random) -> u64 {
    let mut moments = Vec::new();
    for fault in &scenario.faults {
        moments.push(fault.at_ms + fault.for_ms / 2);
    }
    for change in &scenario.changes {
        moments.push(change.at_ms + MID_CHANGE_MS);
    }
    moments.retain(|at_ms| *at_ms < scenario.heal_at_ms);

    moments.push(random.random_range(0..scenario.heal_at_ms.max(1)));
    pick(&moments, random)
}

/// The progress of a client through its operations.
#[derive(Default)]
struct Client {
    /// The sum of the original delays of its operations so far.
    elapsed_us: u64,
    /// The number of its requests that have been moved into the gap.
    delayed: u64,
}

/// Delays everything after `at_ms` by `gap_ms`.
pub(super) fn insert_gap(scenario: &mut Scenario, at_ms: u64, gap_ms: u64) {
    let shifted = |time: u64| if time > at_ms { time + gap_ms } else { time };
    // Only the end of an active fault moves, so the fault grows by the gap.
    for fault in &mut scenario.faults {
        let end_ms = shifted(fault.at_ms + fault.for_ms);
        fault.at_ms = shifted(fault.at_ms);
        fault.for_ms = end_ms - fault.at_ms;
    }

    for change in &mut scenario.changes {
        change.at_ms = shifted(change.at_ms);
    }
    for reconfiguration in &mut scenario.cluster.tuning.reconfigurations {
        reconfiguration.at_ms = shifted(reconfiguration.at_ms);
    }
    scenario.heal_at_ms += gap_ms;

    // Each client's first few requests after `at_ms` share the gap among them.
    // An operation has only its delay after the client's previous one, so the sum of the delays stands for its time.
    let mut clients: BTreeMap<u32, Client> = BTreeMap::new();
    for operation in &mut scenario.operations {
        let Client { elapsed_us, delayed } = clients.entry(operation.client).or_default();
        *elapsed_us += operation.after_us;
        if *elapsed_us > at_ms * 1_000 && *delayed < REQUESTS_IN_GAP {
            *delayed += 1;
            operation.after_us += gap_ms * 1_000 / REQUESTS_IN_GAP;
        }
    }
}
