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

/// The largest limits, and time for a busy machine to store and send such values.
const LARGE: [&str; 6] = ["--max-key", "512", "--max-value", "1048576", "--request-timeout", "10s"];

type Bytes = Vec<u8>;

/// Returns random binary records: many small ones, and some up to the size limits.
fn random_records() -> BTreeMap<Bytes, Bytes> {
    let mut random = ChaCha8Rng::seed_from_u64(7);
    let mut bytes = |max_len: usize| {
        let mut bytes = vec![0; random.random_range(0..=max_len)];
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
fn large_binary_values_survive_crash_join_and_backup() {
    let mut cluster = Cluster::start_with_data(3, &LARGE);
    let records = random_records();
    let mut connection = cluster.connect(0);
    for (key, value) in &records {
        connection.set::<_, _, ()>(key, value).unwrap();
    }
    cluster.nodes.iter_mut().for_each(tests::process::Process::kill);
    cluster.nodes = (0..3).map(|node| cluster.process(node)).collect();
    for node in cluster.nodes.iter_mut() {
        assert!(node.line("ready ").is_some());
    }
    check(&mut cluster.connect(1), &records);

    let mut joiner = cluster.joiner(3, 0);
    assert!(joiner.line("ready ").is_some());
    let address_of = |node: u16| cluster.address(node).to_string();
    let (code, _, error) = orrery(&["ring", "--wait", "--connect", &address_of(3)]);
    assert_eq!(code, Some(0), "{error}");
    check(&mut cluster.connect(3), &records);

    let directory = tempdir().unwrap();
    let backup = directory.path().join("backup").display().to_string();
    let (code, _, error) = orrery(&["backup", &backup, "--connect", &address_of(0)]);
    assert_eq!(code, Some(0), "{error}");
    // A cluster whose limits are too low for some records restores none.
    let low_limits = Cluster::start(1, &["--max-value", "300"]);
    let error = refused(&["restore", &backup, "--connect", &low_limits.address(0).to_string()]);
    assert!(error.contains("records exceed this cluster's limits (--max-key 50"), "{error}");
    assert!(error.contains("orrery limits --max-key 512 --max-value 1048576"), "{error}");
    assert_eq!(redis::cmd("DBSIZE").query::<usize>(&mut low_limits.connect(0)).unwrap(), 0);
    let another = Cluster::start(1, &LARGE);
    let (code, _, error) =
        orrery(&["restore", &backup, "--connect", &another.address(0).to_string()]);
    assert_eq!(code, Some(0), "{error}");
    check(&mut another.connect(0), &records);
}

/// Returns the number of bytes that a process has written to storage.
fn bytes_written(process: &Process) -> u64 {
    let io = std::fs::read_to_string(format!("/proc/{}/io", process.id())).unwrap();
    let line = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    line.unwrap().parse().unwrap()
}

#[test]
fn idle_node_stops_writing_to_disk() {
    let mut cluster = Cluster::start_with_data(1, &LARGE);
    let mut connection = cluster.connect(0);
    for key in 0..40 {
        connection.set::<_, _, ()>(key, vec![b'v'; 1 << 20]).unwrap();
    }
    let mut before = 0;
    eventually("an idle disk", || {
        thread::sleep(Duration::from_millis(500));
        let now = bytes_written(&cluster.nodes[0]);
        (std::mem::replace(&mut before, now) == now).then_some(())
    });
    cluster.nodes[0].signal(Signal::TERM);
    assert!(cluster.nodes[0].wait().success());
}

/// Each read fetches the value from at least two nodes, and no node may buffer all of those reads at once.
#[test]
fn concurrent_reads_of_large_values_use_bounded_memory() {
    const READERS: usize = 8;
    const READS: usize = 100;
    let cluster = Cluster::start(3, &LARGE);
    cluster.connect(0).set::<_, _, ()>("k", vec![b'v'; 1 << 20]).unwrap();
    let readers: Vec<_> = (0..READERS).map(|_| cluster.stream(0)).collect();
    for mut reader in &readers {
        reader.write_all(&b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n".repeat(READS)).unwrap();
        reader.shutdown(Shutdown::Write).unwrap();
    }
    let reply_bytes: usize = readers
        .iter()
        .map(|mut reader| {
            std::io::copy(&mut reader, &mut std::io::sink()).map(|bytes| bytes as usize).unwrap()
        })
        .sum();
    assert!(reply_bytes > 1 << 20, "no reader got a value");
    for node in &cluster.nodes {
        let peak = node.peak_memory();
        assert!(peak < 600 << 20, "{} MiB", peak >> 20);
    }
}

#[test]
fn size_limits_are_fixed_at_bootstrap() {
    let mut cluster = Cluster::start_with_data(1, &["--max-value", "300"]);
    let set = |cluster: &Cluster, length: usize| {
        cluster
            .connect(0)
            .set::<_, _, ()>("k", "v".repeat(length))
            .map_err(|error| error.to_string())
    };
    set(&cluster, 300).unwrap();
    let error = set(&cluster, 301).unwrap_err();
    assert!(error.contains("the value has 301 characters, the limit is 300"), "{error}");
    let bytes = cluster.connect(0).set::<_, _, ()>("k", vec![0xff; 301]).unwrap_err().to_string();
    assert!(bytes.contains("the value has 301 bytes, the limit is 300"), "{bytes}");
    // A restart without the option keeps the cluster's limits.
    cluster.nodes[0].kill();
    cluster.start_with(&[]);
    cluster.nodes[0] = cluster.process(0);
    assert!(cluster.nodes[0].line("ready ").is_some());
    set(&cluster, 300).unwrap();
    assert!(set(&cluster, 301).is_err());
}

#[test]
fn binary_value_round_trips_through_stdin_and_raw_output() {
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
fn get_escapes_bytes_that_are_not_utf8() {
    let cluster = Cluster::start(1, &[]);
    let address = cluster.address(0).to_string();
    cluster.connect(0).set::<_, _, ()>("k", &b"a\xff\0b"[..]).unwrap();
    let (code, output, _) = orrery(&["get", "k", "--connect", &address]);
    assert_eq!(code, Some(0), "{output:?}");
    assert!(!output.contains('\u{fffd}'), "{output:?}");
    assert!(output.contains("\\xff"), "{output:?}");
    let too_long = refused(&["put", "k", &"v".repeat(201), "--connect", &address]);
    assert!(too_long.contains("the value has 201 characters, the limit is 200"), "{too_long}");
}
