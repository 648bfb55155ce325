//! Clock skew: a skewed node rejects writes, and the skew shows in its log, its peers' logs, RING, INFO and the error
//! reply.

use redis::Commands as _;
use serde_json::Value;
use tests::{
    cluster::Cluster,
    process::{Process, eventually, orrery},
    rings::{ring, wait_until_ready},
};

const HOUR_US: i64 = 3_600_000_000;

/// Returns `Some` if an offset is within 0.5 s of the expected one.
fn is_about(found: Option<i64>, expected: i64) -> Option<()> {
    (found?.abs_diff(expected) < 500_000).then_some(())
}

/// Returns the clock offset that a ring reports for a member, in microseconds.
fn clock_offset(ring: &Value, id: &str) -> Option<i64> {
    let members = ring["members"].as_array()?;
    members.iter().find(|member| member["id"] == id)?["clock_offset_us"].as_i64()
}

#[test]
fn clock_skew_is_reported_in_errors_logs_ring_and_info() {
    let cluster = Cluster::start(3, &[]);
    let mut args = cluster.joiner_args(3, 0);
    args.extend(["--clock-offset-ms", "3600000"].map(String::from));
    let mut skewed = Process::start("n4", &args);
    assert_eq!(wait_until_ready(&mut skewed), "n4");
    let error = cluster.connect(3).set::<_, _, ()>("key", "value").unwrap_err();
    assert_eq!(error.code(), Some("CLOCK"));
    let error = error.to_string();
    assert!(error.contains("off by 3600.") || error.contains("off by 3599."), "{error}");
    assert!(error.contains("ahead of its peers' (more than 0.5 s)"), "{error}");
    skewed.logs("local clock is skewed; rejecting writes until corrected node=n4 skew=3");
    for node in &cluster.nodes {
        node.logs("peer clock is skewed; it rejects writes until corrected node=n4 skew=3");
        assert!(!node.log().contains("local clock is skewed"), "{}", node.log());
    }
    for node in [1, 3] {
        eventually("RING shows the skew", || {
            is_about(clock_offset(&ring(node, &cluster)?, "n4"), HOUR_US)
        });
        eventually("RING shows no skew on n1", || {
            is_about(clock_offset(&ring(node, &cluster)?, "n1"), 0)
        });
    }
    let own = ring(3, &cluster).unwrap()["clock_offset_us"].as_i64();
    assert_eq!(is_about(own, HOUR_US), Some(()), "{own:?}");
    let info: String = redis::cmd("INFO").query(&mut cluster.connect(1)).unwrap();
    let peer = info.lines().find(|line| line.starts_with("peer_n4:")).expect("a line");
    let offset = peer.split(',').find_map(|field| field.strip_prefix("clock_offset_us="));
    let offset = offset.expect("an offset").parse().ok();
    assert_eq!(is_about(offset, HOUR_US), Some(()), "{peer}");
    // A rolling restart stops at this node.
    let address = cluster.address(3).to_string();
    let (code, _, message) = orrery(&["ring", "--wait", "--timeout", "1ms", "--connect", &address]);
    assert_eq!(code, Some(1), "{message}");
    assert!(message.contains("not ready (not serving: clock_skew)"), "{message}");
    // The other nodes are unaffected.
    let () = cluster.connect(1).set("key", "value").unwrap();
    assert_eq!(cluster.connect(3).get::<_, String>("key").unwrap(), "value");
}

/// Returns a cluster of three durable members, killed after a write.
fn stopped_cluster(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::start_with_data(3, flags);
    let write = |node| cluster.connect(node).set::<_, _, ()>("key", "old").ok();
    for node in 0..3 {
        eventually("a write", || write(node));
    }
    cluster.nodes.iter_mut().for_each(Process::kill);
    cluster
}

fn restart(cluster: &mut Cluster, node: u16, flags: &[&str]) {
    cluster.start_with(flags);
    cluster.nodes[usize::from(node)] = cluster.process(node);
}

#[test]
fn clock_behind_its_journal_refuses_writes_and_its_peer_serves() {
    let mut cluster = stopped_cluster(&[]);
    restart(&mut cluster, 0, &[]);
    restart(&mut cluster, 2, &["--clock-offset-ms", "-34560000000"]);
    for node in [0, 2] {
        wait_until_ready(&mut cluster.nodes[node]);
    }
    eventually("a write", || cluster.connect(0).set::<_, _, ()>("key", "new").ok());
    // A restarted node rejects writes for the first second regardless of skew.
    eventually("the skew is detected", || {
        let error = cluster.connect(2).set::<_, _, ()>("key", "wrong").unwrap_err();
        error.to_string().contains("behind its peers'").then_some(())
    });
    cluster.nodes[2].logs("wall clock is behind the journal");
    cluster.nodes[0].logs("peer clock is skewed; it rejects writes until corrected node=n3");
}

#[test]
fn cluster_serves_after_all_clocks_are_stepped_back() {
    let mut cluster = stopped_cluster(&["--clock-offset-ms", "3600000"]);
    for node in [0, 2] {
        restart(&mut cluster, node, &[]);
    }
    for node in [0, 2] {
        wait_until_ready(&mut cluster.nodes[usize::from(node)]);
        eventually("a write", || cluster.connect(node).set::<_, _, ()>("key", node).ok());
        let found: u16 = eventually("a read", || cluster.connect(2 - node).get("key").ok());
        assert_eq!(found, node);
    }
}
