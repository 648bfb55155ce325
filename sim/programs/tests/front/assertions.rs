//! The protocol of Antithesis's SDKs, and directories of test commands. `tests/tests/servers` runs the published SDKs.

use super::command::Directory;

const TEST: &str = r#"role = [{ name = "tester", test_commands = "tests", reliable = true }]
workload.requests = 6
budget = { aimed_runs = 0, shrink_runs = 30 }
"#;

/// Returns a line of a script that reports an assertion.
fn report(kind: &str, [hit, must_hit, condition]: [bool; 3]) -> String {
    let assertion = serde_json::json!({ "antithesis_assert": {
        "message": "it holds", "assert_type": kind, "hit": hit, "must_hit": must_hit, "condition": condition,
        "details": { "total": 999 }, "location": { "file": "bank.go", "begin_line": 7 },
    } });
    format!("printf '{assertion}' > $ANTITHESIS_OUTPUT_DIR/sdk.jsonl")
}

fn with_driver(script: &str) -> Option<Directory> {
    let directory = Directory::with_test(TEST)?;
    directory.write_script("tests/parallel_driver_one", script);
    Some(directory)
}

#[test]
fn each_kind_of_assertion_has_its_verdict() {
    for (kind, flags, property) in [
        ("always", [true, true, true], None),
        ("always", [true, true, false], Some("it holds")),
        ("always", [false, true, false], Some("coverage")),
        ("always", [false, false, false], None),
        ("sometimes", [true, true, true], None),
        ("sometimes", [true, true, false], Some("coverage")),
        ("sometimes", [false, true, true], Some("coverage")),
        ("reachability", [true, true, true], None),
        ("reachability", [false, true, true], Some("coverage")),
        ("reachability", [true, false, false], Some("it holds")),
        ("reachability", [false, false, false], None),
    ] {
        let Some(directory) = with_driver(&report(kind, flags)) else { return };
        let verdict = directory.run("run test.toml --seeds 1 --json").json();
        assert_eq!(
            verdict["violation"]["property"].as_str(),
            property,
            "{kind} {flags:?}: {verdict:#}"
        );
    }
}

#[test]
fn failed_assertion_shrinks_to_one_command_and_names_its_place() {
    let Some(directory) = with_driver(&report("always", [true, true, false])) else { return };
    let failure = directory.assert_violates("it holds", r#"at bank.go:7, with {"total":999}"#);
    assert_eq!(directory.read(failure["scenario"].as_str().unwrap()).matches("Task(").count(), 1);
}

#[test]
fn coverage_is_decided_when_shards_merge() {
    let script =
        format!("{}\n. $(dirname $0)/helper_more", report("sometimes", [true, true, false]));
    let Some(directory) = with_driver(&script) else { return };
    let run_shard = |number, more: &str| {
        directory.write("tests/helper_more", more);
        directory
            .run(&format!("run test.toml --seeds 2 --shard {number}/2 --out {number}.json"))
            .exits_with(0);
    };

    run_shard(1, "");
    run_shard(2, "");
    directory.run("merge test.toml 1.json 2.json").exits_with(1);

    run_shard(2, &report("sometimes", [true; 3]));
    directory.run("merge test.toml 1.json 2.json").assert_passes_with("1 of 1 were reached");
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn long_prefixes_decide_when_commands_run() {
    let busy =
        "[ -e ready ] && [ ! -e alone ] && : > busy/$$ && sleep 0.3 && rm busy/$$ && : > driven";
    let Some(directory) = with_driver(busy) else { return };
    directory.write_script("tests/first_prepare", "sleep 1; mkdir ready busy");
    directory.write_script(
        "tests/serial_driver_b",
        "rmdir busy && sleep 0.3 && mkdir busy && : > driven",
    );
    directory.write_script("tests/singleton_driver_c", "mkdir alone && sleep 7 && mkdir driven");
    directory.write_script("tests/anytime_d", "[ -e ready ]");
    directory.write_script("tests/eventually_e", "[ -e driven ]");
    directory.write_script("tests/finally_f", "rmdir busy");
    directory.write_script("tests/helper_g", "exit 1");
    directory
        .run("run test.toml --seeds 8")
        .assert_passes_with(r#"test command "finally_f": 4 of 4"#);

    directory.write_script("tests/parallel_driver_one", "mkdir lock && rmdir lock && : > driven");
    directory.edit("test.toml", "requests = 6", "requests = 30");
    directory.assert_violates("parallel_driver_one", "File exists");
}

#[test]
fn bad_assertion_or_command_gets_no_verdict() {
    let Some(directory) = with_driver("echo oops > $ANTITHESIS_SDK_LOCAL_OUTPUT") else { return };
    directory.run("run test.toml --seeds 1").assert_error("invalid line");

    directory.write_script("tests/parallel_driver_one", "mkdir first || sleep 9999");
    directory.run("run test.toml --seeds 1").assert_passes_with(r#""parallel_driver_one" hangs"#);
    directory.write_script("tests/finally_check", "");
    directory.run("run test.toml --seeds 1").assert_error(r#""finally_check" never ran"#);

    directory.write_script("tests/paralel_driver_two", "");
    directory.run("run test.toml --seeds 1").assert_error("paralel_driver_two");
}

#[test]
fn settings_that_would_drop_a_test_are_rejected() {
    let Some(directory) = with_driver("[ $(hostname) = tester ] || sleep 9999") else { return };
    for (keys, error) in [
        ("environment.ANTITHESIS_SDK_LOCAL_OUTPUT = 'mine'", "would not be checked"),
        ("environment.ANTITHESIS_ASSERTION_CATALOG = 'test.toml'", "no catalog at"),
        ("count = 1 }, { name = 'other', test_commands = 'tests'", "of other never succeeded"),
        ("count = 1 }, { name = 'other', test_commands = '.'", "one template"),
    ] {
        directory.write("test.toml", TEST.replace("reliable = true", keys));
        directory.run("run test.toml --seeds 1").assert_error(error);
    }
}

#[test]
fn assertion_of_a_set_up_counts_for_coverage() {
    let Some(directory) = with_driver(&report("sometimes", [false, true, false])) else { return };
    directory.write_script("prepare", &report("sometimes", [true; 3]));
    directory.edit("test.toml", "reliable", "setup = [['./prepare']], reliable");
    directory.run("run test.toml --seeds 1").assert_passes_with("1 of 1 were reached");
}
