//! Recovery from data loss: a lost data directory, a lost majority, or corruption on every member.

use std::{fs, path::Path};

use redis::Commands as _;
use rustix::process::Signal;
use serde_json::Value;
use tests::{
    cluster::Cluster,
    process::{Process, eventually, orrery},
    rings::{ask, assert_filled, fill, info_field, wait_for_members, wait_until_ready},
};

#[test]
fn wiped_initial_member_loses_its_id_after_a_full_restart() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    cluster.nodes[2].kill();
    fill(&cluster, 0, 1_000);
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();
    fs::remove_dir_all(cluster.data(0)).unwrap();
    // Only n2 has the writes. The other two are a majority of the ring, but must not serve.
    let mut wiped = cluster.process(0);
    let mut stale = cluster.process(2);
    wiped.logs("rejoining as a new member");
    // Kill the wiped node before it has joined: what it has written to disk so far belongs to no member.
    wiped.kill();
    wiped = cluster.process(0);
    wiped.logs("rejoining as a new member");
    stale.logs("waiting for peers: 1 of 3 members are reachable, 2 are needed");
    assert!(wiped.printed("ready ").is_none());
    assert!(stale.printed("ready ").is_none());
    let mut current = cluster.process(1);
    assert_eq!(
        (wait_until_ready(&mut current), wait_until_ready(&mut stale)),
        ("n2".into(), "n3".into())
    );
    assert_eq!(wait_until_ready(&mut wiped), "n4");
    wait_for_members(&cluster, 1, &["n2", "n3", "n4"]);
    for node in 0..3 {
        assert_filled(&mut cluster.connect(node), 1_000);
    }
}

#[test]
fn accept_loss_lets_the_sole_survivor_serve() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    fill(&cluster, 0, 1_000);
    // An acknowledgement needs only a majority, so wait for the third replica.
    eventually("all keys", || {
        let keys: u64 = info_field(&cluster, 2, "live_records").parse().unwrap();
        (keys == 1_000).then_some(())
    });
    cluster.nodes[2].signal(Signal::TERM);
    assert!(cluster.nodes[2].wait().success());
    cluster.nodes.iter_mut().for_each(Process::kill);
    let mut last = cluster.process(2);
    last.logs("waiting for peers: 1 of 3 members are reachable, 2 are needed");
    let at = cluster.address(2).to_string();
    let (code, _, stderr) = orrery(&["evict", "n1", "n2", "--connect", &at, "--no-wait"]);
    assert_eq!(code, Some(1));
    assert!(stderr.contains("LOADING"), "{stderr}");
    let output = ask(&cluster, 2, &["evict", "n1", "n2", "--accept-loss"]);
    assert!(output.contains("without n1, n2 is in force at n3"), "{output}");
    assert_eq!(wait_until_ready(&mut last), "n3");
    assert_filled(&mut cluster.connect(2), 1_000);
}

/// Runs `orrery check`. Returns the number of readable values, and whether the directory is intact.
fn check(data: &Path) -> (u64, bool) {
    let (_, found, _) = orrery(&["check", &data.display().to_string(), "--json"]);
    let found: Value = serde_json::from_str(&found).unwrap();
    (found["values"].as_u64().unwrap(), found["is_whole"] == true)
}

#[test]
fn accept_loss_bootstraps_a_new_cluster_from_corrupt_members() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    fill(&cluster, 0, 3_000);
    cluster.nodes.iter_mut().for_each(Process::kill);
    for node in 0..3 {
        tests::damage::damage(&cluster.data(node));
    }
    let (values, is_intact) = check(&cluster.data(0));
    assert!(!is_intact, "{values}");
    assert!((1..3_000).contains(&values), "{values}");
    let client = cluster.address(0).to_string();
    let peer = cluster.peer_address(0).to_string();
    let data = cluster.data(0).display().to_string();
    let args = ["serve", "--client", &client, "--peer", &peer, "--initial-cluster", &peer];
    let extra_args = ["--replication", "3", "--data", &data, "--accept-loss"];
    let args: Vec<String> =
        [&args[..], &extra_args].concat().iter().map(ToString::to_string).collect();
    let mut others = [cluster.process(1), cluster.process(2)];
    others[0].logs("start one process with --accept-loss");
    let mut first = Process::start("n1", &args);
    wait_until_ready(&mut first);
    for other in others.iter_mut() {
        drop(wait_until_ready(other));
    }
    // Every node has at least as many keys as n1 could salvage.
    for node in 0..3 {
        eventually("the salvaged keys", || {
            let keys: u64 = info_field(&cluster, node, "live_records").parse().unwrap();
            (keys >= values).then_some(())
        });
        cluster.connect(node).set::<_, _, ()>("after", "").unwrap();
    }
}
