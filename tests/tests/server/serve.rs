//! Basic serving with an off-the-shelf Redis client: reads, writes, and errors for bad input.

use redis::{Commands as _, Connection};
use rustix::process::Signal;
use tests::{
    cluster::{Cluster, consecutive_ports, local, stream},
    process::Process,
};

/// Returns the error reply to a command.
fn error_reply(connection: &mut Connection, words: &[&[u8]]) -> String {
    let mut command = redis::cmd(std::str::from_utf8(words[0]).unwrap());
    for word in &words[1..] {
        command.arg(*word);
    }
    command.query::<redis::Value>(connection).unwrap_err().to_string()
}

#[test]
fn write_through_one_node_is_readable_through_any() {
    let cluster = Cluster::start(3, &[]);
    let mut connections: Vec<Connection> = (0..3).map(|node| cluster.connect(node)).collect();
    for round in 0..30 {
        let key = format!("key{round}");
        let value = format!("value{round}");
        let () = connections[round % 3].set(&key, &value).unwrap();
        for connection in &mut connections {
            assert_eq!(connection.get::<_, String>(&key).unwrap(), value);
        }
    }
    let [one, two, three] = &mut connections[..] else { unreachable!() };
    let () = one.set("", "").unwrap();
    assert_eq!(two.get::<_, Option<String>>("").unwrap().as_deref(), Some(""));
    assert_eq!(three.del::<_, usize>(&["", "key1", "none", "key1"]).unwrap(), 2);
    assert_eq!(one.exists::<_, usize>(&["", "key1", "key2", "key2"]).unwrap(), 2);
    let () = two.mset(&[("a", "1"), ("b", "2")]).unwrap();
    let values: Vec<Option<String>> = three.mget(&["a", "none", "b"]).unwrap();
    assert_eq!(values, [Some("1".into()), None, Some("2".into())]);
    assert_eq!(one.strlen::<_, usize>("a").unwrap(), 1);
}

#[test]
fn every_size_of_cluster_serves() {
    for (nodes, replication) in [(1, "1"), (2, "2"), (3, "1"), (4, "4"), (5, "3")] {
        let cluster = Cluster::start(nodes, &["--replication", replication]);
        for node in 0..nodes {
            let () = cluster.connect(node).set(format!("k{node}"), node).unwrap();
        }
        let keys: Vec<String> = (0..nodes).map(|node| format!("k{node}")).collect();
        for node in 0..nodes {
            let found: Vec<u16> = cluster.connect(node).mget(&keys).unwrap();
            assert_eq!(found, (0..nodes).collect::<Vec<_>>(), "{nodes} nodes, R = {replication}");
        }
    }
}

#[test]
fn bad_input_gets_an_error_that_names_the_limit_and_nothing_is_written() {
    let cluster = Cluster::start(1, &[]);
    let mut connection = cluster.connect(0);
    let key = "k".repeat(51);
    let value = "v".repeat(201);
    let bad: &[&[&[u8]]] = &[
        &[b"SET", key.as_bytes(), b"v"],
        &[b"SET", b"k", value.as_bytes()],
        &[b"SET", b"k", &[0xff; 201]],
        &[b"SET", &[0xff; 51], b"v"],
        &[b"SET", b"k"],
        &[b"SET", b"k", b"v", b"NX", b"XX"],
        &[b"SET", b"k", b"v", b"EX", b"0"],
        &[b"MSET", b"k", b"v", b"k2"],
        &[b"GET", b"k", b"k"],
        &[b"RENAME", b"k", b"j"],
        &[b"CONSISTENCY", b"READ", b"two"],
        &[b"CONSISTENCY", b"SCAN", b"one"],
        &[b"SELECT", b"1"],
        &[b"HELLO", b"9"],
        &[b"CONFIG", b"SET", b"save", b""],
        &[b"CONFIG", b"RESETSTAT", b""],
        &[b"MSET", b"k", b"v", b"k2", value.as_bytes()],
        &[b"MGET"],
        &[b"CONSISTENCY", b"WRITE"],
    ];
    let mut report = String::new();
    for words in bad {
        let abbreviate =
            |word: &&[u8]| String::from_utf8_lossy(&word[..word.len().min(8)]).into_owned();
        let line = words.iter().map(abbreviate).collect::<Vec<_>>().join(" ");
        report.push_str(&format!("{line}\n    {}\n", error_reply(&mut connection, words)));
    }
    insta::assert_snapshot!(report);
    assert_eq!(redis::cmd("DBSIZE").query::<usize>(&mut connection).unwrap(), 0);
    let () = connection.set("k".repeat(50), "v".repeat(200)).unwrap();
    let () = connection.set("é".repeat(50), "é".repeat(200)).unwrap();
    assert_eq!(redis::cmd("DBSIZE").query::<usize>(&mut connection).unwrap(), 2);
}

#[test]
fn levels_are_chosen_per_connection_and_reset() {
    let cluster = Cluster::start(3, &["--default-write", "all"]);
    let mut one = cluster.connect(0);
    let mut other = cluster.connect(0);
    let show = |connection: &mut Connection| -> Vec<String> {
        redis::cmd("CONSISTENCY").query(connection).unwrap()
    };
    let () = redis::cmd("CONSISTENCY").arg("READ").arg("ONE").query(&mut one).unwrap();
    assert_eq!(show(&mut one), ["read", "one", "write", "all"]);
    assert_eq!(show(&mut other), ["read", "linearizable", "write", "all"]);
    let () = redis::cmd("RESET").query(&mut one).unwrap();
    assert_eq!(show(&mut one), ["read", "linearizable", "write", "all"]);
}

#[test]
fn node_of_another_cluster_is_rejected_with_a_reason() {
    let cluster = Cluster::start(2, &[]);
    let port = consecutive_ports(1);
    let client = local(port).to_string();
    let peer = local(port + 10_000).to_string();
    let list = format!("{},{},{peer}", cluster.peer_address(0), cluster.peer_address(1));
    let args = ["serve", "--client", &client, "--peer", &peer, "--initial-cluster", &list];
    let mut foreign_node = Process::start("stranger", &args.map(String::from));
    assert_eq!(foreign_node.wait().code(), Some(1));
    let log = foreign_node.log();
    assert!(log.contains("belongs to another cluster"), "{log}");
    assert!(!log.contains('\u{1b}'), "a log file has no color codes");
    let () = cluster.connect(0).set("a", "b").unwrap();
    assert_eq!(cluster.connect(1).get::<_, String>("a").unwrap(), "b");
}

#[test]
fn sighup_is_logged_and_the_node_keeps_serving() {
    let cluster = Cluster::start(1, &[]);
    cluster.nodes[0].signal(Signal::HUP);
    cluster.nodes[0].logs("received SIGHUP");
    let () = cluster.connect(0).set("a", "b").unwrap();
}

#[test]
fn peer_port_queues_a_burst_of_connections() {
    let cluster = Cluster::start(1, &[]);
    let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
    let count = allowed.trim().parse::<usize>().unwrap().min(1_500);
    tests::process::raise_file_limit();
    // A stopped node does not call accept, so only connections that fit in the listen backlog succeed.
    cluster.nodes[0].signal(Signal::STOP);
    let peers: Vec<_> = (0..count).map(|_| stream(cluster.peer_address(0))).collect();
    assert!(peers.iter().all(|peer| peer.peer_addr().is_ok()));
}
