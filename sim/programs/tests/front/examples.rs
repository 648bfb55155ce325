//! The tutorial's steps work. `tests/tests/servers` runs the other examples.

use serde_json::Value;

use super::command::{Directory, can_run};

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
