//! Expiry: values with a TTL expire on all nodes, across crashes, joins and backups.

use std::time::{Duration, Instant, SystemTime};

use redis::{Commands as _, Connection, cmd};
use tests::{
    cluster::Cluster,
    process::{eventually, orrery},
    rings::info_field,
};

fn set(connection: &mut Connection, key: &str, options: &[&str]) {
    cmd("SET").arg(key).arg("v").arg(options).exec(connection).unwrap();
}

fn query_integer(connection: &mut Connection, command: &str, key: &str) -> i64 {
    cmd(command).arg(key).query(connection).unwrap()
}

#[test]
fn expired_values_are_hidden_and_purged_on_every_node() {
    const COUNT: usize = 2_000;
    let cluster = Cluster::start(3, &["--gc-grace", "1"]);
    let mut connection = cluster.connect(0);
    set(&mut connection, "stays", &[]);
    let start = Instant::now();
    let mut all = redis::pipe();
    for key in 0..COUNT {
        all.cmd("PSETEX").arg(format!("k{key}")).arg(2_000).arg("v").ignore();
    }
    all.exec(&mut connection).unwrap();
    let found: Option<String> = connection.get("k7").unwrap();
    // On a busy machine the TTL may already have passed.
    if start.elapsed() < Duration::from_secs(2) {
        assert_eq!(found.as_deref(), Some("v"));
    }
    for node in 0..3 {
        let mut connection = cluster.connect(node);
        eventually("all keys expire", || {
            let keys: Vec<String> = (0..COUNT).map(|key| format!("k{key}")).collect();
            let left: usize = cmd("EXISTS").arg(keys).query(&mut connection).unwrap();
            (left == 0).then_some(())
        });
        assert!(start.elapsed() >= Duration::from_secs(2), "the keys expired too early");
        eventually("the expired keys are purged", || {
            (info_field(&cluster, node, "records") == "1").then_some(())
        });
        assert_ne!(info_field(&cluster, node, "expired_keys"), "0");
        assert_eq!(connection.get::<_, String>("stays").unwrap(), "v");
    }
}

#[test]
fn ttl_survives_crash_join_and_backup() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    let mut connection = cluster.connect(1);
    set(&mut connection, "ends", &["EX", "1000"]);
    set(&mut connection, "over", &["PX", "1"]);
    set(&mut connection, "stays", &["EX", "1000"]);
    set(&mut connection, "stays", &[]);
    let expires_at = query_integer(&mut connection, "PEXPIRETIME", "ends");
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis();
    assert!((0..=1_000_000).contains(&(i128::from(expires_at) - i128::try_from(now).unwrap())));

    cluster.nodes.iter_mut().for_each(tests::process::Process::kill);
    cluster.nodes = (0..3).map(|node| cluster.process(node)).collect();
    for node in cluster.nodes.iter_mut() {
        assert!(node.line("ready ").is_some());
    }
    let mut joiner = cluster.joiner(3, 0);
    assert!(joiner.line("ready ").is_some());
    let joined = cluster.address(3).to_string();
    let (code, _, stderr) = orrery(&["ring", "--wait", "--connect", &joined]);
    assert_eq!(code, Some(0), "{stderr}");

    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().join("backup").display().to_string();
    let (code, _, stderr) = orrery(&["backup", &backup, "--connect", &joined]);
    assert_eq!(code, Some(0), "{stderr}");
    let another = Cluster::start(1, &[]);
    let (code, _, stderr) =
        orrery(&["restore", &backup, "--connect", &another.address(0).to_string()]);
    assert_eq!(code, Some(0), "{stderr}");

    for mut connection in [cluster.connect(0), cluster.connect(3), another.connect(0)] {
        assert_eq!(query_integer(&mut connection, "PEXPIRETIME", "ends"), expires_at);
        assert!((1..=1_000).contains(&query_integer(&mut connection, "TTL", "ends")));
        assert_eq!(query_integer(&mut connection, "PTTL", "over"), -2);
        assert_eq!(connection.get::<_, Option<String>>("over").unwrap(), None);
        assert_eq!(query_integer(&mut connection, "TTL", "stays"), -1);
    }
}

/// For two keys in three the coordinator is not a replica, and forwards the value.
#[test]
fn ttl_is_forwarded_with_the_value() {
    let cluster = Cluster::start(3, &["--replication", "1"]);
    for key in 0..30 {
        set(&mut cluster.connect(key % 3), &key.to_string(), &["EX", "1000"]);
    }
    for node in 0..3 {
        let mut connection = cluster.connect(node);
        for key in 0..30 {
            let left = query_integer(&mut connection, "TTL", &key.to_string());
            assert!((1..=1_000).contains(&left), "n{node}, {key}: {left}");
        }
    }
}

#[test]
fn put_ttl_flag_sets_an_expiry() {
    let cluster = Cluster::start(1, &[]);
    let address = cluster.address(0).to_string();
    let put = |ttl: &str| orrery(&["put", "k", "v", "--ttl", ttl, "--connect", &address]);
    assert_eq!(put("100").0, Some(0));
    assert!((1..=100).contains(&query_integer(&mut cluster.connect(0), "TTL", "k")));
    let (code, _, stderr) = put("0");
    assert_eq!(code, Some(2), "{code:?}: {stderr}");
    assert!(stderr.contains("of at least 1ms"), "{code:?}: {stderr}");
}
