//! Tests that simulated runs of model-sized clusters are also runs of the model, step by step.

use std::sync::Arc;

use kv::core::{ring::Ring, time::Micros};
use model::trace::{follow, tamper_with_clock, tamper_with_message};
use sim::{
    generate::{self, Fixed},
    operator::StoreOperator,
    runner::nodes,
    scenario::{Scenario, Tuning},
    system::trace::{Given, TraceStep},
};
use sim_engine::low_level::operator::Operator as _;

const SEEDS: u64 = 200;

/// Returns a seed's scenario, restricted to three single-shard nodes on one ring.
fn scenario(seed: u64) -> Scenario {
    let fixed =
        Fixed { nodes: Some(3), replication: Some(3), operations: Some(60), ..Fixed::default() };
    let mut scenario = generate::scenario(seed, &fixed);
    scenario.cluster.config.shards = 1;
    scenario.cluster.shards.clear();
    scenario.cluster.tuning = Tuning::default();

    // Models have no failure detector, since no guarantee depends on it.
    scenario.cluster.config.detect_every = Micros(0);
    // Models have no disk: entries that are not durable are lost.
    scenario.cluster.journal = None;
    scenario.cluster.opened = 0;
    // Models have no pauses, and no run lasts an hour.
    scenario.cluster.config.pause_after = Micros::from_millis(3_600_000);

    scenario.changes = Vec::new();
    scenario.stale = None;
    scenario
}

/// Returns the ring with which the scenario's nodes start.
fn ring(scenario: &Scenario) -> Arc<Ring> {
    StoreOperator::new(scenario).birth()
}

/// Records the steps of a run. Property violations are left to the simulation's own tests.
fn recorded(seed: u64) -> (Scenario, Vec<TraceStep>) {
    let scenario = scenario(seed);
    let trace = nodes::run_recorded(&scenario);
    (scenario, trace)
}

#[test]
fn each_step_of_a_simulated_run_is_one_of_the_model() {
    let mut steps = 0;
    let mut messages = 0;
    let mut crashes = 0;
    let mut timers = 0;

    for seed in 0..SEEDS {
        let (scenario, trace) = recorded(seed);
        assert_eq!(ring(&scenario).size(), scenario.cluster.slots);
        let followed = follow(&trace, &scenario.cluster.config, &ring(&scenario));
        assert_eq!(followed, Ok(trace.len()), "seed {seed}");

        steps += trace.len();
        let count =
            |wanted: fn(&Given) -> bool| trace.iter().filter(|step| wanted(&step.given)).count();
        messages += count(|given| matches!(given, Given::Message(..)));
        crashes += count(|given| matches!(given, Given::Crash));
        timers += count(|given| matches!(given, Given::Timer(..)));
    }

    println!(
        "{SEEDS} seeds: {steps} steps, {messages} messages, {timers} timers, {crashes} crashes"
    );
    assert!(messages > 0, "the runs were empty");
    assert!(timers > 0, "the runs were empty");
    assert!(crashes > 0, "the runs were empty");
}

#[test]
fn trace_check_detects_altered_message_and_clock() {
    // Each alters a trace, and returns whether the trace had anything to alter.
    let tampers: [fn(&mut [TraceStep]) -> bool; 2] = [tamper_with_message, tamper_with_clock];
    for tamper in tampers {
        let mut found = 0;
        for seed in 0..20 {
            let (scenario, mut trace) = recorded(seed);
            if tamper(&mut trace) {
                follow(&trace, &scenario.cluster.config, &ring(&scenario)).unwrap_err();
                found += 1;
            }
        }
        assert!(found > 10, "only {found} of 20 traces could be altered");
    }
}
