//! The keys, commands, flags, exit codes and JSON fields of release 7922b694.

use std::{mem::discriminant, path::Path};

use serde_json::{Value, json};

use super::sample;
use crate::front::command::{Directory, can_run};

const RELEASE: &str = "7922b694";

/// The objects whose keys are the names of whatever has happened in a sweep.
const COUNTERS: [&str; 6] = ["branches", "checks", "events", "faults", "messages", "operations"];

/// A history whose final read lacks an element.
const LOST_ELEMENT: &str = r#"
{"client": 0, "op": "add", "value": 1, "invoked": 0, "completed": 1, "ok": null}
{"client": 1, "op": "add", "value": 2, "invoked": 0, "failed": "not the leader"}
{"client": 2, "op": "add", "value": 3, "invoked": 0, "unknown": "timeout"}
{"client": 0, "op": "read", "invoked": 2, "completed": 3, "ok": [3], "final": true}
"#;

fn read_json(directory: &Directory, name: &str) -> Value {
    serde_json::from_str(&directory.read(name)).unwrap()
}

/// Asserts that `actual` has each field of `released`, with the same type. A released null stands for any type.
#[track_caller]
fn assert_has_fields(actual: &Value, released: &Value) {
    if !released.is_null() {
        assert_eq!(discriminant(actual), discriminant(released), "{actual} is unlike {released}");
    }

    for (name, field) in released.as_object().into_iter().flatten() {
        let found = actual.get(name).unwrap_or_else(|| panic!("no `{name}` in {actual:#}"));
        assert_has_fields(found, field);
    }
    if let (Some(item), Some(released)) = (actual.get(0), released.get(0)) {
        assert_has_fields(item, released);
    }
}

#[test]
fn files_of_servers_are_accepted() {
    if !can_run(&["sh"]) {
        return;
    }
    let directory = sample(RELEASE);

    // A shell stands in for the server. It starts only if the file is valid, and the error for its exit has its log.
    for file in ["redis-always.toml", "redis-everysec.toml", "resp.toml", "http.toml"] {
        directory.edit(file, "command = [", r#"command = ["sh", "-c", "echo node {index} ran", "#);
        directory.run(&format!("run {file}")).assert_error("node 1 ran");
    }
}

#[test]
fn shards_are_read_and_rejected_as_those_of_another_test() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let merge = sample(RELEASE).run("merge program.toml shard1.json shard2.json");
    merge.assert_error("shard1.json and this program differ");
}

#[test]
fn pass_keeps_its_commands_flags_and_fields() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let directory = sample(RELEASE);
    let mut released = read_json(&directory, "pass.json");
    for name in COUNTERS {
        released[name] = json!({});
    }

    let diagnosis = directory.run("doctor program.toml --json --verbose --directory other");
    assert_has_fields(&diagnosis.exits_with(0).json(), &released);

    for shard in [1, 2] {
        let command = format!("run program.toml --shard {shard}/2 --out {shard}.json");
        directory.run(&command).exits_with(0);
    }

    for command in [
        "merge program.toml 1.json 2.json",
        "run program.toml --time 1h --seeds 2 --from 5 --jobs 1 --keep-going --junit junit.xml",
    ] {
        let pass = directory.run(&format!("{command} --json -v --directory other"));
        let pass = pass.exits_with(0).json();
        assert_has_fields(&pass, &released);
        assert_has_fields(&pass["checks"], &json!({ "linearizability": 0 }));
        assert_has_fields(&pass["operations"], &json!({ "request ok": 0 }));
        assert_eq!(pass["verdict"], released["verdict"]);
        assert_eq!(pass["seeds"], 2);
    }
    assert!(directory.read("junit.xml").contains(r#"failures="0""#));
}

#[test]
fn failure_keeps_its_commands_flags_and_fields() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let directory = sample(RELEASE);
    directory.edit("program.toml", r#"STEP = "1""#, r#"STEP = "2""#);

    let failure = directory.run("run program.toml --json").exits_with(1).json();
    let failure_fields = json!({
        "verdict": "", "seed": null, "scenario": "", "report": "", "replay": "", "others": [],
        "violation": { "property": "", "also": [], "what": "", "key": null },
    });
    assert_has_fields(&failure, &failure_fields);
    assert_eq!(failure["verdict"], "failed");

    let saved = Path::new(failure["scenario"].as_str().unwrap());
    let scenario = format!("saved/{}", saved.file_name().unwrap().display());
    assert!(saved.ends_with(&scenario), "{saved:?}");

    // The types of these two depend on the workload.
    let mut released = read_json(&directory, "failure.json");
    released["history"][0]["asked"] = Value::Null;
    released["violation"]["key"] = Value::Null;

    let common = "program.toml --json -v --directory other";
    let replay = directory.run(&format!("replay {common} {scenario}")).exits_with(1).json();
    assert_has_fields(&replay, &released);
    assert_has_fields(&replay["history"][0], &released["history"][0]);
    assert_eq!(replay["violation"]["property"], released["violation"]["property"]);

    let seed = format!("--seed {}", failure["seed"]);
    for source in [&scenario, &seed] {
        let shrunk = directory.run(&format!("shrink {common} {source}")).exits_with(1).json();
        assert_has_fields(&shrunk, &failure_fields);
    }

    let outputs = "--html page --log log --files disks --calls client";
    directory.run(&format!("replay program.toml {seed} {outputs}")).exits_with(1);
    for output in ["page", "log", "disks/client/initial"] {
        assert_ne!(directory.read(output), "", "{output}");
    }
}

#[test]
fn check_keeps_its_flags_and_fields() {
    let directory = Directory::new();
    directory.write("set", LOST_ELEMENT);

    let failure = directory.run("check set --workload set --stale-reads true --html page --json");
    let failure = failure.exits_with(1).json();
    let released = json!({
        "operations": 0, "not_checked": [], "report": "",
        "violation": { "what": "", "operations": [0], "lines": [0] },
    });
    assert_has_fields(&failure, &released);
    assert_eq!(failure["verdict"], "failed");
    assert_eq!(failure["violation"]["property"], "lost element");
    assert_ne!(directory.read("page"), "");

    directory.edit("set", "[3]", "[1]");
    let pass = directory.run("check set -w set --json").exits_with(0).json();
    assert_eq!(pass["verdict"], "all properties held");

    let write_jepsen = |name: &str, operation: &str| {
        let record = |kind| format!("{{:type :{kind}, :process 0, {operation}}}\n");
        directory.write(name, ["invoke", "ok"].map(record).concat());
    };
    write_jepsen("log", ":f :read, :value []");
    directory.run("check log -w log --duplicates true").exits_with(0);

    write_jepsen("lists", ":f :txn, :value [[:append 0 1] [:r 0 [1]]]");
    for level in ["read-committed", "snapshot-isolation", "serializable", "strict-serializable"] {
        directory.run(&format!("check lists -w transactions --isolation {level}")).exits_with(0);
    }
}

#[test]
fn commands_without_a_verdict_keep_their_exit_codes() {
    let directory = Directory::new();
    for command in ["init", "init new", "man pages", "--help", "-h", "--version", "-V"] {
        directory.run(command).exits_with(0);
    }
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        directory.run(&format!("completions {shell}")).exits_with(0);
    }

    directory.write("mistake.toml", "[[role]]");
    for command in ["run", "run missing.toml", "doctor mistake.toml", "check missing -w set"] {
        directory.run(command).exits_with(2);
    }
}
