//! Hand-built scenarios for situations that random seeds rarely or never reach.

use kv::core::quorum::Level;
use sim::{
    generate::{self, Fixed},
    properties::catalog::Guarantee,
    runner::nodes::run,
    scenario::{Action, ChangeAsked, ChangeKind, Operation, Plan, Scenario, World},
    system::{Store, Verdict},
};
use sim_engine::low_level::{
    fault::{Fault, FaultKind},
    plan::PlannedFault,
    story::story,
    tally::{Sometimes, Topic},
    world::network::{Link, Network},
};

/// Builds a fault-free scenario with R = 3 on a fast network, with the seed's settings and clients.
fn fault_free(seed: u64, nodes: u32, operations: usize) -> Scenario {
    let replication = Some(3);
    let operations = Some(operations);
    let fixed = Fixed { nodes: Some(nodes), replication, operations, ..Fixed::default() };
    let mut scenario = generate::scenario(seed, &fixed);
    scenario.cluster.slots = 256;
    for operation in scenario.operations.iter_mut() {
        operation.node = 1 + operation.node % nodes;
    }
    let link = Link { latency_us: (50, 200), loss: 0, duplicate: 0, reorder: 0 };
    let (faults, changes, cut_off) = Default::default();
    Scenario { network: Network::of(link), faults, changes, stale: None, cut_off, ..scenario }
}

fn assert_passes(scenario: &Scenario) -> Verdict {
    let verdict = run(scenario, false);
    if verdict.violation.is_some() {
        panic!("{}\n{}", story::<Store>(scenario, &run(scenario, true), 100), scenario.text());
    }
    verdict
}

fn happened(verdict: &Verdict, event: Sometimes) -> bool {
    verdict.tally.count(Topic::Event, event.into()) > 0
}

/// Crashes a node at every point of every step under load, one run per point. Returns the number of points.
fn crash_everywhere(base: &Scenario, node: u32, at_ms: u64) -> usize {
    let mut steps = 0;
    let mut outputs = 0;
    let mut scenario = base.clone();
    let mut points = 0;
    loop {
        let kind = FaultKind::CrashPoint { node, steps, outputs };
        scenario.faults = vec![Fault { at_ms, for_ms: base.heal_at_ms, kind }];
        let verdict = assert_passes(&scenario);
        if happened(&verdict, Sometimes::StepCutShort) {
            outputs += 1;
        } else if happened(&verdict, Sometimes::CrashAfterStep) {
            steps += 1;
            outputs = 0;
        } else {
            return points;
        }
        points += 1;
    }
}

#[test]
fn crash_at_every_point_of_put_delete_and_join() {
    const BEGIN_MS: u64 = 100;
    let mut base = fault_free(0, 3, 1);
    let config = &mut base.cluster.config;
    config.shards = 1;
    config.page = 256;
    base.cluster.slots = 32;
    base.cluster.sync_us = (50, 500);
    base.heal_at_ms = 400;
    base.cluster.shards.clear();
    assert!(base.cluster.journal.is_some(), "torn writes require a journal");
    let to_operation = |(node, action)| Operation { client: 0, after_us: 1_000, node, action };
    let actions = [
        (1, Action::Put("a".into(), "1".into(), Level::Quorum)),
        (2, Action::Put("b".into(), "2".into(), Level::Linearizable)),
        (3, Action::Delete("a".into(), Level::Quorum)),
        (1, Action::Get("a".into(), Level::Quorum)),
        (3, Action::Get("b".into(), Level::Linearizable)),
    ];
    base.operations = actions.map(to_operation).into();
    base.operations[0].after_us = (BEGIN_MS + 1) * 1_000;
    base.changes = vec![ChangeAsked { at_ms: BEGIN_MS + 4, kind: ChangeKind::Join }];
    let baseline = assert_passes(&base);
    assert!(baseline.history.iter().all(|done| done.outcome.answer().is_some()));
    assert_eq!(baseline.tally.count(Topic::Event, "final ring"), 1);
    for node in 1..=4 {
        let points = crash_everywhere(&base, node, BEGIN_MS);
        println!("n{node}: {points} crash points");
        assert!(points > 30, "n{node} has only {points} crash points");
    }
}

#[test]
fn joins_grow_cluster_beyond_twenty_peers() {
    check_twenty_joins(1);
}

#[test]
#[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
fn join_campaign_passes() {
    check_twenty_joins(5);
}

fn check_twenty_joins(seeds: u64) {
    for seed in 0..seeds {
        let mut scenario = fault_free(seed, 3, 200);
        // The ring needs enough slots for every member's tokens.
        scenario.cluster.slots = 1_024;
        let every_ms = scenario.heal_at_ms / 20;
        let join = |index| ChangeAsked { at_ms: index * every_ms, kind: ChangeKind::Join };
        scenario.changes = (0..20).map(join).collect();
        let joined = assert_passes(&scenario).tally.count(Topic::Event, "a process joined");
        assert!(joined >= 20, "seed {seed}: only {joined} joined");
    }
}

#[test]
fn two_owners_are_replaced_concurrently_under_message_loss() {
    check_replacements(10);
}

#[test]
#[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
fn replacement_campaign_passes() {
    check_replacements(50);
}

fn check_replacements(seeds: u64) {
    use ChangeKind::{Join, Leave};
    let mut released = 0;
    for seed in 0..seeds {
        let mut scenario = fault_free(seed, 5, 200);
        scenario.network.usual.loss = 300;
        let to_request = |kind| ChangeAsked { at_ms: scenario.heal_at_ms / 4, kind };
        scenario.changes = [Join, Join, Leave(1), Leave(2)].map(to_request).into();
        released += assert_passes(&scenario).tally.count(Topic::Event, "a member was released");
    }
    assert!(released > seeds, "only {released} of {} members left", 2 * seeds);
}

#[test]
fn repeated_restarts_during_one_way_partition() {
    check_restarts(10);
}

#[test]
#[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
fn restart_campaign_passes() {
    check_restarts(50);
}

fn check_restarts(seeds: u64) {
    let mut restarts = 0;
    for seed in 0..seeds {
        let mut scenario = fault_free(seed, 3, 200);
        let for_ms = scenario.heal_at_ms / 2;
        let crash = |index: u64| Fault {
            at_ms: 100 + index * for_ms / 40,
            for_ms: 1,
            kind: FaultKind::Crash(vec![1]),
        };
        scenario.faults = (0..40).map(crash).collect();
        let one_way = FaultKind::OneWay(vec![1], vec![2, 3]);
        scenario.faults.push(Fault { at_ms: 100, for_ms, kind: one_way });
        restarts += assert_passes(&scenario).tally.count(Topic::Event, Sometimes::Restarted.into());
    }
    assert!(
        restarts > 20 * seeds,
        "only {restarts} of {} restarts recovered journal entries",
        40 * seeds
    );
}

/// Returns whether a dense scenario is one of those for P20, whose only fault makes one member slow.
fn has_slow_member(scenario: &Scenario) -> bool {
    matches!(scenario.faults[..], [Fault { at_ms: 3_000, for_ms: 17_000, .. }])
}

/// In these scenarios the slow member is the key's first replica, and two coordinators, which are not replicas, are idle between
/// their commands.
#[test]
fn idle_coordinator_remembers_a_slow_member() {
    for seed in [99_000_020, 102_000_151] {
        let verdict = run(&generate::dense::scenario(seed), false);
        assert_eq!(verdict.violation, None, "seed {seed}");
        assert!(Guarantee::SlowMinority.checks(&verdict.tally) > 0, "seed {seed}");
    }
}

#[test]
fn slow_member_does_not_slow_the_others_under_any_gray_failure() {
    check_gray_failures(6);
}

#[test]
#[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
fn slow_member_campaign_passes() {
    check_gray_failures(1);
}

/// Runs one in `stride` of eight scenarios, each with twice the delay of the one before.
fn check_gray_failures(stride: usize) {
    let scenarios = (0..1_000).map(generate::dense::scenario).filter(has_slow_member);
    let scenarios: Vec<_> = scenarios.take(8).collect();
    assert_eq!(scenarios.len(), 8);

    for (index, mut scenario) in scenarios.into_iter().enumerate().step_by(stride) {
        let fault = scenario.faults.remove(0);
        let node = fault.kind.nodes()[0];
        let others = Vec::from_iter((1..=scenario.cluster.nodes).filter(|it| *it != node));
        for kind in [
            FaultKind::Slow(node, 2_000 << index),
            FaultKind::SlowDisk(node, 2_000 << index),
            FaultKind::Pause(node),
            FaultKind::StalledFsync(node),
            FaultKind::Clog(vec![node], others.clone()),
            FaultKind::Clog(others.clone(), vec![node]),
        ] {
            let case = format!("scenario {index}, {kind:?}");
            let fault = PlannedFault::new(fault.at_ms * 1_000, fault.for_ms * 1_000, kind);
            let plan = Plan::from(scenario.clone()).with_fault(fault);

            let verdict = World::Node.run_plan(&plan, false);
            assert_eq!(verdict.violation, None, "{case}");
            assert!(Guarantee::SlowMinority.checks(&verdict.tally) > 0, "{case}");
        }
    }
}
