//! openraft passes with membership changes and clients that keep sessions, and the mistakes that are planted in both are found.

use std::collections::BTreeSet;

use async_example::raft::{
    RENUMBERED_RETRY, REUSED_SESSION, SERVER_ROLE, SPARE_BOOTSTRAPS, Server, add_voter,
    remove_voter, run_client,
};
use harness::{Failure, Role, Roles, Sim, service::Async, specs::Kv};

use crate::{assert_same_logs_of_seeds, minimal_failure, requests};

fn sim() -> Sim<Roles> {
    let servers = Role::<Async<Server>>::new(SERVER_ROLE, 3..=3)
        .spares(2)
        .on_add(add_voter)
        .on_remove(remove_voter)
        .eventually("the running servers are the voters", running_servers_are_the_voters)
        .converges(|node| node.service().map(Server::contents));
    Sim::cluster().role(servers).own_clients(Kv::default(), run_client)
}

fn running_servers_are_the_voters(nodes: &[&Async<Server>]) -> bool {
    let servers: Option<Vec<_>> = nodes.iter().map(|node| node.service()).collect();
    let Some(servers) = servers else { return false };

    let running: BTreeSet<_> = servers.iter().map(|server| server.id()).collect();
    let expected = [running];
    servers.iter().all(|server| server.voters() == expected)
}

#[test]
fn membership_changes_and_retries_are_linearizable() {
    sim()
        .seeds(20)
        .reaches("a leader removes itself")
        .reaches("a node restarts from a snapshot")
        .reaches("a follower installs a snapshot")
        .check();
}

#[test]
fn seeds_give_the_same_logs_in_another_process() {
    assert_same_logs_of_seeds(sim(), 12);
}

#[track_caller]
fn small_failure(flag: &'static str) -> Box<Failure> {
    let failure = minimal_failure(sim().flag(flag));
    assert!(requests(&failure) <= 6, "{failure}");
    failure
}

#[test]
fn renumbered_retry_is_found() {
    let failure = small_failure(RENUMBERED_RETRY);
    assert_eq!(failure.violation.property, "linearizability", "{failure}");
}

#[test]
fn reused_session_is_found() {
    let failure = small_failure(REUSED_SESSION);
    assert_eq!(failure.violation.property, "linearizability", "{failure}");
    assert!(failure.story.unwrap().contains("crash of client"));
}

#[test]
fn spare_that_bootstraps_is_found() {
    let failure = small_failure(SPARE_BOOTSTRAPS);
    assert_eq!(failure.violation.property, "invariant", "{failure}");
    assert!(failure.story.unwrap().contains("add server"));
}
