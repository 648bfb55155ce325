//! Recovery from data loss: a lost data directory, a lost majority, or corruption on every member.

use std::{fs, path::Path};

use redis::Commands as _;
use rustix::process::Signal;
use serde_json::Value;
use tests::{
    cluster::Cluster,
    process::{Process, eventually, orrery},
    rings::{ask, fill, has_all, has_members, serves},
};

#[test]
fn a_first_member_that_lost_its_folder_is_not_taken_for_itself_after_all_started_again() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    cluster.nodes[2].kill();
    fill(&cluster, 0, 1_000);
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();
    fs::remove_dir_all(cluster.data(0)).unwrap();
    // Only n2 has the writes. The other two are a majority of the ring, but must not serve.
    let (mut emptied, mut away) = (cluster.process(0), cluster.process(2));
    emptied.logs("rejoining as a new member");
    // Kill the wiped node before it has joined: what it has written to disk so far belongs to no member.
    emptied.kill();
    emptied = cluster.process(0);
    emptied.logs("rejoining as a new member");
    away.logs("waiting for peers: 1 of 3 members are reachable, 2 are needed");
    assert!(emptied.printed("ready ").is_none() && away.printed("ready ").is_none());
    let mut back = cluster.process(1);
    assert_eq!((serves(&mut back), serves(&mut away)), ("n2".into(), "n3".into()));
    assert_eq!(serves(&mut emptied), "n4");
    has_members(&cluster, 1, &["n2", "n3", "n4"]);
    (0..3).for_each(|node| has_all(&mut cluster.connect(node), 1_000));
}

#[test]
fn the_last_one_of_a_cluster_serves_again_at_an_operators_word() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    fill(&cluster, 0, 1_000);
    // An acknowledgement needs only a majority, so wait for the third replica.
    eventually("all keys", || {
        let keys: u64 = redis::cmd("DBSIZE").query(&mut cluster.connect(2)).unwrap();
        (keys == 1_000).then_some(())
    });
    cluster.nodes[2].signal(Signal::TERM);
    assert!(cluster.nodes[2].wait().success());
    cluster.nodes.iter_mut().for_each(Process::kill);
    let mut last = cluster.process(2);
    last.logs("waiting for peers: 1 of 3 members are reachable, 2 are needed");
    let at = cluster.address(2).to_string();
    let (code, _, why) = orrery(&["evict", "n1", "n2", "--connect", &at, "--no-wait"]);
    assert_eq!(code, Some(1));
    assert!(why.contains("LOADING"), "{why}");
    let told = ask(&cluster, 2, &["evict", "n1", "n2", "--accept-loss"]);
    assert!(told.contains("without n1, n2 is in force at n3"), "{told}");
    assert_eq!(serves(&mut last), "n3");
    has_all(&mut cluster.connect(2), 1_000);
}

/// Runs `orrery check`. Returns the number of readable values, and whether the directory is intact.
fn check(data: &Path) -> (u64, bool) {
    let (_, found, _) = orrery(&["check", &data.display().to_string(), "--json"]);
    let found: Value = serde_json::from_str(&found).unwrap();
    (found["values"].as_u64().unwrap(), found["is_whole"] == true)
}

#[test]
fn members_that_are_all_damaged_form_a_new_cluster_at_an_operators_word() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    fill(&cluster, 0, 3_000);
    cluster.nodes.iter_mut().for_each(Process::kill);
    (0..3).for_each(|node| tests::damage::damage(&cluster.data(node)));
    let (values, is_whole) = check(&cluster.data(0));
    assert!(!is_whole && (1..3_000).contains(&values), "{values}");
    let (client, peer) = (cluster.address(0).to_string(), cluster.peer_address(0).to_string());
    let data = cluster.data(0).display().to_string();
    let args = ["serve", "--client", &client, "--peer", &peer, "--initial-cluster", &peer];
    let more = ["--replication", "3", "--data", &data, "--accept-loss"];
    let args: Vec<String> = [&args[..], &more].concat().iter().map(ToString::to_string).collect();
    let mut others = [cluster.process(1), cluster.process(2)];
    others[0].logs("start one process with --accept-loss");
    let mut first = Process::start("n1", &args);
    serves(&mut first);
    others.iter_mut().for_each(|other| drop(serves(other)));
    // Every node has at least as many keys as n1 could salvage.
    for node in 0..3 {
        eventually("the salvaged keys", || {
            let keys: u64 = redis::cmd("DBSIZE").query(&mut cluster.connect(node)).unwrap();
            (keys >= values).then_some(())
        });
        cluster.connect(node).set::<_, _, ()>("after", "").unwrap();
    }
}
