//! Operator intent in membership changes: a cancelled join never completes, a live member is not evicted by mistake,
//! and a joiner does not wait for a paused seed.

use rustix::process::Signal;
use tests::{
    cluster::Cluster,
    process::{Process, eventually, orrery},
    rings::{ask, assert_filled, fill, members, ring, wait_for_members, wait_until_ready},
};

#[test]
fn join_cancelled_at_once_never_completes() {
    const ROUNDS: u16 = 6;
    let cluster = Cluster::start(3, &[]);
    fill(&cluster, 0, 20_000);
    for round in 0..ROUNDS {
        let mut joiner = cluster.joiner(3, 0);
        let mut connection = cluster.connect(round % 3);
        let mut cancels = 0;
        // Keep cancelling: the first accepted CANCEL may hit a leftover of the previous round.
        eventually("the joiner exits", || {
            let reply = redis::cmd("RING").arg("CANCEL").query::<String>(&mut connection);
            cancels += u32::from(reply.is_ok());
            joiner.has_ended().then_some(())
        });
        assert_eq!(joiner.wait().code(), Some(1));
        joiner.logs("start it again to retry");
        assert!(cancels > 0, "round {round}: the joiner exited without a cancel");
        wait_for_members(&cluster, 0, &["n1", "n2", "n3"]);
    }
    // A new process can still join.
    let mut joiner = cluster.joiner(3, 0);
    let id = wait_until_ready(&mut joiner);
    wait_for_members(&cluster, 3, &["n1", "n2", "n3", &id]);
    assert_filled(&mut cluster.connect(3), 20_000);
}

#[test]
fn cancel_aborts_a_pending_join() {
    let cluster = Cluster::start(3, &["--evict-after", "0"]);
    // Without a majority, the join stays pending.
    cluster.nodes[1].signal(Signal::STOP);
    cluster.nodes[2].signal(Signal::STOP);
    let mut joiner = cluster.joiner(3, 0);
    cluster.nodes[0].logs("received a join request");
    let output = ask(&cluster, 0, &["cancel"]);
    assert!(
        output.contains(&format!("the join of the process at {}", cluster.peer_address(3))),
        "{output}"
    );
    assert_eq!(joiner.wait().code(), Some(1));
    assert!(joiner.log().contains("the join was cancelled"), "{}", joiner.log());
    let address = cluster.address(0).to_string();
    let (code, _, stderr) = orrery(&["cancel", "--connect", &address]);
    assert_eq!(code, Some(1));
    assert!(stderr.contains("nothing to cancel: no membership change is in progress"), "{stderr}");
    cluster.nodes[1].signal(Signal::CONT);
    cluster.nodes[2].signal(Signal::CONT);
    // Had the cancelled join been committed, it would precede this one.
    let mut joiner = cluster.joiner(4, 0);
    let id = wait_until_ready(&mut joiner);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", &id]);
}

/// The log advises a restart, so the node must accept its own data directory.
#[test]
fn cancelled_joiner_restarts_in_the_same_directory() {
    let cluster = Cluster::start(3, &[]);
    fill(&cluster, 0, 1_000);
    // No change can finish while this node is paused.
    cluster.nodes[1].signal(Signal::STOP);
    let directory = tempfile::tempdir().unwrap();
    let data = ["--data".to_string(), directory.path().display().to_string()];
    let args = [&cluster.joiner_args(3, 0)[..], &data].concat();
    let mut joiner = Process::start("joiner", &args);
    joiner.logs("admitted to the cluster");
    joiner.signal(Signal::STOP);
    ask(&cluster, 0, &["cancel"]);
    cluster.nodes[1].signal(Signal::CONT);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3"]);
    joiner.signal(Signal::CONT);
    assert_eq!(joiner.wait().code(), Some(1));
    joiner.logs("start it again to retry");
    let mut joiner = Process::start("joiner", &args);
    let id = wait_until_ready(&mut joiner);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", &id]);
    assert_filled(&mut cluster.connect(3), 1_000);
}

/// One restart must be enough: the process must not exit again.
#[test]
fn joiner_killed_and_cancelled_rejoins_on_restart() {
    let cluster = Cluster::start(3, &[]);
    fill(&cluster, 0, 1_000);
    // No change can finish while this node is paused.
    cluster.nodes[1].signal(Signal::STOP);
    let directory = tempfile::tempdir().unwrap();
    let data = ["--data".to_string(), directory.path().display().to_string()];
    let args = [&cluster.joiner_args(3, 0)[..], &data].concat();
    let mut joiner = Process::start("joiner", &args);
    assert_eq!(wait_until_ready(&mut joiner), "n4");
    joiner.kill();
    ask(&cluster, 0, &["cancel"]);
    cluster.nodes[1].signal(Signal::CONT);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3"]);
    // The node may briefly serve under its old id, until it learns of the newer ring. It must not exit then either.
    let joiner = Process::start("joiner", &args);
    joiner.logs("serving clients node=n5");
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", "n5"]);
    assert_filled(&mut cluster.connect(3), 1_000);
}

#[test]
fn pending_join_is_dropped_when_the_joiner_dies() {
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
    let id = wait_until_ready(&mut joiner);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", &id]);
}

#[test]
fn evicting_a_live_member_requires_force() {
    let mut cluster = Cluster::start(4, &[]);
    fill(&cluster, 0, 1_000);
    eventually("n4 is reported alive", || {
        let ring = ring(0, &cluster)?;
        let all = ring["members"].as_array()?;
        (all[3]["seems"] == "alive").then_some(())
    });
    let address = cluster.address(0).to_string();
    let (code, out, stderr) = orrery(&["evict", "n4", "--connect", &address]);
    assert_eq!(code, Some(1), "{out}{stderr}");
    assert!(stderr.contains("n4 seems alive: use `orrery leave n4`"), "{stderr}");
    assert!(stderr.contains("--force"), "{stderr}");
    let (code, _, stderr) = orrery(&["evict", "n1", "--connect", &address]);
    assert_eq!(code, Some(1));
    assert!(stderr.contains("n1 seems alive"), "{stderr}");
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", "n4"]);
    // The evicted node rejoins as n5.
    ask(&cluster, 0, &["evict", "n4", "--force", "--no-wait"]);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", "n5"]);
    // A node that has just died needs no `--force`.
    cluster.nodes[3].kill();
    ask(&cluster, 0, &["evict", "n5"]);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3"]);
    assert_filled(&mut cluster.connect(1), 1_000);
}

#[test]
fn accept_loss_on_a_live_member_requires_force() {
    let mut cluster = Cluster::start(3, &["--evict-after", "0"]);
    eventually("n2 is reported alive", || {
        let ring = ring(0, &cluster)?;
        (ring["members"].as_array()?[1]["seems"] == "alive").then_some(())
    });
    let address = cluster.address(0).to_string();
    cluster.nodes[2].kill();
    let evict_args = ["evict", "n2", "n3", "--accept-loss", "--connect", &address];
    let (code, out, stderr) = orrery(&evict_args);
    assert_eq!(code, Some(1), "{out}");
    assert!(stderr.contains("n2 seems alive"), "{stderr}");
    cluster.nodes[1].kill();
    let output = ask(&cluster, 0, &["evict", "n2", "n3", "--accept-loss"]);
    assert!(output.contains("its members: n1. Data that only n2, n3 held is lost"), "{output}");
}

#[test]
fn join_succeeds_with_one_seed_paused() {
    let cluster = Cluster::start(3, &["--evict-after", "0"]);
    cluster.nodes[0].signal(Signal::STOP);
    let client = cluster.address(3).to_string();
    let peer = cluster.peer_address(3).to_string();
    // One seed list for all nodes, so it includes the joiner itself.
    let all = [0, 1, 3].map(|node| cluster.peer_address(node).to_string()).join(",");
    let args = ["serve", "--client", &client, "--peer", &peer, "--join", &all];
    let mut joiner = Process::start("joiner", &args.map(String::from));
    wait_until_ready(&mut joiner);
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
    assert_eq!(wait_until_ready(&mut joiner), "n4");
    assert_eq!(members(&ring(3, &cluster).unwrap())[3].1, "Joining");
    (cluster, joiner)
}

#[test]
fn sigterm_withdraws_a_join_before_the_process_exits() {
    let (cluster, mut joiner) = stalled_join();
    joiner.signal(Signal::TERM);
    assert_eq!(joiner.wait().code(), Some(0));
    assert!(joiner.log().contains("join withdrawn"), "{}", joiner.log());
    wait_for_members(&cluster, 0, &["n1", "n2", "n3"]);
}

#[test]
fn sigterm_stops_a_joiner_that_cannot_reach_a_majority() {
    let (cluster, mut joiner) = stalled_join();
    cluster.nodes[1].signal(Signal::STOP);
    joiner.signal(Signal::TERM);
    assert_eq!(joiner.wait().code(), Some(0));
    assert!(joiner.log().contains("join not withdrawn in time"), "{}", joiner.log());
    cluster.nodes[1].signal(Signal::CONT);
    wait_for_members(&cluster, 0, &["n1", "n2", "n3"]);
}

#[test]
fn killed_joiner_is_dropped_although_eviction_is_off() {
    let (cluster, mut joiner) = stalled_join();
    joiner.kill();
    wait_for_members(&cluster, 0, &["n1", "n2", "n3"]);
}

#[test]
fn leave_of_a_dead_member_is_rejected() {
    let mut cluster = Cluster::start(4, &["--evict-after", "0"]);
    cluster.nodes[3].kill();
    eventually("n4 is down", || {
        (ring(0, &cluster)?["members"][3]["seems"] == "down").then_some(())
    });
    let address = cluster.address(0).to_string();
    let (code, _, stderr) = orrery(&["leave", "n4", "--no-wait", "--connect", &address]);
    assert_eq!(code, Some(1));
    assert!(stderr.contains("nothing was done"), "{stderr}");
    assert!(stderr.contains("orrery evict n4"), "{stderr}");
    wait_for_members(&cluster, 0, &["n1", "n2", "n3", "n4"]);
}

#[test]
fn leave_fails_if_its_member_is_found_dead_later() {
    let mut cluster = Cluster::start(4, &["--evict-after", "0"]);
    fill(&cluster, 0, 100);
    cluster.nodes[3].kill();
    let (code, _, stderr) = orrery(&["leave", "n4", "--connect", &cluster.address(0).to_string()]);
    assert_eq!(code, Some(1));
    assert!(stderr.contains("orrery evict n4"), "{stderr}");
    ask(&cluster, 0, &["evict", "n4"]);
    assert_filled(&mut cluster.connect(0), 100);
}
