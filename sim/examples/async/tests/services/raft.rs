//! openraft passes, and the mistakes that are planted in its adapter are found.

mod membership;

use async_example::raft::{
    EARLY_ACKNOWLEDGEMENT, RaftKv, SHARED_FIRST_ENTRY, UNCONFIRMED_READ, VOLATILE_VOTE,
};
use harness::{Sim, service::Async};

use crate::{assert_same_logs_in_another_process, minimal_failure, requests};

fn sim() -> Sim<Async<RaftKv>> {
    Sim::new()
}

#[test]
fn openraft_is_linearizable() {
    sim()
        .seeds(30)
        .reaches("a node restarts from a snapshot")
        .reaches("a follower installs a snapshot")
        .converges(|node| node.service().map(RaftKv::contents))
        .check();
}

#[test]
fn openraft_tolerates_a_lost_node() {
    sim().seeds(15).tolerates(1).flag(SHARED_FIRST_ENTRY).check();
}

/// Each node's `initialize` writes a first entry with its own id. The leader's first append conflicts with it, so the
/// followers drop their only membership. If the leader is cut off before it sends its own, they stay learners.
#[test]
fn openraft_loses_its_membership_if_every_node_initializes_and_the_first_leader_is_cut_off() {
    let directory = tempfile::tempdir().unwrap();
    let sim = || sim().tolerates(1).directory(directory.path());
    let scenario = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/first_leader_cut_off.ron");

    let failure = sim().replay(scenario).expect_err("two learners elect no leader");
    assert_eq!(failure.violation.property, "liveness", "{failure}");

    // The same faults are harmless if no first entry conflicts with the leader's.
    sim().flag(SHARED_FIRST_ENTRY).replay(scenario).unwrap();
}

fn assert_found(flag: &'static str) {
    let failure = minimal_failure(sim().flag(flag));
    assert!(["linearizability", "invariant"].contains(&failure.violation.property), "{failure}");
    assert!(requests(&failure) <= 5, "{failure}");
}

#[test]
fn early_acknowledgement_is_found() {
    assert_found(EARLY_ACKNOWLEDGEMENT);
}

#[test]
fn unconfirmed_read_is_found() {
    assert_found(UNCONFIRMED_READ);
}

#[test]
fn volatile_vote_is_found() {
    assert_found(VOLATILE_VOTE);
}

#[test]
fn seeds_give_the_same_logs_in_another_process() {
    assert_same_logs_in_another_process(sim());
}
