//! The commands that run a cluster, on a cheap one: its client program is a shell script, and needs no server.

use super::command::{Directory, can_run};

const TEST: &str = r#"
[[role]]
name = "idle"
command = ["sh", "-c", "echo ready; exec sleep 1000"]
ready = { log = "ready" }

[workload]
name = "counter"
requests = 12

[client]
count = 1

[client.program]
command = ["sh", "client.sh", "$(exit 1); {name}"]
files = ["client.sh"]
environment = { ORIGINAL = "{here}/client.sh" }

[faults]
crashes = false

[budget]
seeds = 2
aimed_runs = 0
"#;

/// A counter that adds STEP. It works only if no shell has read its argument, and if `{here}` is the file's directory.
const COUNTER: &str = r#"
[ "$1" = '$(exit 1); client' ] || exit 1
[ -r "$ORIGINAL" ] || exit 1
count=0
while read -r request; do
    case $request in *increment*) count=$((count + STEP)) ;; esac
    echo "{\"ok\": $count}"
done
"#;

/// Returns a directory with the test in `in/`, so that its paths differ from those of the working directory.
pub(super) fn with_client(script: &str) -> Directory {
    let directory = Directory::new();
    std::fs::create_dir(directory.path("in")).unwrap();
    directory.write("in/test.toml", TEST);
    directory.write("in/client.sh", script);
    directory
}

#[test]
fn failure_is_saved_replays_and_passes_with_the_fix() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let directory = with_client(&COUNTER.replace("STEP", "2"));

    let failure = directory.run("run in/test.toml --json --junit junit.xml").exits_with(1).json();
    assert_eq!(failure["violation"]["property"], "linearizability");
    assert!(directory.read("junit.xml").contains("<failure"));

    let replay = failure["replay"].as_str().unwrap().strip_prefix("orrery-sim ").unwrap();
    assert!(replay.contains("in/regressions/test/"), "{replay}");
    let story = directory.run(replay).exits_with(1).stdout;
    assert!(story.contains("1 operation"), "{story}");

    directory.write("in/client.sh", COUNTER.replace("STEP", "1"));
    directory.run(replay).exits_with(0);

    directory.run("run in/test.toml --shard 1/1 --out 1.json").exits_with(0);
    let merged = directory.run("merge in/test.toml 1.json").exits_with(0).stdout;
    assert!(merged.contains("and 1 regression"), "{merged}");
    directory.run("doctor in/test.toml").exits_with(0);
}

#[test]
fn shards_merge_into_one_verdict() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let directory = with_client(&COUNTER.replace("STEP", "1"));
    directory.run("run in/test.toml --shard 1/2 --out 1.json").exits_with(0);
    directory.run("run in/test.toml --shard 2/2 --out 2.json").exits_with(0);

    let merged = directory.run("merge in/test.toml 1.json 2.json --json").exits_with(0).json();
    assert_eq!(merged["seeds"], 2);
    directory.run("merge in/test.toml 1.json").exits_with(2);

    directory.edit("in/test.toml", "exec sleep 1000", "exec sleep 999");
    directory
        .run("merge in/test.toml 1.json 2.json")
        .assert_error("differ in their program of idle");
}

#[test]
fn shard_is_refused_after_a_change_to_a_file_of_the_project() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let directory = with_client(&COUNTER.replace("STEP", "1"));
    directory.write("in/unused.sh", "# one");
    directory.edit("in/test.toml", "exec sleep 1000", ". {here}/unused.sh; exec sleep 1000");

    let shard = "run in/test.toml --shard 1/1 --out in/1.json --resume";
    directory.run(shard).exits_with(0);
    directory.run(shard).exits_with(0);
    directory.run("merge in/test.toml in/1.json").exits_with(0);

    directory.write("in/unused.sh", "# two");
    directory.run(shard).assert_error("files of the project differs");
    directory.run("merge in/test.toml in/1.json").assert_error("in their files of the project");
}

#[test]
fn broken_client_program_is_named_and_gives_no_verdict() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    for script in ["while read -r _; do echo garbage; done", "exec sleep 1000", "read -r _; exit 3"]
    {
        with_client(script).run("run in/test.toml").assert_error("client");
    }
}
