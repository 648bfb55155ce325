//! With its defaults and no invariants, the harness finds the classic bugs of Raft, and passes a correct one.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

pub(crate) mod textbook;

use std::time::Duration;

use harness::{Model, Sim, specs::KvRequest};
use tempfile::tempdir;
use textbook::{BUGS, Raft};

/// `docs/results/benchmarks.md` reports this result.
#[test]
#[ignore = "takes too long for CI; run by `cargo verify --long`"]
fn campaign_defaults_find_the_planted_bugs() {
    let is_missed = |bug: &&'static str| {
        let dir = tempdir().unwrap();
        let sim = || Sim::<Raft>::new().nodes(3..=5).directory(dir.path());
        let Err(failure) = sim().flag(bug).shrink_for(Duration::ZERO).run() else { return true };

        let property = failure.violation.property;
        println!("{bug}: {property} at seed {:?}", failure.seed);
        assert!(["linearizability", "liveness"].contains(&property), "{failure}");
        sim().replay(failure.scenario.unwrap()).expect("the correct node passes the same plan");
        false
    };

    assert_eq!(BUGS.into_iter().filter(is_missed).collect::<Vec<_>>(), [""; 0]);
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn correct_node_passes_with_a_node_down() {
    let dir = tempdir().unwrap();
    Sim::<Raft>::new().nodes(3..=5).tolerates(1).seeds(50).directory(dir.path()).check();
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn correct_node_passes_the_defaults() {
    Sim::<Raft>::new().seeds(20).directory(tempdir().unwrap().path()).check();
}

#[test]
#[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
fn correct_node_passes_the_default_campaign() {
    Sim::<Raft>::new().directory(tempdir().unwrap().path()).check();
}

#[test]
#[ignore = "takes too long for CI; run by `cargo verify --long`"]
fn campaign_unanimous_commit_does_not_tolerate_a_failure() {
    let dir = tempdir().unwrap();
    let sim = || Sim::<Raft>::new().flag("unanimous-commit").seeds(5).directory(dir.path());
    let summary = sim().run().unwrap().to_string();
    assert!(summary.contains("no progress was required while a node was down"), "{summary}");

    let model = || {
        let model = Model::<Raft>::new().nodes(3).timeouts(1).tolerates(1).directory(dir.path());
        model.request(1, KvRequest::Put("a".into(), 1)).ordered_links(true)
    };
    model().check();

    let simulated = sim().tolerates(1).shrink_for(Duration::from_secs(600)).run().unwrap_err();
    for failure in [simulated, model().flag("unanimous-commit").run().unwrap_err()] {
        let story = failure.to_string();
        println!("{story}");
        assert_eq!(failure.violation.property, "liveness");
        assert!(story.lines().count() <= 60);
        assert!(story.contains("final state"));
    }
}

#[test]
#[ignore = "takes too long for CI; run by `cargo verify --long`"]
fn campaign_aimed_faults_shrink_like_plain_ones() {
    let dir = tempdir().unwrap();
    let sim = Sim::<Raft>::new().flag("commit-old-term").directory(dir.path());
    // A failure that rests on late duplicates or on a burst of requests needs more of each.
    let sim = sim.without_fault("late duplicate").without_fault("hot spot");

    let failure = sim.shrink_for(Duration::from_secs(600)).run().unwrap_err();
    println!("{failure}");

    let text = std::fs::read_to_string(failure.scenario.unwrap()).unwrap();
    let [faults, requests] = ["at_us:", "action:"].map(|field| text.matches(field).count());
    assert!((1..=10).contains(&faults), "{text}");
    assert!(requests <= 10, "{text}");
}
