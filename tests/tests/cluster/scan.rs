//! SCAN on real processes: it returns every key that exists throughout the scan, even across ring changes.

use std::collections::BTreeSet;

use redis::{Commands as _, Connection};
use tests::{
    cluster::{Cluster, PATIENT},
    process::{Process, eventually},
    rings::{ask, fill, wait_until_ready},
};

/// Runs one SCAN call, retrying on errors. Returns the next cursor and the keys.
fn scan(connection: &mut Connection, cursor: u64, options: &[&str]) -> (u64, Vec<String>) {
    eventually("keys", || {
        redis::cmd("SCAN").arg(cursor).arg(options).query::<(u64, Vec<String>)>(connection).ok()
    })
}

/// Runs a full scan. Returns the keys and the number of calls.
fn scan_all(connection: &mut Connection, options: &[&str]) -> (BTreeSet<String>, usize) {
    let mut found = BTreeSet::new();
    let mut cursor = 0;
    let mut calls = 0;
    loop {
        let (next, keys) = scan(connection, cursor, options);
        found.extend(keys);
        cursor = next;
        calls += 1;
        if cursor == 0 {
            return (found, calls);
        }
    }
}

#[test]
fn scan_returns_all_keys_from_any_node_and_applies_filters() {
    const KEYS: usize = 2_000;
    let cluster = Cluster::start(5, &PATIENT);
    fill(&cluster, 0, KEYS);
    let mut connection = cluster.connect(0);
    // Many keys in one slot.
    let tagged: Vec<(String, usize)> = (0..1_000).map(|n| (format!("{{tag}}{n}"), n)).collect();
    let () = connection.mset(&tagged).unwrap();
    let () = connection.del("k7").unwrap();
    let mut expected: BTreeSet<String> = (0..KEYS).map(|n| format!("k{n}")).collect();
    expected.extend(tagged.into_iter().map(|(key, _)| key));
    expected.remove("k7");
    for node in 0..5 {
        let (found, calls) = scan_all(&mut cluster.connect(node), &["COUNT", "200"]);
        assert_eq!(found, expected, "n{}", node + 1);
        assert!((5..100).contains(&calls), "{calls} calls");
    }
    let (found, _) = scan_all(&mut connection, &["MATCH", "k199?", "COUNT", "5000"]);
    assert_eq!(found.len(), 10);
    assert_eq!(scan_all(&mut connection, &["TYPE", "list", "COUNT", "5000"]).0.len(), 0);
}

#[test]
fn keys_lists_everything_and_flushall_requires_allow_flush() {
    const KEYS: usize = 2_000;
    for (extra_args, is_allowed) in [(&[][..], false), (&["--allow-flush"], true)] {
        let cluster = Cluster::start(3, &[&PATIENT[..], extra_args].concat());
        fill(&cluster, 0, KEYS);
        let mut connection = cluster.connect(1);
        let keys: BTreeSet<String> = connection.keys("*").unwrap();
        assert_eq!(keys, (0..KEYS).map(|n| format!("k{n}")).collect());
        assert_eq!(connection.keys::<_, Vec<String>>("k199?").unwrap().len(), 10);
        let flushed = redis::cmd("FLUSHALL").query::<String>(&mut connection);
        assert_eq!(flushed.is_ok(), is_allowed, "{flushed:?}");
        if let Err(error) = flushed {
            assert!(error.to_string().contains("--allow-flush"), "{error}");
        }
        let left: Vec<String> = cluster.connect(2).keys("*").unwrap();
        assert_eq!(left.len(), if is_allowed { 0 } else { KEYS });
    }
}

#[test]
fn scan_is_complete_across_ring_changes() {
    const KEYS: usize = 3_000;
    let cluster = Cluster::start(3, &["--replication", "2"]);
    fill(&cluster, 0, KEYS);
    let mut connection = cluster.connect(0);
    let (mut cursor, mut found) = scan(&mut connection, 0, &["COUNT", "100"]);
    // Both ring changes happen in the middle of the scan.
    let mut joiner = Process::start("joiner", &cluster.joiner_args(3, 0));
    wait_until_ready(&mut joiner);
    for _ in 0..8 {
        let (next, keys) = scan(&mut connection, cursor, &["COUNT", "100"]);
        cursor = next;
        found = [found, keys].concat();
    }
    ask(&cluster, 1, &["leave"]);
    // Continue from the same cursor on another node.
    connection = cluster.connect(2);
    while cursor != 0 {
        let (next, keys) = scan(&mut connection, cursor, &["COUNT", "100"]);
        cursor = next;
        found = [found, keys].concat();
    }
    let found: BTreeSet<String> = found.into_iter().collect();
    assert_eq!(found, (0..KEYS).map(|n| format!("k{n}")).collect());
}

#[test]
fn info_keyspace_counts_each_key_once_for_cluster_clients() {
    let cluster = Cluster::start(3, &["--cluster-clients"]);
    let mut connection = cluster.connect(0);
    let () = redis::cmd("CONSISTENCY").arg(&["WRITE", "ALL"]).query(&mut connection).unwrap();
    for number in 0..60 {
        let mut set = redis::cmd("SET");
        set.arg(number).arg("v").arg(if number < 20 { &["EX", "9999"][..] } else { &[] });
        eventually("a write", || set.query::<()>(&mut connection).ok());
    }
    let count = |node, field: &str| -> usize {
        let info = redis::cmd("INFO").arg("keyspace").query::<String>(&mut cluster.connect(node));
        let info = info.unwrap();
        let value = info.split([':', ',']).find_map(|part| part.strip_prefix(field));
        value.map_or(0, |value| value.parse().unwrap())
    };
    let total = |field| (0..3).map(|node| count(node, field)).sum::<usize>();
    eventually("each key counted once", || {
        ((total("keys="), total("expires=")) == (60, 20)).then_some(())
    });
}
