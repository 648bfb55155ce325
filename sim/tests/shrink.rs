//! What shrinking may take away: the store keeps its promises in any part of a scenario that is fair.

use std::{sync::OnceLock, time::Duration};

use harness::{
    random::Random,
    shrink::{Budget, Simpler, shrink},
    violation::Violation,
};
use sim::{
    run::run_caught,
    scenario::Scenario,
    store::{Store, Verdict},
    swarm,
};

/// A part of a list, in its order.
fn part<T>(list: &mut Vec<T>, random: &mut Random) {
    let share = f64::from(random.random_range(0..=4)) / 4.0;
    list.retain(|_| random.random_bool(share));
}

fn part_of(scenario: &mut Scenario, random: &mut Random) {
    part(&mut scenario.changes, random);
    part(&mut scenario.faults, random);
    part(&mut scenario.operations, random);
    for _ in 0..random.random_range(0..5) {
        let clusters = Store::simpler_clusters(&scenario.cluster, scenario.cluster.nodes);
        let place = random.random_range(0..clusters.len());
        scenario.cluster = clusters[place].clone();
    }
}

#[test]
fn a_part_of_a_scenario_that_is_fair_holds_too() {
    let (mut run, mut random) = (0, Random::new(0, "parts"));
    for seed in 0..150 {
        let mut scenario = swarm::scenario(seed, &swarm::Fixed::default());
        assert!(Store::is_fair(&scenario), "seed {seed} is not fair itself");
        part_of(&mut scenario, &mut random);
        // As from a file: what makes no sense is not run.
        if Store::is_fair(&scenario) && Scenario::parse(&scenario.text()).is_ok() {
            run += 1;
            let violation = run_caught(&scenario, false).violation;
            assert_eq!(violation, None, "{}", scenario.text());
        }
    }
    assert!(run > 75, "{run} of 150 are fair");
}

/// Found with planted bugs: the budget went into settings and the times of faults, and hundreds of operations stayed.
#[test]
fn operations_that_have_no_part_in_a_failure_go_within_the_first_runs() {
    let mut all = (0..).map(|seed| swarm::scenario(seed, &swarm::Fixed::default()));
    let large = all.find(|it| it.operations.len() > 500 && it.faults.len() > 5).unwrap();
    let written = large.operations[300..].iter().find(|it| it.action.written().flatten().is_some());
    let culprit = &written.unwrap().action;
    let run = |scenario: &Scenario, _| {
        let fails = scenario.operations.iter().any(|operation| operation.action == *culprit);
        let violation = fails.then(|| Violation::new("P0", "it was written".to_string()));
        Verdict { violation, ..Verdict::default() }
    };
    let (budget, runs) = (Budget { time: Duration::from_secs(3_600), jobs: 1 }, OnceLock::new());
    let small = shrink::<Store>(&large, budget, run, |best| {
        if best.scenario.operations.len() == 1 {
            runs.get_or_init(|| best.runs);
        }
    });
    assert!(small.is_some_and(|small| small.is_done && small.scenario.faults.is_empty()));
    assert!(runs.get().is_some_and(|runs| *runs < 50), "{runs:?} runs");
}
