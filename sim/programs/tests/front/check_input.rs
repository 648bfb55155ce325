//! The input of a check that reads the entire run.
#![cfg(unix)]

use serde_json::{Value, json};

use super::{command::Directory, scenario::Scenario, stories::REPLAY};

const TEST: &str = r#"
role = [{ name = "db", count = 2 }]
workload.operations.save = {}
client.tool.requests.save = ["sh", "-c", "echo >> saved"]
"#;
const SAVE: &str = r#"{"op": "save"}"#;

/// Adds a check that saves its input on the nodes of the role `db`.
pub(super) fn add_check(directory: &Directory, options: &str) {
    let command = r#"["sh", "-c", "cat > input"]"#;
    let check = format!("[[check]]\nname = 'saves'\nrole = 'db'\ncommand = {command}\n{options}");
    directory.write("test.toml", format!("{}\n{check}", directory.read("test.toml")));
}

/// Replays a scenario, and returns the input of that check on a node.
#[track_caller]
pub(super) fn input(directory: &Directory, scenario: &Scenario, node: &str) -> String {
    input_after_exit(directory, scenario, node, 0)
}

#[track_caller]
fn input_after_exit(directory: &Directory, scenario: &Scenario, node: &str, code: i32) -> String {
    directory.write("scenario.ron", scenario.text());
    directory.run(&format!("{REPLAY} --files out")).exits_with(code);
    directory.read(&format!("out/{node}/input"))
}

fn tool(options: &str) -> Option<Directory> {
    let directory = Directory::with_test(TEST)?;
    add_check(&directory, options);
    Some(directory)
}

fn scenario() -> Scenario {
    Scenario::new(r#"(name: "db", nodes: 2)"#)
}

#[test]
fn check_reads_the_nodes_and_the_faults_that_have_happened() {
    let Some(directory) = tool("reads_run = true") else { return };
    let at_reply = "AtSite((nodes: [2], site: Reply, effect: PowerFailure, effect_us: 30000))";
    let scenario = scenario()
        .fault(100, 100, "Basic(Partition([2]))")
        .fault(300, 100, "Kill([1])")
        .fault(350, 100, "Basic(CrashAll)")
        .fault(500, 100, "ProcessCrash(2)")
        .fault(550, 10, "Basic(Crash([2]))")
        .fault(700, 0, "GracefulStop(2)")
        .fault(1_000, 100, at_reply)
        .fault(1_500, 1_000, at_reply)
        .request(1_600, 2, SAVE)
        .fault(2_000, 500, "FileCrashPoint(node: 1, operations: 0, is_kill: true)")
        .request(2_100, 1, SAVE)
        .fault(2_900, 5_000, "Basic(Pause(1))");

    // The first fault at a site does not happen, so the replay has no verdict.
    let run: Value =
        serde_json::from_str(&input_after_exit(&directory, &scenario, "db1", 2)).unwrap();
    let faults = run["faults"].as_array().unwrap();
    let kinds: Vec<Value> =
        faults.iter().map(|fault| json!([fault["fault"], fault["nodes"]])).collect();
    let expected = json!([
        ["partition", ["db2"]],
        ["kill", ["db1"]],
        ["power failure", ["db1"]],
        ["power failure", ["db2"]],
        ["kill", ["db2"]],
        ["graceful stop", ["db2"]],
        ["exit", ["db2"]],
        ["power failure", ["db2"]],
        ["kill", ["db1"]],
        ["pause", ["db1"]],
    ]);
    assert_eq!(json!(kinds), expected);

    // A node stays down until its last fault ends, and healing cuts a fault short.
    let span =
        |index: usize| ["began", "ended"].map(|field| faults[index][field].as_u64().unwrap());
    assert_eq!(span(0), [100_000, 200_000]);
    assert_eq!(span(1), [300_000, 450_000]);
    assert_eq!(span(5), [700_000, 700_000]);
    assert_eq!(span(9), [2_900_000, 3_000_000]);

    let save = &run["operations"][0];
    let replied = save["completed"].as_u64().unwrap();
    assert_eq!(save["node"], "db2");
    assert_eq!(span(7), [replied + 1, replied + 30_001]);
}

#[test]
fn one_way_partition_names_the_nodes_whose_messages_it_drops() {
    let Some(directory) = tool("reads_run = true") else { return };
    let scenario = scenario().fault(100, 100, "Basic(OneWay([2], [1]))");

    let run: Value = serde_json::from_str(&input(&directory, &scenario, "db1")).unwrap();
    assert_eq!(run["faults"][0]["fault"], "one-way partition");
    assert_eq!(run["faults"][0]["nodes"], json!(["db2"]));
}

#[test]
fn history_alone_has_neither_nodes_nor_faults() {
    let Some(directory) = tool("") else { return };
    let scenario = scenario().fault(100, 100, "Kill([1])").request(1_000, 2, SAVE);

    let line: Value = serde_json::from_str(&input(&directory, &scenario, "db1")).unwrap();
    let mut fields: Vec<&String> = line.as_object().unwrap().keys().collect();
    fields.sort();
    assert_eq!(fields, ["client", "completed", "final", "invoked", "ok", "op"]);
}
