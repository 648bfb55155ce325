//! Concurrent membership changes and operator commands on one ring.

use std::thread;

use redis::Commands as _;
use rustix::process::Signal;
use tests::{
    cluster::Cluster,
    load::{Load, under_load},
    process::{Process, eventually, orrery},
    rings::{ask, assert_filled, fill, members, ring, wait_for_members, wait_until_ready},
    rolling::{Trial, restart_all},
};

#[test]
fn five_concurrent_joins_through_one_member_are_serialized() {
    let cluster = Cluster::start(1, &["--replication", "3"]);
    fill(&cluster, 0, 2_000);
    let mut joiners: Vec<_> = (1..=5).map(|number| cluster.joiner(number, 0)).collect();
    eventually("all have joined", || {
        let members = members(&ring(0, &cluster)?);
        let joining = members.iter().filter(|(_, state)| state == "Joining").count();
        assert!(joining <= 1, "concurrent joins: {members:?}");
        (members.len() == 6).then_some(())
    });
    let mut ids: Vec<String> = joiners.iter_mut().map(wait_until_ready).collect();
    ids.sort_unstable();
    assert_eq!(ids, ["n2", "n3", "n4", "n5", "n6"]);
    for node in 0..=5 {
        wait_for_members(&cluster, node, &["n1", "n2", "n3", "n4", "n5", "n6"]);
        assert_filled(&mut cluster.connect(node), 2_000);
    }
}

#[test]
fn conflicting_operator_commands_each_report_their_outcome() {
    let cluster = Cluster::start(5, &[]);
    fill(&cluster, 0, 2_000);
    let commands: [(u16, &[&str]); 6] = [
        (0, &["leave", "n5"]),
        (1, &["evict", "n5", "--force"]),
        (2, &["leave", "n4"]),
        (0, &["cancel"]),
        (1, &["leave", "n5"]),
        (2, &["cancel"]),
    ];
    thread::scope(|scope| {
        for (node, args) in commands {
            let address = cluster.address(node).to_string();
            scope.spawn(move || {
                let (code, out, stderr) = orrery(&[args, &["--connect", &address]].concat());
                match code {
                    Some(0) => assert!(!out.is_empty(), "{args:?} succeeded without output"),
                    Some(1) => assert!(!stderr.is_empty(), "{args:?} failed without an error"),
                    other => panic!("{args:?} exited with {other:?}: {out}{stderr}"),
                }
            });
        }
    });
    // Whatever the outcome, the remaining members agree on the ring and have all keys.
    let agreed = eventually("one final ring on three members", || {
        let rings: Vec<_> = (0..3).filter_map(|node| ring(node, &cluster)).collect();
        let is_agreed = rings.len() == 3
            && rings
                .iter()
                .all(|ring| ring["joint"] == false && ring["epoch"] == rings[0]["epoch"]);
        is_agreed.then(|| rings[0].clone())
    });
    let ids: Vec<String> = members(&agreed).into_iter().map(|(id, _)| id).collect();
    assert!(ids.starts_with(&["n1".into(), "n2".into(), "n3".into()]), "{ids:?}");
    for node in 0..3 {
        assert_filled(&mut cluster.connect(node), 2_000);
    }
}

#[test]
fn restarted_initial_members_rejoin_without_forming_a_second_cluster() {
    let mut cluster = Cluster::start(3, &[]);
    fill(&cluster, 0, 1_000);
    let mut latest = 3;
    // By the second round, no peer has the id that `--initial-cluster` implies.
    for node in [0, 1, 2, 0, 1] {
        cluster.nodes[usize::from(node)].signal(Signal::KILL);
        cluster.nodes[usize::from(node)].wait();
        cluster.nodes[usize::from(node)] = cluster.process(node);
        latest += 1;
        assert_eq!(wait_until_ready(&mut cluster.nodes[usize::from(node)]), format!("n{latest}"));
        eventually("a final ring", || ring(node, &cluster).filter(|ring| ring["joint"] == false));
        assert_filled(&mut cluster.connect(node), 1_000);
    }
    wait_for_members(&cluster, 2, &["n6", "n7", "n8"]);
}

#[test]
fn accept_loss_unblocks_eviction_when_most_replicas_are_lost() {
    let mut cluster = Cluster::start(5, &["--evict-after", "0"]);
    fill(&cluster, 0, 1_000);
    for node in 3..5 {
        cluster.nodes[node].signal(Signal::KILL);
        cluster.nodes[node].wait();
    }
    let assert_remedy_is_shown = || {
        let command = "orrery evict n4 n5 --accept-loss";
        let blocked = eventually("the cause", || {
            Some(ring(0, &cluster)?["blocked"].take()).filter(|status| status["command"] == command)
        });
        assert_eq!(blocked["cause"], "owners_down");
        let table = ask(&cluster, 0, &["ring"]);
        assert!(table.contains("blocked: most replicas of some slots"), "{table}");
        assert!(table.contains(command), "{table}");
    };
    assert_remedy_is_shown();
    // A majority of the members commits the eviction, but it cannot finish: some slots lost two of three replicas.
    ask(&cluster, 0, &["evict", "n4", "n5", "--no-wait"]);
    eventually("a joint ring", || ring(0, &cluster).filter(|ring| ring["joint"] == true));
    assert_remedy_is_shown();
    let output = ask(&cluster, 0, &["evict", "n4", "n5", "--accept-loss"]);
    assert!(output.contains("n4, n5"), "{output}");
    assert!(output.contains("is lost"), "{output}");
    wait_for_members(&cluster, 2, &["n1", "n2", "n3"]);
    assert!(ring(2, &cluster).unwrap()["blocked"].is_null());
    // The data of the surviving replicas is intact.
    let mut connection = cluster.connect(1);
    eventually("all keys of the surviving replicas", || {
        let keys: Vec<String> = (0..1_000).map(|n| format!("k{n}")).collect();
        let found: Vec<Option<usize>> = connection.mget(&keys).ok()?;
        found.iter().enumerate().all(|(n, found)| *found == Some(n)).then_some(())
    });
    let () = connection.set("after", 1).unwrap();
}

#[test]
fn single_member_accepts_all_writes_during_a_join() {
    let cluster = Cluster::start(1, &[]);
    let mut connection = cluster.connect(0);
    let mut joiner = cluster.joiner(1, 0);
    let mut joined = false;
    for value in 0.. {
        let () = connection.set("k", value).unwrap();
        if joined {
            break;
        }
        joined = joiner.printed("ready ").is_some();
    }
    wait_for_members(&cluster, 1, &["n1", "n2"]);
}

#[test]
fn growth_from_one_node_under_load_loses_no_write() {
    let cluster = Cluster::start(1, &[]);
    let load = Load::new(&cluster, &[0]);
    let mut joiners = Vec::new();
    under_load(&cluster, &load, &[0, 3], || {
        for number in 1..4 {
            let mut joiner = cluster.joiner(number, 0);
            wait_until_ready(&mut joiner);
            load.joined(number);
            load.wait_for_operations(100);
            joiners.push(joiner);
        }
    });
    wait_for_members(&cluster, 3, &["n1", "n2", "n3", "n4"]);
}

#[test]
fn leave_fails_if_the_leaver_dies_before_handover() {
    let mut cluster = Cluster::start(5, &["--replication", "4", "--evict-after", "0"]);
    fill(&cluster, 0, 1_000);
    // Every remaining member gains slots, so the leave cannot finish while one is paused.
    cluster.nodes[4].signal(Signal::STOP);
    let address = cluster.address(0).to_string();
    let operator = thread::spawn(move || orrery(&["leave", "--connect", &address]));
    eventually("n1 is leaving", || {
        let ring = ring(1, &cluster)?;
        members(&ring).contains(&("n1".into(), "Leaving".into())).then_some(())
    });
    cluster.nodes[0].signal(Signal::KILL);
    cluster.nodes[0].wait();
    let (code, out, stderr) = operator.join().unwrap();
    assert_eq!((code, out.as_str()), (Some(1), ""), "{stderr}");
    assert!(stderr.contains("before it confirmed the handover of its data"), "{stderr}");

    cluster.nodes[4].signal(Signal::CONT);
    ask(&cluster, 1, &["evict", "n1"]);
    wait_for_members(&cluster, 4, &["n2", "n3", "n4", "n5"]);
    assert_filled(&mut cluster.connect(4), 1_000);
}

#[test]
fn leave_of_the_connected_node_replies_before_it_exits() {
    let mut cluster = Cluster::start(4, &[]);
    fill(&cluster, 0, 1_000);
    // The output can name another member only once the initial members have advertised their client addresses.
    eventually("all members advertise a client address", || {
        let ring = ring(1, &cluster)?;
        let members = ring["members"].as_array()?;
        members.iter().all(|member| member["client"].is_string()).then_some(())
    });
    let output = ask(&cluster, 1, &["leave"]);
    assert!(output.contains("n2 has left the ring: epoch"), "{output}");
    let other = cluster.address(0);
    assert!(
        output.contains(&format!("has 3 members; from now on use --connect {other}")),
        "{output}"
    );
    assert!(cluster.nodes[1].wait().success());
    wait_for_members(&cluster, 2, &["n1", "n3", "n4"]);
    assert_filled(&mut cluster.connect(2), 1_000);
}

#[test]
fn evicting_all_members_fails_with_a_json_error() {
    let cluster = Cluster::start(3, &[]);
    let address = cluster.address(0).to_string();
    let (code, out, stderr) = orrery(&["evict", "n1", "n2", "n3", "--json", "--connect", &address]);
    assert_eq!((code, stderr.as_str()), (Some(1), ""));
    let output: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert!(output["error"].as_str().unwrap().contains("cannot evict every member"), "{out}");
    wait_for_members(&cluster, 0, &["n1", "n2", "n3"]);
}

#[test]
fn rolling_restart_under_load_loses_no_write() {
    let mut cluster = Cluster::start(3, &[]);
    let trial = Trial { rounds: 5, writers: 3, records: 10_000, timeout_s: 120 };
    let mut failed = Vec::new();
    let outcome = restart_all(&mut cluster, trial, |round, _, stderr| {
        failed.extend(stderr.map(|stderr| format!("round {round}: {stderr}")));
    });
    assert_eq!((outcome.lost, outcome.wedged), (0, 0), "{failed:?}");
    assert!(outcome.acknowledged > 0);
}

#[test]
fn ring_wait_blocks_until_a_starting_node_has_all_records() {
    let mut cluster = Cluster::start(3, &[]);
    fill(&cluster, 0, 10_000);
    cluster.nodes[2].kill();
    let address = cluster.address(2).to_string();
    // With no node listening, the command times out and reports the cause.
    let (code, out, stderr) = orrery(&["ring", "--wait", "--timeout", "1", "--connect", &address]);
    assert_eq!((code, out.as_str()), (Some(1), ""), "{stderr}");
    assert!(stderr.contains("is not settled after 1 s (--timeout)"), "{stderr}");
    assert!(stderr.contains("is the node running?"), "{stderr}");
    // Start waiting before the node starts.
    let args = ["ring", "--wait", "--json", "--connect", &address].map(String::from);
    let mut wait = Process::start("wait", &args);
    wait.logs("is the node running?");
    cluster.nodes[2] = cluster.process(2);
    assert_eq!(wait.wait().code(), Some(0), "{}", wait.log());
    eventually("the end of the output", || wait.printed("}"));
    let output = wait.all_printed().join("\n");
    let ring: serde_json::Value = serde_json::from_str(&output).unwrap();
    assert_eq!((&ring["node"], &ring["joint"]), (&"n4".into(), &false.into()), "{ring}");
    assert_eq!(
        (&ring["peers_to_compare"], &ring["records_behind"]),
        (&serde_json::json!([]), &0.into())
    );
    assert_eq!(records(&cluster, 2), records(&cluster, 0));
}

/// Returns the number of live records that a node reports.
fn records(cluster: &Cluster, node: u16) -> u64 {
    let address = cluster.address(node).to_string();
    // Retry, because a node closes its connections after a pause.
    eventually("the node's status", || {
        let (_, text, _) = orrery(&["status", "--json", "--connect", &address]);
        serde_json::from_str::<serde_json::Value>(&text).ok()?["live_records"].as_u64()
    })
}

/// Writes more than the paused process's socket buffers can hold.
#[test]
fn ring_wait_blocks_until_a_paused_node_catches_up() {
    const WRITTEN: usize = 100_000;
    let cluster = Cluster::start(3, &["--evict-after", "0"]);
    fill(&cluster, 0, 1_000);
    cluster.nodes[2].signal(Signal::STOP);
    let mut connection = cluster.connect(0);
    let value = "v".repeat(200);
    for first in (0..WRITTEN).step_by(500) {
        let pairs: Vec<(String, &str)> =
            (first..first + 500).map(|n| (format!("late{n}"), value.as_str())).collect();
        // A busy machine may need retries.
        eventually("a write", || connection.mset::<_, _, ()>(&pairs).ok());
    }
    cluster.nodes[2].signal(Signal::CONT);
    ask(&cluster, 2, &["ring", "--wait"]);
    let held = records(&cluster, 2);
    let all = records(&cluster, 0);
    assert_eq!((held, all), (all, 1_000 + WRITTEN as u64), "records on n3 and on n1");
}
