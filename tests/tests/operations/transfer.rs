//! `orrery import` and `orrery export`, with real Redis servers.

mod completeness;
mod redis_settings;

use std::{collections::BTreeMap, net::TcpStream, process::Command};

use redis::Connection;
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{
    cluster::{Cluster, connect, consecutive_ports, local},
    process::{Process, eventually, orrery},
};

use crate::strings;

/// The value and the expiry time of each key.
type Contents = BTreeMap<Vec<u8>, (Vec<u8>, i64)>;

/// 2100-01-01, in Unix milliseconds.
const FAR_FUTURE: i64 = 4_102_444_800_000;

struct Redis {
    _process: Process,
    _dir: TempDir,
    port: u16,
}

impl Redis {
    /// Starts an empty server, if redis-server is installed.
    fn start(extra: &[&str]) -> Option<Self> {
        if Command::new("redis-server").arg("--version").output().is_err() {
            tests::skip("import and export need redis-server");
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        let port = consecutive_ports(1);
        let mut command = Command::new("redis-server");
        command.args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""]);
        command.args(extra).current_dir(dir.path());
        let process = Process::run("redis-server", command);
        eventually("redis-server", || TcpStream::connect(local(port)).ok());
        Some(Self { _process: process, _dir: dir, port })
    }

    fn url(&self) -> String {
        format!("redis://{}", local(self.port))
    }

    fn connect(&self) -> Connection {
        connect(local(self.port))
    }
}

/// Starts two primaries. The first has the hash tag `{b}`, and the second `{a}`.
fn redis_cluster() -> Option<[Redis; 2]> {
    let start = || Redis::start(&["--cluster-enabled", "yes"]);
    let nodes = [start()?, start()?];
    let mut connections = nodes.each_ref().map(Redis::connect);
    run::<()>(&mut connections[0], "CLUSTER ADDSLOTSRANGE 0 5000");
    run::<()>(&mut connections[1], "CLUSTER ADDSLOTSRANGE 5001 16383");
    run::<()>(&mut connections[0], &format!("CLUSTER MEET 127.0.0.1 {}", nodes[1].port));
    for connection in &mut connections {
        eventually("the Redis cluster", || {
            run::<String>(connection, "CLUSTER INFO").contains("cluster_state:ok").then_some(())
        });
    }
    Some(nodes)
}

fn run<T: redis::FromRedisValue>(connection: &mut Connection, line: &str) -> T {
    let mut words = line.split(' ');
    redis::cmd(words.next().unwrap()).arg(Vec::from_iter(words)).query(connection).unwrap()
}

/// Generates text, binary and empty keys and values. A third of the keys expire.
fn generate(count: u32) -> Contents {
    let entry = |number: u32| {
        let binary = [&number.to_le_bytes()[..], b"\0\r\n\xff"].concat();
        let key = match number % 2 {
            _ if number == 0 => Vec::new(),
            0 => format!("ключ:{number}").into_bytes(),
            _ => binary.clone(),
        };
        let expiry = if number.is_multiple_of(3) { FAR_FUTURE + i64::from(number) } else { -1 };
        (key, (binary.repeat(number as usize % 26), expiry))
    };
    (0..count).map(entry).collect()
}

fn load(connection: &mut Connection, contents: &Contents) {
    let mut pipeline = redis::pipe();
    for (key, (value, expiry)) in contents {
        pipeline
            .cmd("SET")
            .arg(&key[..])
            .arg(&value[..])
            .arg((*expiry > 0).then_some(("PXAT", expiry)));
    }
    pipeline.exec(connection).unwrap();
}

fn dump(connection: &mut Connection) -> Contents {
    let keys: Vec<Vec<u8>> = run(connection, "KEYS *");
    let mut pipeline = redis::pipe();
    for key in &keys {
        pipeline.cmd("GET").arg(&key[..]).cmd("PEXPIRETIME").arg(&key[..]);
    }
    let values: Vec<(Vec<u8>, i64)> = pipeline.query(connection).unwrap();
    keys.into_iter().zip(values).collect()
}

/// Runs a transfer with `--json`. Returns the exit code and the report.
fn transfer(cluster: &Cluster, args: &[&str]) -> (Option<i32>, Value) {
    let address = cluster.address(0).to_string();
    let (code, output, errors) = orrery(&[args, &["--json", "--connect", &address]].concat());
    (code, serde_json::from_str(&output).expect(&errors))
}

#[track_caller]
fn assert_fails((code, report): (Option<i32>, Value), cause: &str) {
    assert_eq!(code, Some(1), "expected {cause:?} in {report}");
    assert!(report["error"].as_str().unwrap().contains(cause), "expected {cause:?} in {report}");
}

#[track_caller]
fn assert_copies((code, report): (Option<i32>, Value), keys: usize) {
    assert_eq!(code, Some(0), "expected {keys} keys in {report}");
    assert_eq!(report["copied"], keys, "expected {keys} keys in {report}");
}

/// Starts a transfer, and kills it once the target has some keys. Returns how many it has then.
fn interrupt(cluster: &Cluster, args: [&str; 2], target: &mut Connection) -> usize {
    let address = cluster.address(0).to_string();
    let mut process = Process::start(args[0], &strings(&[args, ["--connect", &address]].concat()));
    eventually("the first keys", || (run::<usize>(target, "DBSIZE") > 0).then_some(()));
    process.kill();
    run(target, "DBSIZE")
}

#[test]
fn keys_return_unchanged_despite_an_interruption_each_way() {
    assert_round_trip(20_000);
}

#[test]
#[ignore = "repeats the round trip at a larger size; run by `cargo verify --long`"]
fn campaign_hundred_thousand_keys_return_unchanged_despite_an_interruption_each_way() {
    assert_round_trip(100_000);
}

/// Imports keys and exports them again. Each transfer is killed once, and then repeated.
#[allow(clippy::print_stdout, reason = "the test runner captures the output")]
fn assert_round_trip(keys: u32) {
    let Some((source, target)) = Redis::start(&[]).zip(Redis::start(&[])) else { return };
    let cluster = Cluster::start(3, &["--request-timeout", "4s"]);
    let contents = generate(keys);
    load(&mut source.connect(), &contents);
    for (args, mut receiver) in [
        (["import", &source.url()], cluster.connect(0)),
        (["export", &target.url()], target.connect()),
    ] {
        let partial = interrupt(&cluster, args, &mut receiver);
        assert!(partial < keys as usize, "the {} finished before it was killed", args[0]);
        let (code, report) = transfer(&cluster, &args);
        assert_eq!(
            (code, &report["copied"], &report["expiring"]),
            (Some(0), &json!(keys), &json!(keys.div_ceil(3))),
            "{report}"
        );
        println!("{}: killed at {partial} keys, then {report}", args[0]);
    }
    assert!(dump(&mut target.connect()) == contents);
}

#[test]
fn skipped_keys_are_counted_named_and_change_the_exit_code() {
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = Cluster::start(1, &[]);
    let mut connection = redis.connect();
    let long_key = "k".repeat(51);
    for line in [
        "MSET a:1 x b:1 y".into(),
        "HSET a:hash f v".into(),
        format!("MSET {long_key} v a:wide {} a:long {}", "ü".repeat(200), "v".repeat(201)),
        "SETRANGE a:huge 10000000 x".into(),
        "SELECT 3".into(),
        "SET other v".into(),
    ] {
        run::<()>(&mut connection, &line);
    }
    let url = redis.url();
    let address = cluster.address(0).to_string();
    let (code, output, errors) =
        orrery(&["import", &url, "--dry-run", "--verbose", "--connect", &address]);
    assert_eq!(code, Some(3), "{output}");
    assert!(
        output.starts_with("would copy 3 keys, 0 with an expiry time; skipped 4\n"),
        "{output}"
    );
    assert!(output.contains("1 key, type hash: \"a:hash\""));
    assert!(output.contains("1 key, key over --max-key 50"));
    assert!(errors.contains("database 3 has 1 keys"), "{errors}");
    assert_eq!(errors.matches("skipped (").count(), 4, "{errors}");
    assert_eq!(run::<usize>(&mut cluster.connect(0), "DBSIZE"), 0);

    let (code, report) = transfer(&cluster, &["import", &url, "--match", "a:*"]);
    assert_eq!((code, &report["skipped"]), (Some(3), &json!(3)));
    assert_eq!(report["skipped_by_reason"][1]["reason"], "value over --max-value 200");
    assert_eq!(transfer(&cluster, &["import", &url, "--redis-db", "3"]).0, Some(0));
    let keys = Vec::from_iter(dump(&mut cluster.connect(0)).into_keys());
    assert_eq!(keys, [&b"a:1"[..], b"a:wide", b"other"]);
}

#[test]
fn redis_cluster_is_a_source_and_a_target() {
    let Some(nodes) = redis_cluster() else { return };
    let source = Cluster::start(2, &["--cluster-clients"]);
    let target = Cluster::start(1, &[]);
    let contents = generate(3_000);
    load(&mut source.connect(0), &contents);
    assert_eq!(transfer(&source, &["export", &nodes[0].url()]).1["copied"], 3_000);
    assert_eq!(transfer(&target, &["import", &nodes[1].url()]).1["copied"], 3_000);
    assert!(dump(&mut target.connect(0)) == contents);
}

#[test]
fn error_names_the_side_and_the_option_that_it_concerns() {
    let Some(redis) = Redis::start(&["--requirepass", "hunter2"]) else { return };
    let cluster = Cluster::start(1, &[]);
    let (code, report) = transfer(&cluster, &["import", &redis.url()]);
    let error = report["error"].as_str().unwrap();
    assert_eq!(code, Some(1), "{error}");
    assert!(error.starts_with("Redis at "), "{error}");
    assert!(error.contains("--redis-password-file"), "{error}");
    let url = redis.url().replace("//", "//:hunter2@");
    assert_eq!(transfer(&cluster, &["export", &url]).0, Some(0));
    let (code, _, errors) = orrery(&["import", &cluster.address(0).to_string(), "--connect", &url]);
    assert_eq!(code, Some(1), "{errors}");
    assert!(errors.contains("is not a serving Orrery node"), "{errors}");
}

#[test]
fn transfer_replaces_a_key_that_differs_only_on_request() {
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = Cluster::start(1, &[]);
    let url = redis.url();

    for (command, mut source, mut target) in [
        ("import", redis.connect(), cluster.connect(0)),
        ("export", cluster.connect(0), redis.connect()),
    ] {
        run::<()>(&mut source, "MSET same 1 changed 100 longer 100 expiring 1");
        run::<()>(&mut target, "MSET same 1 changed 150 longer 1000");
        run::<()>(&mut target, "SET expiring 1 EX 1000");

        for flags in [&["--dry-run"][..], &[]] {
            let (code, report) = transfer(&cluster, &[&[command, &url], flags].concat());
            assert_eq!(code, Some(3), "{report}");
            assert_eq!((&report["copied"], &report["skipped"]), (&json!(1), &json!(3)));
            assert_eq!(run::<u32>(&mut target, "GET changed"), 150);
        }

        assert_copies(transfer(&cluster, &[command, &url, "--overwrite"]), 4);
        assert_eq!(dump(&mut target), dump(&mut source));
    }
}
