//! Full-server faults: each has the effect that the trace reports, even when faults overlap.

use std::ops::Range;

use kv::{
    core::{quorum::Level, time::Micros},
    node::config::NodeConfig,
};
use sim::{
    generate::{self, Fixed},
    runner::World,
    scenario::{Action, ChangeAsked, ChangeKind, Operation, Scenario, Tuning},
    system::{Happened, Store, Verdict},
};
use sim_engine::{
    Outcome,
    low_level::{
        fault::{Fault, FaultKind},
        story::story,
        world::network::{Link, Network},
    },
};

/// Three replicas on a fast network, with these faults. At each of the given times, in milliseconds, a new client
/// writes at ALL through n1.
fn scenario(faults: &[(Range<u64>, FaultKind)], writes_ms: &[u64]) -> Scenario {
    let fixed = Fixed { nodes: Some(3), replication: Some(3), ..Fixed::default() };
    let mut scenario = World::Full.fit(generate::scenario(0, &fixed));
    let cluster = &mut scenario.cluster;
    cluster.config = NodeConfig { shards: 1, evict_after: Micros(0), ..NodeConfig::default() };
    cluster.sync_us = (50, 50);
    cluster.clocks = Vec::new();
    cluster.shards = Vec::new();
    for journal in cluster.journal.iter_mut() {
        journal.sync_fails = 0;
    }
    cluster.tuning = Tuning::default();
    let fault = |(ms, kind): &(Range<u64>, FaultKind)| Fault {
        at_ms: ms.start,
        for_ms: ms.end - ms.start,
        kind: kind.clone(),
    };
    let write = |(client, at_ms): (u32, &u64)| Operation {
        client,
        after_us: at_ms * 1_000,
        node: 1,
        action: Action::Put(format!("k{client}"), format!("v{client}"), Level::All),
    };
    Scenario {
        network: Network::of(Link { latency_us: (50, 200), loss: 0, duplicate: 0, reorder: 0 }),
        faults: faults.iter().map(fault).collect(),
        operations: (0..).zip(writes_ms).map(write).collect(),
        changes: Vec::new(),
        cut_off: Vec::new(),
        heal_at_ms: 4_000,
        ..scenario
    }
}

/// A run in which all properties held.
struct Run {
    verdict: Verdict,
    story: String,
}

impl Run {
    fn of(scenario: &Scenario) -> Self {
        let verdict = World::Full.run(scenario, true);
        let story = story::<Store>(scenario, &verdict, 200);
        assert!(verdict.violation.is_none(), "{story}");
        Self { verdict, story }
    }

    /// The times of the matching events, in milliseconds since the load began.
    fn times_ms(&self, is_match: impl Fn(&Happened) -> bool) -> Vec<u64> {
        let events = self.verdict.told.iter();
        let mut load = events.skip_while(|(_, event)| !matches!(event, Happened::Phase("load")));
        let (load_start_us, _) = load.next().unwrap();
        load.filter(|(_, event)| is_match(event))
            .map(|(at, _)| (at - load_start_us) / 1_000)
            .collect()
    }

    fn starts_ms(&self, node: u32) -> Vec<u64> {
        self.times_ms(|event| matches!(event, Happened::Started(started) if *started == node))
    }

    /// Returns the latency of the operation at this index of the history, in milliseconds.
    fn latency_ms(&self, index: usize) -> u64 {
        let done = &self.verdict.history[index];
        (done.returned_us.unwrap() - done.invoked_us) / 1_000
    }

    #[track_caller]
    fn assert_latencies(&self, expected_ms: &[Range<u64>]) {
        for (index, expected) in expected_ms.iter().enumerate() {
            let latency = self.latency_ms(index);
            assert!(expected.contains(&latency), "op {index} took {latency} ms\n{}", self.story);
        }
    }
}

#[test]
fn crash_stops_the_node_at_once_and_any_sigterm_is_narrated() {
    let mut graceful = 0;
    for seed in 0..16 {
        let scenario = scenario(&[(1_000..1_005, FaultKind::Crash(vec![2]))], &[]);
        let run = Run::of(&Scenario { seed, heal_at_ms: 1_500, ..scenario });
        let stops = run.times_ms(|event| match event {
            Happened::Stopped(node, _) => *node == 2,
            Happened::Said("node", text) => text.starts_with("n2 exits"),
            _ => false,
        });
        let is_terminated = run.story.contains("n2 receives SIGTERM");
        let earliest = if is_terminated { 500 } else { 1_000 };
        assert!(matches!(stops[..], [at] if (earliest..=1_001).contains(&at)), "{}", run.story);
        assert!(matches!(run.starts_ms(2)[..], [1_005..=1_006]), "{}", run.story);
        graceful += u32::from(is_terminated);
    }
    assert!((1..16).contains(&graceful), "{graceful} of 16 crashes followed a SIGTERM");
}

#[test]
fn crashed_node_stays_down_until_the_last_overlapping_fault_ends() {
    let crash = FaultKind::Crash(vec![2]);
    for other in [crash.clone(), FaultKind::CrashAll, FaultKind::FullDisk(2), FaultKind::Rot(2)] {
        let run = Run::of(&scenario(&[(100..2_000, crash.clone()), (200..500, other)], &[]));
        assert!(matches!(run.starts_ms(2)[..], [2_000..=2_001]), "{}", run.story);
        assert_eq!(run.story.matches("may restart").count(), 1, "{}", run.story);
    }
}

#[test]
fn overlapping_slow_faults_add_up_and_end_separately() {
    let slow = |node, by_ms: u64| FaultKind::Slow(node, by_ms * 1_000);
    for other in [1, 2] {
        let faults = [(100..1_000, slow(2, 20)), (200..2_000, slow(other, 50))];
        Run::of(&scenario(&faults, &[500, 1_500, 2_500])).assert_latencies(&[
            140..160,
            100..120,
            // A slow client waits 20 ms before it reads.
            0..25,
        ]);
    }
}

#[test]
fn overlapping_slow_disks_add_their_stated_delays() {
    let slow = |by_ms: u64| FaultKind::SlowDisk(2, by_ms * 1_000);
    let faults = [(100..1_000, slow(40)), (200..2_000, slow(50))];
    // A write may wait for a sync that is in progress, and then for its own.
    Run::of(&scenario(&faults, &[500, 1_500, 2_500])).assert_latencies(&[90..200, 50..120, 0..20]);
}

#[test]
fn fitting_a_scenario_twice_leaves_its_slow_disks_unchanged() {
    let scenario = scenario(&[(100..200, FaultKind::SlowDisk(2, 1_000))], &[]);
    assert_eq!(World::Full.fit(scenario.clone()).faults, scenario.faults);
}

#[test]
fn node_stays_paused_until_the_last_overlapping_pause_ends() {
    let faults = [(100..200, FaultKind::Pause(2)), (150..500, FaultKind::Pause(2))];
    let run = Run::of(&scenario(&faults, &[300, 1_000]));
    run.assert_latencies(&[190..250, 0..50]);
    assert_eq!(run.story.matches("n2 resumed").count(), 1, "{}", run.story);
    assert_eq!(run.story.matches("an overlapping fault continues").count(), 1, "{}", run.story);
}

#[test]
fn node_that_restarts_during_a_pause_starts_paused() {
    let faults = [(100..2_000, FaultKind::Pause(2)), (200..300, FaultKind::Crash(vec![2]))];
    let run = Run::of(&scenario(&faults, &[]));
    let logged = run
        .times_ms(|event| matches!(event, Happened::Said("log", line) if line.starts_with("n2:")));
    assert!(!logged.iter().any(|at| (200..2_000).contains(at)), "{}", run.story);
    assert!(logged.iter().any(|at| *at >= 2_000), "{}", run.story);
}

#[test]
fn stall_diverts_the_next_request_of_each_client() {
    let run = Run::of(&scenario(&[(100..500, FaultKind::Stall(2))], &[50, 200, 300, 600]));
    let nodes: Vec<u32> = run.verdict.history[..4].iter().map(|done| done.node).collect();
    assert_eq!(nodes, [1, 2, 2, 1], "{}", run.story);
}

#[test]
fn storm_delays_writes_according_to_its_loss_rate() {
    let writes_ms: Vec<u64> = (0..8).map(|write| 1_500 + 250 * write).collect();
    let delayed = |loss| {
        let storm = FaultKind::Storm { loss, duplicate: 0, reorder: 0 };
        let run = Run::of(&scenario(&[(100..4_000, storm)], &writes_ms));
        assert!(run.story.contains("connections reset: "), "{}", run.story);
        (0..writes_ms.len()).filter(|index| run.latency_ms(*index) >= 100).count()
    };
    assert_eq!(delayed(0), 0);
    assert!(delayed(400) >= 4);
}

#[test]
fn flapping_partition_is_off_during_its_last_period() {
    let run = Run::of(&scenario(&[(100..700, FaultKind::Flapping(vec![2], 300))], &[200, 500]));
    run.assert_latencies(&[190..250, 0..50]);
}

#[test]
fn partition_also_separates_a_node_that_joins_later() {
    let mut scenario = scenario(&[(100..3_000, FaultKind::Partition(vec![1, 2, 3]))], &[]);
    scenario.changes = vec![ChangeAsked { at_ms: 200, kind: ChangeKind::Join }];
    let run = Run::of(&scenario);
    let mentions = run.times_ms(|event| {
        matches!(event, Happened::Said("log", line) if line.starts_with("n1:") && line.contains("n4"))
    });
    assert!(mentions.first().is_some_and(|at| *at >= 3_000), "{}", run.story);
}

#[test]
fn bit_rot_reports_no_damage_and_ends_at_healing() {
    let intact = Run::of(&scenario(&[(100..60_000, FaultKind::Rot(2))], &[]));
    assert!(intact.story.contains("n2's disk stays intact"), "{}", intact.story);
    assert!(matches!(intact.starts_ms(2)[..], [4_000..=4_002]), "{}", intact.story);
    let damaged = Run::of(&scenario(&[(500..1_000, FaultKind::Rot(2))], &[100, 150, 200, 250]));
    assert!(matches!(damaged.verdict.history[0].outcome, Outcome::Ok(_)), "{}", damaged.story);
    assert!(!damaged.story.contains("stays intact"), "{}", damaged.story);
}
