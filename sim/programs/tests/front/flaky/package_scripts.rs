//! The steps of `npm test`, and the command that a project implies.

use serde_json::{Value, json};

use super::node::verdicts;
use crate::front::command::{Directory, can_run};

const TEST: &str =
    r#"require("node:test")("writes", () => require("node:fs").writeFileSync("trace", ""));"#;

fn package(scripts: &Value) -> Directory {
    let directory = Directory::new();
    directory.write("package.json", json!({"scripts": scripts}).to_string());
    directory.write("source.js", TEST);
    directory
}

#[test]
fn script_drops_none_of_its_steps() {
    if !can_run(&["node", "npm"]) {
        return;
    }
    let directory = package(&json!({
        "pretest": "echo $npm_lifecycle_event >> calls",
        "test": "cp source.js a.built.js && node --test *.built.js && node --test a.built.js",
        "posttest": "rm trace a.built.js",
    }));
    directory.write(".npmrc", "ignore-scripts=false");

    let report = directory.run("flaky --json --seeds 3 --causes random").exits_with(0).json();
    let expected = [
        "a.built.js > writes: passed",
        "node --test a.built.js::a.built.js > writes: passed",
        "rm trace a.built.js: passed",
    ];
    assert_eq!(verdicts(&report), expected);
    assert_eq!(directory.read("calls"), "pretest\n");
    assert!(!directory.path("trace").exists(), "a test has run on the host");
}

#[test]
fn script_fails_with_any_of_its_steps() {
    if !can_run(&["node"]) {
        return;
    }
    let directory = package(&json!({
        "early": "ls absent && node --test source.js",
        "late": "node --test source.js && ls absent",
    }));
    let search = |script: &str| {
        directory.run(&format!("flaky --json --seeds 2 --causes random -- npm run {script}"))
    };

    search("early").assert_error("`ls absent` has failed");
    let expected = ["source.js > writes: passed", "ls absent: broken"];
    assert_eq!(verdicts(&search("late").json()), expected);
}

#[test]
fn project_with_two_runners_needs_a_command() {
    let directory = package(&json!({"test": "node --test"}));
    directory.write("go.mod", "module sample");
    directory.run("flaky").assert_error("imply several commands: `go test ./...`, `npm test`");
}
