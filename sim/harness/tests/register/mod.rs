//! The `register::Protocol` interface: the harness finds, reports and replays a bug, and the fixed version passes.

pub(crate) mod abd;

use std::time::Duration;

use abd::{Abd, Flaw, run_flawed};
use harness::low_level::{
    fault::FaultKind,
    register,
    run::{Verdict, run},
    scenario::{
        Scenario,
        script::{ScriptStep, Wire},
    },
    search::search,
    shrink::{Budget, shrink},
    story::story,
    sweep::{Sweep, SweepResult, sweep},
    system::ScenarioOf,
    tally::{CoverageAssertion, Topic},
};

fn run_buggy(scenario: &ScenarioOf<Abd>, keep_text: bool) -> Verdict<Abd> {
    run_flawed(Flaw::NoWriteBack, scenario, keep_text)
}

fn swept(seeds: u64, stop_at_first: bool) -> SweepResult {
    sweep_with_jobs(2, 0, seeds, stop_at_first)
}

fn sweep_with_jobs(jobs: usize, from: u64, seeds: u64, stop_at_first: bool) -> SweepResult {
    let config = Sweep { from, seeds, jobs, stop_at_first, logs: None };
    sweep(&config, |seed, _| run::<Abd>(&register::scenario(seed, 5), false), |_| {}).unwrap()
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn sweep_hash_is_independent_of_job_count() {
    let hash = |jobs, from| sweep_with_jobs(jobs, from, 30, false).hash;
    assert_eq!(hash(1, 0), hash(4, 0));
    assert_ne!(hash(1, 0), hash(1, 1));
}

#[test]
fn register_bug_is_found_reported_and_replayed_exactly() {
    let fails = |seed: &u64| run_buggy(&register::scenario(*seed, 5), false).violation.is_some();
    let seed = (0..1_000).find(fails).expect("a thousand seeds are enough");
    let scenario = register::scenario(seed, 5);
    let verdict = run_buggy(&scenario, true);

    assert_eq!(verdict.violation.as_ref().unwrap().property, "NeverBack");
    let trace = story::<Abd>(&scenario, &verdict, 100);
    assert!(trace.starts_with(&format!("seed {seed}: 5 nodes; 100 operations")), "{trace}");
    assert!(trace.contains("FAILED NeverBack: op "), "{trace}");
    assert!(trace.lines().any(|line| line.starts_with('>')), "{trace}");

    // The scenario also replays from its serialized form.
    let parsed = Scenario::parse(&scenario.text()).unwrap();
    let lines = scenario.text();
    let lines =
        lines.lines().filter(|line| line.contains("(client: ") && line.contains("action: "));
    assert_eq!(lines.count(), scenario.operations.len(), "each operation has one line");
    let again = run_buggy(&parsed, true);
    assert_eq!((again.text, again.hash), (verdict.text, verdict.hash));

    // The write-back fixes this scenario.
    assert_eq!(run::<Abd>(&scenario, false).violation, None);
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn fixed_register_passes_sweep_and_coverage_assertions() {
    let swept = swept(2_000, false);
    assert!(swept.failed.is_empty(), "{:?}", swept.failed);

    let mut gates = CoverageAssertion::usual();
    gates.push(CoverageAssertion::new(Topic::Operation, "put ok"));
    gates.push(CoverageAssertion::new(Topic::Operation, "get ok"));
    gates.push(CoverageAssertion::new(Topic::Operation, "no answer"));
    assert_eq!(swept.tally.missing(&gates), Vec::<String>::new());
}

/// Scripts a put through n1 that reaches only n1 and n2, then a get through n3 that reads n3 and n1.
#[test]
fn script_controls_every_delivery() {
    let mut scenario = register::scenario(0, 3);
    scenario.faults.clear();
    scenario.operations.truncate(2);
    for (operation, (client, node, action)) in scenario
        .operations
        .iter_mut()
        .zip([(0, 1, register::Action::Put), (1, 3, register::Action::Get)])
    {
        operation.client = client;
        operation.node = node;
        operation.action = action;
    }

    let value = "(1700000000000001, 1)";
    let wire = |from, to, says: String| Wire { from, to, says, after: 0 };
    let write = |to| wire(1, to, format!("Write(0, {value})"));
    let written = |from| wire(from, 1, format!("Written(0, {value})"));
    let found = |from, value| wire(from, 3, format!("Found(1, {value})"));
    use ScriptStep::{Ask, Deliver, Lose};
    scenario.script = vec![
        Ask(0),
        Deliver(write(1)),
        Deliver(write(2)),
        Lose(write(3)),
        Deliver(written(1)),
        Deliver(written(2)),
        Ask(1),
        Deliver(wire(3, 3, "Read(1)".into())),
        Deliver(found(3, "(0, 0)")),
        Deliver(wire(3, 1, "Read(1)".into())),
        Deliver(found(1, value)),
    ];

    let verdict = run_buggy(&scenario, true);
    assert_eq!(verdict.violation, None, "{}", verdict.text.unwrap());
    let answers: Vec<_> = verdict.history.iter().map(|done| done.outcome.answer()).collect();
    assert_eq!(answers, [Some(&(1_700_000_000_000_001, 1)); 2]);

    // A step that cannot be executed is reported.
    scenario.script.push(Deliver(write(3)));
    let violation = run_buggy(&scenario, false).violation.unwrap();
    assert_eq!(violation.property, "script");
    assert!(
        violation.what.starts_with("step 11 cannot be executed: no such message is pending"),
        "{violation}"
    );
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn shrinking_is_minimal_and_independent_of_job_count() {
    let mut all = (0..1_000).map(|seed| {
        let mut scenario = register::scenario(seed, 5);
        // A crash point counts steps, so shrinking could not remove the operations before it.
        scenario.faults.retain(|fault| !matches!(fault.kind, FaultKind::CrashPoint { .. }));
        scenario
    });
    let scenario = all.find(|candidate| run_buggy(candidate, false).violation.is_some());
    let scenario = scenario.expect("a thousand seeds are enough");

    let shrink = |jobs| {
        let budget = Budget { time: Duration::from_secs(600), jobs };
        shrink::<Abd>(&scenario, budget, run_buggy, |_| {}).expect("the scenario fails")
    };
    let one = shrink(1);
    let several = shrink(3);

    assert!(one.is_done);
    assert!(several.is_done);
    assert_eq!(one.scenario, several.scenario);

    // The minimal case is an in-flight put, a get that observes it, and a get that does not.
    let Scenario { operations, faults, network, .. } = &one.scenario;
    assert!(operations.len() <= 3, "{}", one.scenario.text());
    assert!(faults.is_empty(), "{}", one.scenario.text());
    assert!(network.schedule.as_ref().is_some_and(|schedule| schedule.len() <= 5), "{network:?}");

    let parsed = Scenario::parse(&one.scenario.text()).unwrap();
    let violation = run_buggy(&parsed, false).violation.unwrap();
    assert_eq!(violation.property, "NeverBack");

    // The fixed nodes pass, so there is nothing to shrink.
    let budget = Budget { time: Duration::from_secs(600), jobs: 1 };
    assert!(harness::low_level::shrink::shrink::<Abd>(&scenario, budget, run, |_| {}).is_none());
}

#[test]
fn silence_and_misuse_fail_with_a_message() {
    let scenario = register::scenario(0, 3);
    let silent = run_flawed(Flaw::Silent, &scenario, false).violation.unwrap();
    assert_eq!(silent.property, "liveness", "{silent}");
    assert!(silent.what.contains("latency of up to"), "{silent}");

    let ticket = run_flawed(Flaw::UnknownTicket, &scenario, false).violation.unwrap();
    assert_eq!(ticket.property, "misuse", "{ticket}");
    assert!(ticket.what.contains("ticket 100"), "{ticket}");

    let node = run_flawed(Flaw::UnknownNode, &scenario, false).violation.unwrap();
    assert_eq!(node.property, "misuse", "{node}");
    assert!(node.what.contains("to n9"), "{node}");

    for (nodes, message) in [(0, "no nodes"), (2, "refers to n3")] {
        let mut scenario = scenario.clone();
        scenario.cluster.nodes = nodes;
        let violation = run::<Abd>(&scenario, false).violation.unwrap();
        assert!(violation.what.contains(message), "{violation}");
    }
}

#[test]
fn sweep_keeps_a_violation_that_a_rerun_lacks() {
    let config = Sweep { from: 0, seeds: 1, jobs: 1, stop_at_first: true, logs: None };
    let run =
        |seed, keep_text| run_flawed(Flaw::FailsOnce, &register::scenario(seed, 3), keep_text);
    let violation = sweep(&config, run, |_| {}).unwrap().failed.remove(0).violation;
    assert!(violation.what.contains("only the first run fails"), "{violation}");
    assert_eq!(violation.also, ["determinism"]);
}

#[test]
#[ignore = "prints an expected failure; run by `cargo verify --all`"]
fn search_reports_a_failing_seed() {
    // Validation would refuse this scenario, so its run fails.
    let without_nodes = |seed| {
        let mut scenario = register::scenario(seed, 3);
        scenario.cluster.nodes = 0;
        scenario
    };
    assert!(!search::<Abd>(0..5, without_nodes, "").unwrap());
    assert!(search::<Abd>(0..5, |seed| register::scenario(seed, 3), "").unwrap());
}
