//! Tests of the register example: the harness finds, reports and replays its bug, and the fixed version passes.

#[allow(dead_code, reason = "the tests do not call the example's main")]
#[path = "../examples/register.rs"]
mod example;

use std::time::Duration;

use example::Node;
use harness::{
    fault::FaultKind,
    register::{self, Register},
    run::run,
    scenario::{
        Scenario,
        script::{ScriptStep, Wire},
    },
    shrink::{Budget, shrink},
    story::story,
    sweep::{Sweep, Swept, sweep},
    tally::{Gate, Topic},
};

type Mistaken = Register<Node<false>>;
type Mended = Register<Node<true>>;

fn swept(seeds: u64, stop_at_first: bool) -> Swept {
    swept_by(2, 0, seeds, stop_at_first)
}

fn swept_by(jobs: usize, from: u64, seeds: u64, stop_at_first: bool) -> Swept {
    let what = Sweep { from, seeds, jobs, stop_at_first, logs: None };
    sweep(&what, |seed, _| run::<Mended>(&register::scenario(seed, 5), false), |_| {}).unwrap()
}

#[test]
fn the_same_seeds_have_the_same_hash_however_many_run_at_a_time() {
    let hash = |jobs, from| swept_by(jobs, from, 30, false).hash;
    assert_eq!(hash(1, 0), hash(4, 0));
    assert_ne!(hash(1, 0), hash(1, 1));
}

#[test]
fn the_example_is_as_short_as_the_documents_say() {
    assert!(include_str!("../examples/register.rs").lines().count() < 100);
}

#[test]
fn the_mistake_is_found_told_and_replayed_byte_for_byte() {
    let fails =
        |seed: &u64| run::<Mistaken>(&register::scenario(*seed, 5), false).violation.is_some();
    let seed = (0..1_000).find(fails).expect("a thousand seeds are enough");
    let scenario = register::scenario(seed, 5);
    let verdict = run::<Mistaken>(&scenario, true);
    assert_eq!(verdict.violation.as_ref().unwrap().property, "NeverBack");
    let told = story::<Mistaken>(&scenario, &verdict, 100);
    assert!(told.starts_with(&format!("seed {seed}: 5 nodes; 100 operations")), "{told}");
    assert!(told.contains("FAILED NeverBack: op "), "{told}");
    assert!(told.lines().any(|line| line.starts_with('>')), "{told}");
    // The scenario also replays from its serialized form.
    let read = Scenario::parse(&scenario.text()).unwrap();
    let again = run::<Mistaken>(&read, true);
    assert_eq!((again.text, again.hash), (verdict.text, verdict.hash));
    // The write-back fixes this scenario.
    assert_eq!(run::<Mended>(&scenario, false).violation, None);
}

#[test]
fn with_the_write_back_many_seeds_hold_and_all_that_may_happen_does() {
    let swept = swept(2_000, false);
    assert!(swept.failed.is_empty(), "{:?}", swept.failed);
    let mut gates = Gate::usual();
    // These scenarios have no clock faults, stalls, simulated disks or stale node, and the idle operator sends no audit
    // while nodes stay partitioned.
    let never = [
        "clock jump",
        "pause with requests",
        "rot",
        "full disk",
        "slow disk",
        "withheld",
        "the others did without those who stayed cut off",
    ];
    gates.retain(|gate| !never.contains(&gate.name().as_str()));
    gates.push(Gate::new(Topic::Operation, "put ok"));
    gates.push(Gate::new(Topic::Operation, "get ok"));
    gates.push(Gate::new(Topic::Operation, "no answer"));
    assert_eq!(swept.tally.missing(&gates), Vec::<String>::new());
}

/// Scripts a put through n1 that reaches only n1 and n2, then a get through n3 that reads n3 and n1.
#[test]
fn a_script_leaves_nothing_to_chance() {
    let mut scenario = register::scenario(0, 3);
    scenario.faults.clear();
    scenario.operations.truncate(2);
    for (operation, (client, node, action)) in scenario
        .operations
        .iter_mut()
        .zip([(0, 1, register::Action::Put), (1, 3, register::Action::Get)])
    {
        (operation.client, operation.node, operation.action) = (client, node, action);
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
    let verdict = run::<Mistaken>(&scenario, true);
    assert_eq!(verdict.violation, None, "{}", verdict.text.unwrap());
    let answers: Vec<_> = verdict.history.iter().map(|done| done.outcome.answer()).collect();
    assert_eq!(answers, [Some(&(1_700_000_000_000_001, 1)); 2]);
    // A step that cannot be executed is reported.
    scenario.script.push(Deliver(write(3)));
    let violation = run::<Mistaken>(&scenario, false).violation.unwrap();
    assert_eq!(violation.property, "script");
    assert!(
        violation.what.starts_with("step 11 cannot be executed: no such message is pending"),
        "{violation}"
    );
}

#[test]
fn what_fails_is_made_small_and_the_same_however_many_attempts_run_at_a_time() {
    let mut all = (0..1_000).map(|seed| {
        let mut scenario = register::scenario(seed, 5);
        // A crash point counts steps, so shrinking could not remove the operations before it.
        scenario.faults.retain(|fault| !matches!(fault.kind, FaultKind::CrashPoint { .. }));
        scenario
    });
    let scenario = all.find(|it| run::<Mistaken>(it, false).violation.is_some());
    let scenario = scenario.expect("a thousand seeds are enough");
    let shrink = |jobs| {
        let budget = Budget { time: Duration::from_secs(600), jobs };
        shrink::<Mistaken>(&scenario, budget, run, |_| {}).expect("the scenario fails")
    };
    let (one, several) = (shrink(1), shrink(3));
    assert!(one.is_done && several.is_done);
    assert_eq!(one.scenario, several.scenario);
    // The minimal case is an in-flight put, a get that observes it, and a get that does not.
    let Scenario { operations, faults, network, .. } = &one.scenario;
    assert!(operations.len() <= 3 && faults.is_empty(), "{}", one.scenario.text());
    assert!(network.schedule.as_ref().is_some_and(|few| few.len() <= 5), "{network:?}");
    let read = Scenario::parse(&one.scenario.text()).unwrap();
    let violation = run::<Mistaken>(&read, false).violation.unwrap();
    assert_eq!(violation.property, "NeverBack");
    // The fixed nodes pass, so there is nothing to shrink.
    let budget = Budget { time: Duration::from_secs(600), jobs: 1 };
    assert!(harness::shrink::shrink::<Mended>(&scenario, budget, run, |_| {}).is_none());
}
