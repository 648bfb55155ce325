//! The harness passes the correct raft-rs node, and finds each planted bug.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use harness::{Failure, Sim};
use raft_example::{LOCAL_READ, NO_BUG, RaftKv, SEND_BEFORE_FSYNC, UNSEEDED};

fn leader_terms<const BUG: u8>(nodes: &[&RaftKv<BUG>]) -> Vec<u64> {
    nodes.iter().filter_map(|node| node.leader_term()).collect()
}

fn sim<const BUG: u8>() -> Sim<RaftKv<BUG>> {
    Sim::new().always("one leader per term", |nodes| {
        let terms = leader_terms(nodes);
        BTreeSet::from_iter(&terms).len() == terms.len()
    })
}

/// Finds a bug, checks that it is shrunk and replays, and keeps its report in `target/tmp`.
fn find<const BUG: u8>(report: &str) -> Box<Failure> {
    let directory = tempfile::tempdir().unwrap();
    // Shrinking ends by itself within seconds. The long limit is for loaded machines.
    let buggy = sim::<BUG>().seeds(2000).shrink_for(Duration::from_secs(300));
    let buggy = buggy.directory(directory.path());
    let failure = buggy.run().expect_err("the bug is found");
    println!("{failure}");

    let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join(report);
    fs::copy(failure.report.as_ref().expect("there is a report"), kept).unwrap();

    let scenario = failure.scenario.as_ref().expect("the scenario is saved");
    let requests = fs::read_to_string(scenario).unwrap().matches("client:").count();
    assert!((1..=10).contains(&requests), "{requests} of 120 requests remain");

    assert_eq!(buggy.replay(scenario).unwrap_err().violation.property, failure.violation.property);
    let correct = sim::<NO_BUG>().directory(directory.path());
    correct.replay(scenario).expect("the correct node passes the same scenario");
    failure
}

#[test]
fn correct_node_is_linearizable_live_and_deterministic() {
    sim::<NO_BUG>()
        .nodes(3..=5)
        .sometimes("a deposed leader still leads", |nodes| leader_terms(nodes).len() > 1)
        .tolerates(1)
        .seeds(40)
        .check();
}

#[test]
fn read_from_the_leaders_state_is_found_and_shrunk() {
    assert_eq!(find::<LOCAL_READ>("local-read.html").violation.property, "linearizability");
}

#[test]
fn send_before_fsync_is_found_and_shrunk() {
    let failure = find::<SEND_BEFORE_FSYNC>("send-before-fsync.html");
    // A node that forgets what it acknowledged loses a write, votes twice, or fails an assertion of raft-rs.
    let symptoms = ["linearizability", "one leader per term", "invariant"];
    assert!(symptoms.contains(&failure.violation.property), "{failure}");
}

#[test]
fn unseeded_election_timeouts_are_reported_as_nondeterministic() {
    for _ in 0..2 {
        let directory = tempfile::tempdir().unwrap();
        let sim = sim::<UNSEEDED>().seeds(4).directory(directory.path());
        let failure = sim.run().expect_err("a nondeterministic system never passes");

        println!("{failure}");
        assert_eq!(failure.violation.property, "determinism");
    }
}
