//! Each example does what its comment says, and the tutorial's steps work.

use std::{fs, path::Path, process::Command};

use serde_json::Value;

use super::command::{Directory, can_run, skip};

/// Returns a copy of the examples, in which their failures can be saved.
fn examples() -> Directory {
    let directory = Directory::new();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("examples")).unwrap() {
        let entry = entry.unwrap();
        if entry.path().is_file() {
            fs::copy(entry.path(), directory.path(entry.file_name())).unwrap();
        }
    }
    directory
}

#[track_caller]
fn assert_fails(directory: &Directory, file: &str, property: &str) -> Value {
    let failure = directory.run(&format!("run {file} --seeds 60 --json")).exits_with(1).json();
    assert_eq!(failure["violation"]["property"], property, "{failure:#}");
    failure
}

#[test]
#[ignore = "runs Python for minutes; run by `cargo verify --long`"]
fn long_tutorial_finds_the_bug_and_passes_with_the_fix() {
    if !can_run(&["python3"]) {
        return;
    }
    let directory = Directory::new();
    directory.run("init").exits_with(0);
    directory.run("doctor counter.toml").exits_with(0);
    assert_fails(&directory, "counter.toml", "linearizability");

    directory.edit("counter.py", "len(NODES) // 2", "len(NODES) // 2 + 1");
    directory.run("run counter.toml --seeds 20 --junit junit.xml").exits_with(0);
    assert!(directory.read("junit.xml").contains(r#"failures="0""#));
}

#[test]
#[ignore = "needs Redis; run by `cargo verify --long`"]
fn long_redis_loses_a_write_only_with_everysec() {
    if !can_run(&["redis-server"]) {
        return;
    }
    let directory = examples();
    let failure = assert_fails(&directory, "redis-everysec.toml", "linearizability");

    let replay = failure["replay"].as_str().unwrap().strip_prefix("orrery-sim ").unwrap();
    let story = directory.run(replay).exits_with(1).stdout;
    assert_eq!(directory.run(replay).stdout, story);

    directory.run("run redis-always.toml --seeds 20").exits_with(0);
}

#[test]
#[ignore = "needs Redis and redis-py; run by `cargo verify --long`"]
fn long_sentinel_loses_a_write() {
    if !can_run(&["redis-server", "redis-sentinel", "python3"]) {
        return;
    }
    let import = Command::new("python3").args(["-c", "import redis"]).output().unwrap();
    if !import.status.success() {
        return skip("python3 cannot import redis");
    }

    assert_fails(&examples(), "sentinel.toml", "lost element");
}

#[test]
#[ignore = "needs etcd; run by `cargo verify --long`"]
fn long_etcd_has_stale_reads_only_if_they_are_serializable() {
    if !can_run(&["etcd"]) {
        return;
    }
    let directory = examples();
    directory.run("run etcd.toml --seeds 10").exits_with(0);

    directory.edit("etcd.toml", r#""serializable": false"#, r#""serializable": true"#);
    assert_fails(&directory, "etcd.toml", "linearizability");
}

#[test]
#[ignore = "needs orrery on the PATH; run by `cargo verify --long`"]
fn long_orrery_has_stale_reads_only_at_one() {
    if !can_run(&["orrery"]) {
        return;
    }
    let directory = examples();
    directory.run("run orrery.toml --seeds 10").exits_with(0);

    directory.edit("orrery.toml", r#""LINEARIZABLE""#, r#""ONE""#);
    assert_fails(&directory, "orrery.toml", "linearizability");
}
