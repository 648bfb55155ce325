//! Tests of the lock example: the harness finds its bug, and the fixed version passes.

#[allow(dead_code, reason = "the tests do not call the example's main")]
#[path = "../examples/lock.rs"]
mod example;

use example::{Lock, scenario};
use harness::low_level::{run::run, scenario::Scenario, story::story};

#[test]
fn lock_bug_is_found_reported_and_fixed_by_a_journal() {
    let fails = |seed: &u64| run::<Lock<false>>(&scenario(*seed, 3), false).violation.is_some();
    let seed = (0..5_000).find(fails).expect("five thousand seeds are enough");
    let scenario = scenario(seed, 3);

    let verdict = run::<Lock<false>>(&scenario, true);
    assert_eq!(verdict.violation.as_ref().unwrap().property, "OneHolder");
    let trace = story::<Lock<false>>(&scenario, &verdict, 100);
    assert!(trace.contains(" crash"), "{trace}");
    assert!(trace.contains("n1 stops"), "{trace}");
    assert!(trace.contains("FAILED OneHolder: op "), "{trace}");

    let parsed = Scenario::parse(&scenario.text()).unwrap();
    assert_eq!(run::<Lock<false>>(&parsed, true).text, verdict.text);

    assert_eq!(run::<Lock<true>>(&scenario, false).violation, None);
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn journaled_lock_passes_many_seeds() {
    for seed in 0..1_000 {
        assert_eq!(run::<Lock<true>>(&scenario(seed, 3), false).violation, None, "seed {seed}");
    }
}
