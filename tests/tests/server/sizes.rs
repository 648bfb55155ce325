//! Binary keys and values, up to the size limits that the cluster was bootstrapped with.

use std::{
    collections::BTreeMap,
    io::Write as _,
    net::Shutdown,
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use redis::{Commands as _, Connection};
use rustix::process::Signal;
use tempfile::tempdir;
use tests::{
    cluster::Cluster,
    process::{Process, binary, eventually, orrery, refused},
};

const LARGE: [&str; 4] = ["--max-key", "512", "--max-value", "1048576"];

type Bytes = Vec<u8>;

/// Returns random binary records: many small ones, and some up to the size limits.
fn random_records() -> BTreeMap<Bytes, Bytes> {
    let mut random = ChaCha8Rng::seed_from_u64(7);
    let mut bytes = |most: usize| {
        let mut bytes = vec![0; random.random_range(0..=most)];
        random.fill(&mut bytes[..]);
        bytes
    };
    let mut records: BTreeMap<Bytes, Bytes> = (0..300).map(|_| (bytes(40), bytes(300))).collect();
    records.extend((0..12).map(|_| (bytes(512), bytes(1 << 20))));
    records.insert(vec![0xff; 512], vec![0xfe; 1 << 20]);
    records
}

fn check(connection: &mut Connection, records: &BTreeMap<Bytes, Bytes>) {
    for (key, value) in records {
        let found: Option<Bytes> = connection.get(key).unwrap();
        assert!(found.as_ref() == Some(value), "key {key:?}: {:?} bytes", found.map(|v| v.len()));
    }
}

#[test]
fn large_values_of_any_bytes_survive_a_crash_a_join_and_a_backup() {
    let mut cluster = Cluster::start_with_data(3, &LARGE);
    let records = random_records();
    let mut connection = cluster.connect(0);
    for (key, value) in &records {
        connection.set::<_, _, ()>(key, value).unwrap();
    }
    cluster.nodes.iter_mut().for_each(tests::process::Process::kill);
    cluster.nodes = (0..3).map(|node| cluster.process(node)).collect();
    cluster.nodes.iter_mut().for_each(|node| assert!(node.line("ready ").is_some()));
    check(&mut cluster.connect(1), &records);

    let mut joiner = cluster.joiner(3, 0);
    assert!(joiner.line("ready ").is_some());
    let through = |node: u16| cluster.address(node).to_string();
    let (code, _, why) = orrery(&["ring", "--wait", "--connect", &through(3)]);
    assert_eq!(code, Some(0), "{why}");
    check(&mut cluster.connect(3), &records);

    let folder = tempdir().unwrap();
    let backup = folder.path().join("backup").display().to_string();
    let (code, _, why) = orrery(&["backup", &backup, "--connect", &through(0)]);
    assert_eq!(code, Some(0), "{why}");
    // A cluster whose limits are too low for some records restores none.
    let lesser = Cluster::start(1, &["--max-value", "300"]);
    let why = refused(&["restore", &backup, "--connect", &lesser.address(0).to_string()]);
    assert!(why.contains("records exceed this cluster's limits (--max-key 50"), "{why}");
    assert!(why.contains("created with --max-key 512 --max-value 1048576"), "{why}");
    assert_eq!(redis::cmd("DBSIZE").query::<usize>(&mut lesser.connect(0)).unwrap(), 0);
    let another = Cluster::start(1, &LARGE);
    let (code, _, why) =
        orrery(&["restore", &backup, "--connect", &another.address(0).to_string()]);
    assert_eq!(code, Some(0), "{why}");
    check(&mut another.connect(0), &records);
}

/// Returns the number of bytes that a process has written to storage.
fn written(process: &Process) -> u64 {
    let io = std::fs::read_to_string(format!("/proc/{}/io", process.id())).unwrap();
    let line = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    line.unwrap().parse().unwrap()
}

#[test]
fn a_node_that_nobody_writes_to_leaves_its_disk_alone() {
    let mut cluster = Cluster::start_with_data(1, &LARGE);
    let mut connection = cluster.connect(0);
    for key in 0..40 {
        connection.set::<_, _, ()>(key, vec![b'v'; 1 << 20]).unwrap();
    }
    let mut before = 0;
    eventually("an idle disk", || {
        thread::sleep(Duration::from_millis(500));
        let now = written(&cluster.nodes[0]);
        (std::mem::replace(&mut before, now) == now).then_some(())
    });
    cluster.nodes[0].signal(Signal::TERM);
    assert!(cluster.nodes[0].wait().success());
}

/// Each read fetches the value from at least two nodes, and no node may buffer all of those reads at once.
#[test]
fn many_large_values_that_are_read_at_once_take_little_memory_on_any_node() {
    const READERS: usize = 8;
    const READS: usize = 100;
    let cluster = Cluster::start(3, &LARGE);
    cluster.connect(0).set::<_, _, ()>("k", vec![b'v'; 1 << 20]).unwrap();
    let readers: Vec<_> = (0..READERS).map(|_| cluster.stream(0)).collect();
    for mut reader in &readers {
        reader.write_all(&b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n".repeat(READS)).unwrap();
        reader.shutdown(Shutdown::Write).unwrap();
    }
    let answers: usize = readers
        .iter()
        .map(|mut reader| {
            std::io::copy(&mut reader, &mut std::io::sink()).map(|bytes| bytes as usize).unwrap()
        })
        .sum();
    assert!(answers > 1 << 20, "no reader got a value");
    for node in &cluster.nodes {
        let most = node.peak_memory();
        assert!(most < 600 << 20, "{} MiB", most >> 20);
    }
}

#[test]
fn a_cluster_keeps_the_limits_that_it_was_formed_with() {
    let mut cluster = Cluster::start_with_data(1, &["--max-value", "300"]);
    let set = |cluster: &Cluster, length: usize| {
        cluster.connect(0).set::<_, _, ()>("k", "v".repeat(length)).map_err(|why| why.to_string())
    };
    set(&cluster, 300).unwrap();
    let why = set(&cluster, 301).unwrap_err();
    assert!(why.contains("the value has 301 characters, the limit is 300"), "{why}");
    let bytes = cluster.connect(0).set::<_, _, ()>("k", vec![0xff; 301]).unwrap_err().to_string();
    assert!(bytes.contains("the value has 301 bytes, the limit is 300"), "{bytes}");
    // A restart with other limits logs that it ignores them, and keeps the cluster's.
    cluster.nodes[0].kill();
    cluster.start_with(&["--max-value", "400"]);
    cluster.nodes[0] = cluster.process(0);
    assert!(cluster.nodes[0].line("ready ").is_some());
    cluster.nodes[0].logs("max_value=400 cluster_max_key=");
    assert!(set(&cluster, 301).is_err());
    let joins = ["serve", "--join", "127.0.0.1:1", "--max-value", "400"];
    let (code, _, why) = orrery(&joins);
    assert!(code == Some(2) && why.contains("cannot be used with"), "{code:?}: {why}");
}

#[test]
fn a_value_is_taken_from_the_standard_input_and_given_back_as_it_is() {
    let cluster = Cluster::start(1, &["--max-value", "1000"]);
    let address = cluster.address(0).to_string();
    let value: Bytes = (0..=255).chain(*b"\r\n").collect();
    let mut put = Command::new(binary());
    put.args(["put", "k", "--connect", &address]).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut put = put.spawn().unwrap();
    put.stdin.take().unwrap().write_all(&value).unwrap();
    assert!(put.wait().unwrap().success());
    let get = Command::new(binary()).args(["get", "k", "--raw", "--connect", &address]).output();
    assert_eq!(get.unwrap().stdout, value);
}

#[test]
fn bytes_that_are_no_text_are_shown_so_that_they_can_be_read() {
    let cluster = Cluster::start(1, &[]);
    let address = cluster.address(0).to_string();
    cluster.connect(0).set::<_, _, ()>("k", &b"a\xff\0b"[..]).unwrap();
    let (code, shown, _) = orrery(&["get", "k", "--connect", &address]);
    assert!(code == Some(0) && !shown.contains('\u{fffd}'), "{shown:?}");
    assert!(shown.contains("\\xff"), "{shown:?}");
    let too_long = refused(&["put", "k", &"v".repeat(201), "--connect", &address]);
    assert!(too_long.contains("the value has 201 characters, the limit is 200"), "{too_long}");
}
