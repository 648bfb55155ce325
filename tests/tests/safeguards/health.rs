//! PING, INFO and CLUSTER reflect whether requests can be served.

use redis::Connection;
use tests::{cluster::Cluster, process::eventually};

use crate::{await_info, await_reply, field, reply};

/// Waits until CLUSTER NODES gives slots to exactly these nodes.
fn await_masters(cluster: &Cluster, connection: &mut Connection, nodes: &[u16]) {
    let wanted: Vec<String> =
        nodes.iter().map(|node| format!("{}@0", cluster.address(*node))).collect();
    eventually(&format!("the masters are {wanted:?}"), || {
        let table = reply(connection, &["CLUSTER", "NODES"]);
        let rows = table.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let masters: Vec<&str> = rows.filter(|row| row.len() > 8).map(|row| row[1]).collect();
        (masters == wanted).then_some(())
    });
}

#[test]
fn ping_gets_loading_until_the_node_serves() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    for node in cluster.nodes.iter_mut() {
        node.kill();
    }
    cluster.nodes[0] = cluster.process(0);
    cluster.nodes[0].logs("waiting for peers");
    let mut connection = cluster.connect(0);
    assert!(reply(&mut connection, &["PING"]).starts_with("LOADING"));
    assert!(reply(&mut connection, &["PING", "text"]).starts_with("LOADING"));
    assert_eq!(field(&mut connection, &["INFO"], "health"), "loading");
    cluster.nodes[1] = cluster.process(1);
    await_reply(&mut connection, &["PING"], "PONG");
}

#[test]
fn node_without_a_quorum_fails_health_checks_except_at_level_one() {
    let mut cluster = Cluster::start(3, &[]);
    let mut connection = cluster.connect(0);
    await_masters(&cluster, &mut connection, &[0, 1, 2]);
    cluster.nodes[1].kill();
    await_masters(&cluster, &mut connection, &[0, 2]);
    await_reply(&mut connection, &["PING"], "PONG");
    assert_eq!(field(&mut connection, &["CLUSTER", "INFO"], "cluster_slots_fail"), "0");

    cluster.nodes[2].kill();
    await_masters(&cluster, &mut connection, &[0]);
    await_reply(&mut connection, &["PING"], "UNAVAILABLE");
    assert_eq!(field(&mut connection, &["INFO"], "health"), "no_quorum");
    assert_eq!(field(&mut connection, &["CLUSTER", "INFO"], "cluster_state"), "fail");
    assert_eq!(field(&mut connection, &["CLUSTER", "INFO"], "cluster_slots_fail"), "16384");
    assert_eq!(reply(&mut connection, &["CONSISTENCY", "READ", "ONE"]), "OK");
    assert_eq!(reply(&mut connection, &["PING"]), "PONG");
}

#[test]
fn node_with_a_skewed_clock_gets_no_slots_in_any_table() {
    let mut cluster = Cluster::start_with_data(3, &["--cluster-clients"]);
    await_masters(&cluster, &mut cluster.connect(0), &[0, 1, 2]);
    cluster.nodes[2].kill();
    cluster.start_with(&["--cluster-clients", "--clock-offset-ms", "3600000"]);
    cluster.nodes[2] = cluster.process(2);
    cluster.nodes[2].line("ready ").unwrap();
    await_reply(&mut cluster.connect(2), &["PING"], "CLOCK");
    await_info(&mut cluster.connect(0), "peer_n3", "health=clock_skew");
    for node in 0..3 {
        await_masters(&cluster, &mut cluster.connect(node), &[0, 1]);
    }
}

#[test]
fn sole_owner_without_its_directory_fails_ping_before_any_write() {
    let cluster = Cluster::start_with_data(1, &[]);
    let mut connection = cluster.connect(0);
    await_reply(&mut connection, &["SET", "key", "value"], "OK");
    std::fs::remove_dir_all(cluster.data(0)).unwrap();
    await_reply(&mut connection, &["PING"], "BUSY the data directory is lost");
    assert_eq!(field(&mut connection, &["INFO"], "health"), "disk_stalled");
}
