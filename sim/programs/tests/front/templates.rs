//! Test templates that are valid for Antithesis: how their runs end, and every way in which an assertion could get lost.

use std::process::Command;

use super::command::{Directory, Output, can_run};

const TEST: &str = r#"workload.requests = 1
budget = { aimed_runs = 0, shrink_runs = 0 }
[[role]]
name = "tester"
test_commands = "tests"
reliable = true
"#;

const FILE: &str = "$ANTITHESIS_SDK_LOCAL_OUTPUT";

/// The start of an assertion, up to its condition.
const START: &str = r#"{"antithesis_assert":{"message":"it holds","assert_type":"always","hit":true,"must_hit":true,"condition":"#;

fn with_commands(keys: &str, commands: &[(&str, &str)]) -> Option<Directory> {
    let directory = Directory::with_test(&format!("{TEST}{keys}"))?;
    for (name, script) in commands {
        directory.write_script(&format!("tests/{name}"), script);
    }
    Some(directory)
}

fn sweep(directory: &Directory, seeds: u32) -> Output {
    directory.run(&format!("run test.toml --seeds {seeds} --jobs 1"))
}

fn run_driver(script: &str) -> Option<Output> {
    Some(sweep(&with_commands("", &[("parallel_driver_a", script)])?, 1))
}

#[track_caller]
fn assert_fails_with(output: Output, text: &str) {
    let stdout = output.exits_with(1).stdout;
    assert!(stdout.contains(text), "expected {text:?} in: {stdout}");
}

#[test]
fn final_commands_take_turns_and_each_ends_its_run() {
    let commands = [
        ("parallel_driver_a", ": > state"),
        ("eventually_a", "rm state"),
        ("eventually_b", "rm state"),
        ("finally_c", "rm state"),
    ];
    let Some(directory) = with_commands("", &commands) else { return };

    let stdout = sweep(&directory, 3).exits_with(0).stdout;
    for (name, _) in &commands[1..] {
        assert!(stdout.contains(&format!("{name:?}: 1 of 1")), "{stdout}");
    }
}

#[test]
fn scenario_keeps_its_final_command_and_an_older_one_runs_all() {
    let commands = [("parallel_driver_a", ""), ("eventually_b", "exit 1")];
    let Some(directory) = with_commands("", &commands) else { return };
    let failure = directory.assert_violates("eventually_b", "code 1");
    let scenario = failure["scenario"].as_str().unwrap();
    let replay = || directory.run(&format!("replay test.toml {scenario}"));

    directory.write_script("tests/eventually_a", "exit 1");
    assert_fails_with(replay(), "FAILED eventually_b");

    directory.edit(scenario, "tester/eventually_b", "tester/eventually_z");
    replay().assert_error("no such `eventually_` or `finally_` command");

    directory.edit(scenario, r#""tester/eventually_z""#, "");
    assert_fails_with(replay(), "FAILED eventually_a");
}

#[test]
fn slow_command_of_each_stage_gets_its_verdict() {
    for stage in
        ["first", "parallel_driver", "singleton_driver", "anytime", "eventually", "finally"]
    {
        let name = format!("{stage}_slow");
        let Some(directory) = with_commands("", &[(&name, "exec sleep 200")]) else { return };
        sweep(&directory, 1).assert_passes_with(&format!("{name:?}: 1 of 1"));
    }
}

#[test]
fn first_command_that_outlasts_the_warm_up_is_awaited_and_listed() {
    let Some(directory) = with_commands("", &[("first_a", "exec sleep 200")]) else { return };
    directory.edit("test.toml", "requests = 1", "warm_up = '1s'");
    sweep(&directory, 1).assert_passes_with("whose `first_` command outlasted them");
}

#[test]
fn test_timeout_limits_a_command_and_its_failure_names_the_key() {
    let commands = [("parallel_driver_a", ""), ("eventually_a", "exec sleep 700")];
    let Some(directory) = with_commands("test_timeout = '12m'", &commands) else { return };
    sweep(&directory, 1).exits_with(0);

    directory.edit("test.toml", "12m", "5s");
    directory.assert_violates("eventually_a", "`test_timeout`");

    directory.edit("test.toml", "5s", "2h");
    sweep(&directory, 1).assert_error("at most an hour");
}

#[test]
fn output_directory_takes_any_file_and_keeps_that_of_the_sdk() {
    let script = format!(
        r#"set -e; cd $ANTITHESIS_OUTPUT_DIR; [ -w . ]; mkdir -p logs; echo 1 >> logs/events.jsonl; read line < logs/events.jsonl
touch sdk.jsonl; chmod 644 sdk.jsonl; sync sdk.jsonl; [ -f sdk.jsonl ]; [ "$(echo *)" = "logs sdk.jsonl" ]
cd /; rm -rf $ANTITHESIS_OUTPUT_DIR || mv $ANTITHESIS_OUTPUT_DIR /tmp/moved || true
echo '{START}false}}}}' >> {FILE}"#
    );
    let Some(output) = run_driver(&script) else { return };
    assert_fails_with(output, "the assertion is false");
}

#[test]
fn env_finds_the_interpreter_on_the_users_path_in_every_form() {
    let Some(directory) = with_commands("", &[]) else { return };
    directory.edit("test.toml", "requests = 1", "requests = 4");

    // The node's own PATH has a `false` that fails. This one compares its variable and its arguments with the script's last line.
    directory.write_script(
        "bin/false",
        r#"[ "$WORDS/$#/$1" = "$(tail -n 1 "$(eval echo \${$#})")" ] || [ $# = 1 ]"#,
    );
    for (name, line, seen) in [
        ("a", "/bin/env false", ""),
        ("b", "/usr/bin/env -S false 'x y' z", "/3/x y"),
        ("c", "/usr/bin/env -S -u HOME WORDS=\"${USER} two\" false -u", "orrery two/2/-u"),
        ("d", "/usr/bin/env --split-string=false -u", "/2/-u"),
    ] {
        let path = format!("tests/parallel_driver_{name}");
        directory.write_script(&path, "");
        directory.write(&path, format!("#!{line}\n{seen}\n"));
    }
    sweep(&directory, 1).assert_passes_with(r#""parallel_driver_d": 1 of 1"#);
}

#[test]
fn lax_json_keeps_its_verdict() {
    let deep = "[".repeat(300) + &"]".repeat(300);
    let details = format!(
        r#"["\udcff", "\ud83d\ude00\ud83d", "\\udcff", NaN, -Infinity, inf, 1e999, "{}", {deep}]"#,
        '\t'
    );
    let line = |condition| {
        [format!(r#"{START}{condition},"details":[{details},""#).as_bytes(), b"\xff\"]}}\n"]
            .concat()
    };
    let Some(directory) =
        with_commands("", &[("parallel_driver_a", &format!("cat ${{0%/*}}/helper_line > {FILE}"))])
    else {
        return;
    };

    directory.write("tests/helper_line", line("true"));
    sweep(&directory, 1).assert_passes_with("1 of 1 were reached");

    directory.write("tests/helper_line", line(r#""false""#));
    directory.assert_violates(
        "it holds",
        r#"["�","😀�","\\udcff","NaN","-Infinity","inf","1e999","\t",[["#,
    );

    directory.write("tests/helper_line", line("False"));
    sweep(&directory, 1).assert_error("invalid line");
}

#[test]
fn message_counts_however_its_writes_divide_it() {
    for script in [
        format!(r#"printf '{START}' >> {FILE}; printf 'false,"details":"}}"}}}}' >> {FILE}"#),
        format!("printf '{START}true}}}} {START}false}}}} ' >> {FILE}"),
    ] {
        let Some(output) = run_driver(&script) else { return };
        assert_fails_with(output, "the assertion is false");
    }
}

#[test]
fn line_that_is_cut_off_is_reported_unless_a_fault_may_have_cut_it() {
    let begin = format!("printf '{START}' >> {FILE}");
    let Some(output) = run_driver(&begin) else { return };
    output.assert_error("that is cut off");

    let output = run_driver(&format!("({begin}; exit 1) || true")).unwrap();
    output.assert_passes_with("the end of its process cuts off");

    // Crashes and graceful stops meet the server in the middle of its line, which it completes only after them.
    let server = format!(
        "trap 'exit 0' TERM; {begin}; sleep 100 & wait; echo 'true}}}}' >> {FILE}; exec sleep 9999"
    );
    let keys = "[[role]]\nname = 'server'\ncommand = ['./server']";
    let directory = with_commands(keys, &[("eventually_a", "exec sleep 150")]).unwrap();
    directory.write_script("server", &server);

    let verdict = directory.run("run test.toml --seeds 6 --jobs 1 --json").exits_with(0).json();
    for fault in ["crash", "graceful stop"] {
        assert!(verdict["faults"][fault].is_u64(), "no {fault} in {verdict:#}");
    }
    assert!(!verdict["not_checked"].to_string().contains("cut"), "{verdict:#}");
}

#[test]
fn server_that_never_flushes_fails_or_has_no_verdict() {
    const SOURCE: &str = r#"#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
int main(int count, char **words) {
    static char buffer[4096];
    FILE *file = fopen(getenv("ANTITHESIS_SDK_LOCAL_OUTPUT"), "w");
    if (fchmod(fileno(file), 0644)) return 1;
    if (count > 1) setvbuf(file, buffer, _IOFBF, sizeof buffer);
    fprintf(file, "%s\n", LINE);
    pause();
}"#;
    let keys = "[[role]]\nname = 'server'\ncommand = ['./server']";
    let directory = with_commands(keys, &[("parallel_driver_a", "")]);
    let Some(directory) = directory.filter(|_| can_run(&["cc"])) else { return };
    directory
        .write("server.c", SOURCE.replace("LINE", &format!("{:?}", format!("{START}false}}}}"))));
    let mut compiler = Command::new("cc");
    compiler.args(["server.c", "-o", "server"]).current_dir(directory.path(""));
    assert!(compiler.status().unwrap().success());

    directory.edit("test.toml", "'./server'", "'./server', 'with its own buffer'");
    sweep(&directory, 1).assert_error("server: may keep assertions in a buffer");

    directory.edit("test.toml", ", 'with its own buffer'", "");
    sweep(&directory, 1).assert_error("the assertion is false");
}

#[test]
fn assertions_that_go_elsewhere_leave_no_verdict() {
    for (script, cause) in [
        (format!("echo '{START}false}}}}' > $ANTITHESIS_OUTPUT_DIR/other"), "to a file other than"),
        ("env -i sh -c '[ ! -e /usr/lib/libvoidstar.so ]'".into(), "has lost or changed"),
    ] {
        let Some(output) = run_driver(&script) else { return };
        output.assert_error(cause);
    }
}

#[test]
fn error_of_an_sdk_leaves_no_verdict() {
    let script = format!(r#"echo '{{"antithesis_error": {{}}}}' > {FILE}"#);
    let Some(output) = run_driver(&script) else { return };
    output.assert_error("may have dropped assertions");
}

#[test]
fn older_form_of_setup_complete_makes_a_node_ready() {
    let keys = "command = ['./server']\nready.setup_complete = true";
    let Some(directory) = with_commands(keys, &[("parallel_driver_a", "")]) else { return };
    let server = format!(r#"echo '{{"antithesis_setup":"complete"}}' > {FILE}; exec sleep 9999"#);
    directory.write_script("server", &server);
    sweep(&directory, 1).exits_with(0);
}
