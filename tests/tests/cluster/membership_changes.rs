//! Operator intent in membership changes: a cancelled join never completes, a live member is not evicted by mistake,
//! and a joiner does not wait for a paused seed.

use rustix::process::Signal;
use tests::{
    cluster::Cluster,
    process::{Process, eventually, orrery},
    rings::{ask, fill, has_all, has_members, members, ring, serves},
};

#[test]
fn a_join_that_is_given_up_as_soon_as_it_begins_does_not_happen_after_all() {
    const ROUNDS: u16 = 6;
    let cluster = Cluster::start(3, &[]);
    fill(&cluster, 0, 20_000);
    for round in 0..ROUNDS {
        let mut joiner = cluster.joiner(3, 0);
        let mut connection = cluster.connect(round % 3);
        let mut heard = 0;
        // Keep cancelling: the first accepted CANCEL may hit a leftover of the previous round.
        eventually("the joiner exits", || {
            let answer = redis::cmd("RING").arg("CANCEL").query::<String>(&mut connection);
            heard += u32::from(answer.is_ok());
            joiner.has_ended().then_some(())
        });
        assert_eq!(joiner.wait().code(), Some(1));
        joiner.logs("start it again to retry");
        assert!(heard > 0, "round {round}: the joiner exited without a cancel");
        has_members(&cluster, 0, &["n1", "n2", "n3"]);
    }
    // A new process can still join.
    let mut joiner = cluster.joiner(3, 0);
    let id = serves(&mut joiner);
    has_members(&cluster, 3, &["n1", "n2", "n3", &id]);
    has_all(&mut cluster.connect(3), 20_000);
}

#[test]
fn a_join_that_waits_for_its_turn_is_given_up_too() {
    let cluster = Cluster::start(3, &["--evict-after", "0"]);
    // Without a majority, the join stays pending.
    cluster.nodes[1].signal(Signal::STOP);
    cluster.nodes[2].signal(Signal::STOP);
    let mut joiner = cluster.joiner(3, 0);
    cluster.nodes[0].logs("received a join request");
    let told = ask(&cluster, 0, &["cancel"]);
    assert!(
        told.contains(&format!("the join of the process at {}", cluster.peer_address(3))),
        "{told}"
    );
    assert_eq!(joiner.wait().code(), Some(1));
    assert!(joiner.log().contains("the join was cancelled"), "{}", joiner.log());
    let at = cluster.address(0).to_string();
    let (code, _, why) = orrery(&["cancel", "--connect", &at]);
    assert_eq!(code, Some(1));
    assert!(why.contains("nothing to cancel: no membership change is in progress"), "{why}");
    cluster.nodes[1].signal(Signal::CONT);
    cluster.nodes[2].signal(Signal::CONT);
    // Had the cancelled join been committed, it would precede this one.
    let mut joiner = cluster.joiner(4, 0);
    let id = serves(&mut joiner);
    has_members(&cluster, 0, &["n1", "n2", "n3", &id]);
}

/// The log advises a restart, so the node must accept its own data directory.
#[test]
fn who_had_its_join_given_up_may_start_again_in_the_same_folder() {
    let cluster = Cluster::start(3, &[]);
    fill(&cluster, 0, 20_000);
    let folder = tempfile::tempdir().unwrap();
    let data = ["--data".to_string(), folder.path().display().to_string()];
    let args = [&cluster.joiner_args(3, 0)[..], &data].concat();
    let mut joiner = Process::start("joiner", &args);
    joiner.logs("admitted to the cluster");
    joiner.signal(Signal::STOP);
    ask(&cluster, 0, &["cancel"]);
    has_members(&cluster, 0, &["n1", "n2", "n3"]);
    joiner.signal(Signal::CONT);
    assert_eq!(joiner.wait().code(), Some(1));
    joiner.logs("start it again to retry");
    let mut joiner = Process::start("joiner", &args);
    let id = serves(&mut joiner);
    has_members(&cluster, 0, &["n1", "n2", "n3", &id]);
    has_all(&mut cluster.connect(3), 20_000);
}

/// One restart must be enough: the process must not exit again.
#[test]
fn who_was_killed_while_it_joined_and_comes_back_later_joins_anew() {
    let cluster = Cluster::start(3, &[]);
    fill(&cluster, 0, 1_000);
    // No change can finish while this node is paused.
    cluster.nodes[1].signal(Signal::STOP);
    let folder = tempfile::tempdir().unwrap();
    let data = ["--data".to_string(), folder.path().display().to_string()];
    let args = [&cluster.joiner_args(3, 0)[..], &data].concat();
    let mut joiner = Process::start("joiner", &args);
    assert_eq!(serves(&mut joiner), "n4");
    joiner.kill();
    ask(&cluster, 0, &["cancel"]);
    cluster.nodes[1].signal(Signal::CONT);
    has_members(&cluster, 0, &["n1", "n2", "n3"]);
    // The node may briefly serve under its old id, until it learns of the newer ring. It must not exit then either.
    let joiner = Process::start("joiner", &args);
    joiner.logs("serving clients node=n5");
    has_members(&cluster, 0, &["n1", "n2", "n3", "n5"]);
    has_all(&mut cluster.connect(3), 1_000);
}

#[test]
fn who_ends_before_its_join_is_decided_is_not_taken() {
    let cluster = Cluster::start(3, &["--evict-after", "0"]);
    cluster.nodes[1].signal(Signal::STOP);
    cluster.nodes[2].signal(Signal::STOP);
    let mut joiner = cluster.joiner(3, 0);
    cluster.nodes[0].logs("received a join request");
    joiner.kill();
    eventually("no join is pending", || {
        let status = ask(&cluster, 0, &["status", "--json"]);
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();
        (status["joins_waiting"] == 0).then_some(())
    });
    cluster.nodes[1].signal(Signal::CONT);
    cluster.nodes[2].signal(Signal::CONT);
    let mut joiner = cluster.joiner(4, 0);
    let id = serves(&mut joiner);
    has_members(&cluster, 0, &["n1", "n2", "n3", &id]);
}

#[test]
fn a_member_that_is_alive_is_evicted_only_by_force() {
    let mut cluster = Cluster::start(4, &[]);
    fill(&cluster, 0, 1_000);
    eventually("n4 is reported alive", || {
        let ring = ring(0, &cluster)?;
        let all = ring["members"].as_array()?;
        (all[3]["seems"] == "alive").then_some(())
    });
    let at = cluster.address(0).to_string();
    let (code, out, why) = orrery(&["evict", "n4", "--connect", &at]);
    assert_eq!(code, Some(1), "{out}{why}");
    assert!(why.contains("n4 seems alive: use `orrery leave n4`"), "{why}");
    assert!(why.contains("--force"), "{why}");
    let (code, _, why) = orrery(&["evict", "n1", "--connect", &at]);
    assert_eq!(code, Some(1));
    assert!(why.contains("n1 seems alive"), "{why}");
    has_members(&cluster, 0, &["n1", "n2", "n3", "n4"]);
    // The evicted node rejoins as n5.
    ask(&cluster, 0, &["evict", "n4", "--force", "--no-wait"]);
    has_members(&cluster, 0, &["n1", "n2", "n3", "n5"]);
    // A node that has just died needs no `--force`.
    cluster.nodes[3].kill();
    ask(&cluster, 0, &["evict", "n5"]);
    has_members(&cluster, 0, &["n1", "n2", "n3"]);
    has_all(&mut cluster.connect(1), 1_000);
}

#[test]
fn what_is_decided_alone_needs_force_too_where_somebody_seems_alive() {
    let mut cluster = Cluster::start(3, &["--evict-after", "0"]);
    eventually("n2 is reported alive", || {
        let ring = ring(0, &cluster)?;
        (ring["members"].as_array()?[1]["seems"] == "alive").then_some(())
    });
    let at = cluster.address(0).to_string();
    cluster.nodes[2].kill();
    let alone = ["evict", "n2", "n3", "--accept-loss", "--connect", &at];
    let (code, out, why) = orrery(&alone);
    assert_eq!(code, Some(1), "{out}");
    assert!(why.contains("n2 seems alive"), "{why}");
    cluster.nodes[1].kill();
    let told = ask(&cluster, 0, &["evict", "n2", "n3", "--accept-loss"]);
    assert!(told.contains("its members: n1. Data that only n2, n3 held is lost"), "{told}");
}

#[test]
fn who_joins_does_not_need_a_member_that_is_paused() {
    let cluster = Cluster::start(3, &["--evict-after", "0"]);
    cluster.nodes[0].signal(Signal::STOP);
    let (client, peer) = (cluster.address(3).to_string(), cluster.peer_address(3).to_string());
    // One seed list for all nodes, so it includes the joiner itself.
    let all = [0, 1, 3].map(|node| cluster.peer_address(node).to_string()).join(",");
    let args = ["serve", "--client", &client, "--peer", &peer, "--join", &all];
    let mut joiner = Process::start("joiner", &args.map(String::from));
    serves(&mut joiner);
    let ring = ring(3, &cluster).expect("the joiner replies");
    assert!(members(&ring).iter().any(|(id, _)| id == "n4"), "{ring}");
    cluster.nodes[0].signal(Signal::CONT);
}

/// Returns a cluster with eviction off, and a joiner that cannot finish: n3 is paused, and is the only replica of its
/// slots.
fn stalled_join() -> (Cluster, Process) {
    let cluster = Cluster::start(3, &["--replication", "1", "--evict-after", "0"]);
    cluster.nodes[2].signal(Signal::STOP);
    let mut joiner = cluster.joiner(3, 0);
    assert_eq!(serves(&mut joiner), "n4");
    assert_eq!(members(&ring(3, &cluster).unwrap())[3].1, "Joining");
    (cluster, joiner)
}

#[test]
fn sigterm_withdraws_a_join_before_the_process_exits() {
    let (cluster, mut joiner) = stalled_join();
    joiner.signal(Signal::TERM);
    assert_eq!(joiner.wait().code(), Some(0));
    assert!(joiner.log().contains("join withdrawn"), "{}", joiner.log());
    has_members(&cluster, 0, &["n1", "n2", "n3"]);
}

#[test]
fn sigterm_stops_a_joiner_that_cannot_reach_a_majority() {
    let (cluster, mut joiner) = stalled_join();
    cluster.nodes[1].signal(Signal::STOP);
    joiner.signal(Signal::TERM);
    assert_eq!(joiner.wait().code(), Some(0));
    assert!(joiner.log().contains("join not withdrawn in time"), "{}", joiner.log());
    cluster.nodes[1].signal(Signal::CONT);
    has_members(&cluster, 0, &["n1", "n2", "n3"]);
}

#[test]
fn killed_joiner_is_dropped_although_eviction_is_off() {
    let (cluster, mut joiner) = stalled_join();
    joiner.kill();
    has_members(&cluster, 0, &["n1", "n2", "n3"]);
}
