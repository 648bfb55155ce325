//! Shrinking: the store's guarantees hold in any subset of a scenario that stays within the fault budget.

use std::{sync::OnceLock, time::Duration};

use kv::core::quorum::Level;
use sim::{
    generate::{self, is_fair},
    runner::nodes::run_caught,
    scenario::{Action, Scenario},
    system::{Store, Verdict},
};
use sim_engine::{
    Random, Violation,
    low_level::{
        shrink::{Budget, Shrinkable as _, shrink},
        story::story,
        tally::Topic,
    },
};

const AMPLE_BUDGET: Budget = Budget { time: Duration::from_secs(3_600), jobs: 1 };

/// Keeps a random subsequence of `list`.
fn keep_random_subset<T>(list: &mut Vec<T>, random: &mut Random) {
    let share = f64::from(random.random_range(0..=4)) / 4.0;
    list.retain(|_| random.random_bool(share));
}

fn reduce_randomly(scenario: &mut Scenario, random: &mut Random) {
    keep_random_subset(&mut scenario.changes, random);
    keep_random_subset(&mut scenario.faults, random);
    keep_random_subset(&mut scenario.operations, random);
    for _ in 0..random.random_range(0..5) {
        let clusters = Store::simpler_clusters(&scenario.cluster, scenario.cluster.nodes);
        let index = random.random_range(0..clusters.len());
        scenario.cluster = clusters[index].clone();
    }
}

#[test]
fn scenario_subset_within_fault_budget_passes() {
    check_subsets(30);
}

#[test]
#[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
fn scenario_subset_campaign_passes() {
    check_subsets(150);
}

fn check_subsets(seeds: u64) {
    let mut checked = 0;
    let mut random = Random::new(0, "parts");
    for seed in 0..seeds {
        let mut scenario = generate::scenario(seed, &generate::Fixed::default());
        assert!(is_fair(&scenario), "seed {seed} exceeds the fault budget before reduction");
        reduce_randomly(&mut scenario, &mut random);
        // Skip scenarios that would fail validation if loaded from a file.
        if is_fair(&scenario) && Scenario::parse(&scenario.text()).is_ok() {
            checked += 1;
            let violation = run_caught(&scenario, false).violation;
            assert_eq!(violation, None, "{}", scenario.text());
        }
    }
    assert!(checked > seeds / 2, "{checked} of {seeds} scenarios are within the fault budget");
}

/// The shrinker enlarges the ring, which must not turn a real violation of P1 into a transfer that merely needs more time.
#[test]
fn fault_budget_excludes_transfers_that_cannot_end_in_time() {
    let text = include_str!("../../regressions/slow_pull_keeps_ring_joint.ron");
    let mut scenario = Scenario::parse(text).unwrap();
    assert!(is_fair(&scenario));
    scenario.converge_within_ms = 120_000;
    // First the round trips are too slow, and then the timer.
    for (latency_us, pull_every_us) in [((30_000, 80_000), 20_000), ((100, 100), 400_000)] {
        scenario.network.usual.latency_us = latency_us;
        scenario.cluster.config.pull_every.0 = pull_every_us;
        let violation = run_caught(&scenario, false).violation.unwrap();
        assert!(violation.what.ends_with("is joint"), "{violation:?}");
        assert!(!is_fair(&scenario), "{}", scenario.text());
    }
}

/// The shrinker must not spend its budget on settings and fault times while hundreds of operations remain.
#[test]
fn shrinker_removes_irrelevant_operations_first() {
    let mut all = (0..).map(|seed| generate::scenario(seed, &generate::Fixed::default()));
    let large = all
        .find(|candidate| candidate.operations.len() > 500 && candidate.faults.len() > 5)
        .unwrap();
    let written = large.operations[300..]
        .iter()
        .find(|operation| operation.action.written().flatten().is_some());
    let culprit = &written.unwrap().action;
    let run = |scenario: &Scenario, _| {
        let fails = scenario.operations.iter().any(|operation| operation.action == *culprit);
        let violation = fails.then(|| Violation::new("P0", "the culprit was written".to_string()));
        Verdict { violation, ..Verdict::default() }
    };
    let runs = OnceLock::new();
    let small = shrink(&large, AMPLE_BUDGET, run, |best| {
        if best.scenario.operations.len() == 1 {
            runs.get_or_init(|| best.runs);
        }
    });
    assert!(small.is_some_and(|small| small.is_done && small.scenario.faults.is_empty()));
    assert!(runs.get().is_some_and(|runs| *runs < 50), "{runs:?} runs");
}

#[test]
fn shrinker_shortens_keys_and_values_and_drops_ttls() {
    let mut scenario = generate::scenario(0, &generate::Fixed::default());
    let key = "{tag}a long key".to_string();
    let value = format!("culprit{}", ".".repeat(99));
    scenario.operations[0].action = Action::PutFor(key, value, 7, Level::Quorum);
    let run = |scenario: &Scenario, _| {
        let mut values =
            scenario.operations.iter().filter_map(|operation| operation.action.written().flatten());
        let fails = values.any(|value| value.starts_with("culprit"));
        let violation = fails.then(|| Violation::new("P0", "the culprit was written".to_string()));
        Verdict { violation, ..Verdict::default() }
    };
    let small = shrink(&scenario, AMPLE_BUDGET, run, |_| {}).unwrap().scenario;
    let actions: Vec<Action> =
        small.operations.into_iter().map(|operation| operation.action).collect();
    assert_eq!(actions, [Action::Put("a".into(), "culprit".into(), Level::Quorum)]);
}

/// Checks real runs against two properties that the store does not guarantee. The snapshots change with the protocol.
#[test]
fn shrunk_trace_fits_a_screen() {
    for (name, event) in
        [("stale_read", "stale read at one"), ("lost_update", "lost update between coordinators")]
    {
        let run = |scenario: &Scenario, keep_text| {
            let mut verdict = run_caught(scenario, keep_text);
            if verdict.tally.count(Topic::Event, event) > 0 {
                let mut actions = scenario.operations.iter().map(|operation| &operation.action);
                let weak_read = actions.find(|action| matches!(action, Action::Get(_, Level::One)));
                let key = weak_read.unwrap_or(&scenario.operations[0].action).key();
                verdict.violation =
                    Some(Violation::new("not promised", event.to_string()).about(key));
            }
            verdict
        };
        let mut all = (0..1_000).map(generate::focus::scenario);
        let large = all.find(|candidate| {
            candidate.changes.is_empty() && run(candidate, false).violation.is_some()
        });
        let small = shrink(&large.unwrap(), AMPLE_BUDGET, run, |_| {}).unwrap();
        let trace = story::<Store>(&small.scenario, &run(&small.scenario, true), 100);
        assert!(small.is_done, "{trace}");
        assert!(trace.lines().count() <= 50, "{trace}");
        assert!(trace.starts_with("scenario: "), "no seed replays a shrunk scenario\n{trace}");
        insta::assert_snapshot!(name, trace);
    }
}
