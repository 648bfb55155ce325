//! `cargo test`, whose hook is the *runner* of a target.

use std::{
    io::{self, Write as _},
    process::{Command, Stdio},
};

use serde_json::Value;

use super::{
    hook::{Mode, Recording},
    interface::{Build, BuiltProgram, Invocation, Remarks, Runner, number_of, words_of},
    tool::{build_failure, is_flag, run_tool},
};
use crate::host::executable::Executable;

/// The variables that set the runners of the targets whose programs a node can run.
const RUNNER_VARIABLES: [&str; 2] = [
    "CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER",
    "CARGO_TARGET_X86_64_UNKNOWN_LINUX_MUSL_RUNNER",
];
/// The flags before the subcommand whose value is the next word.
const FLAGS_WITH_VALUES: [&str; 4] = ["--color", "--config", "-C", "-Z"];
/// The flags that choose what is tested. With any of them, cargo runs no doc test.
const SELECTIONS: [&str; 10] = [
    "--all-targets",
    "--bench",
    "--benches",
    "--bin",
    "--bins",
    "--example",
    "--examples",
    "--lib",
    "--test",
    "--tests",
];
/// The flags that cannot work, each with the reason.
const REJECTED_FLAGS: [(&str, &str); 3] = [
    (
        "--doc",
        "rustdoc compiles and judges each doc test as it runs it; move the example to a test",
    ),
    ("--no-run", "no test would run"),
    ("--message-format", "the messages of the build are read by orrery-sim"),
];

pub(super) struct Cargo;

pub(super) fn matches(name: &str, arguments: &[String]) -> bool {
    name == "cargo" && subcommand(arguments).is_some()
}

impl Runner for Cargo {
    fn name(&self) -> &'static str {
        "cargo test"
    }

    fn build(
        &self,
        invocation: &Invocation,
        remarks: Remarks<'_>,
    ) -> Result<Option<Build>, String> {
        build(&invocation.program, &invocation.arguments, remarks).map(Some)
    }

    fn tests_in(&self, line: &str) -> Option<i64> {
        match words_of(line)[..] {
            ["test", "result:", _, passed, "passed", ..] => number_of(passed),
            [_, "test" | "tests", _, "benchmark" | "benchmarks"] => Some(0),
            _ => None,
        }
    }
}

/// Returns the position of `test` among the arguments of cargo, if that is their subcommand.
fn subcommand(arguments: &[String]) -> Option<usize> {
    let mut words = arguments.iter().map(String::as_str).enumerate();
    while let Some((index, word)) = words.next() {
        if FLAGS_WITH_VALUES.contains(&word) {
            words.next();
        } else if !word.starts_with(['-', '+']) {
            return matches!(word, "test" | "t").then_some(index);
        }
    }
    None
}

fn build(program: &str, arguments: &[String], remark: Remarks<'_>) -> Result<Build, String> {
    let (head, rest) = arguments.split_at(subcommand(arguments).expect("it is `cargo test`") + 1);
    let has_flag = |flags: &[&str]| {
        rest.iter().take_while(|word| *word != "--").any(|word| is_flag(word, flags))
    };
    if let Some((flag, reason)) = REJECTED_FLAGS.iter().find(|(flag, _)| has_flag(&[flag])) {
        return Err(format!("`cargo test {flag}` cannot be simulated: {reason}"));
    }

    // This is cargo's default without the doc tests, which might run on the host.
    let selection = (!has_flag(&SELECTIONS)).then_some("--tests");
    let cargo = |flags: &[&str]| {
        let mut cargo = Command::new(program);
        cargo.args(head).args(selection).args(flags).args(rest);
        cargo
    };

    remark(
        "cargo builds the tests once, on this machine, and only its test programs are simulated",
    );
    let mut compile = cargo(&["--no-run", "--message-format=json-render-diagnostics"]);
    let compiled = run_tool(compile.stderr(Stdio::inherit()))?;
    if !compiled.status.success() {
        return Err(build_failure("cargo", &compiled));
    }
    check_target(&compiled.stdout)?;

    // Its output would repeat the warnings, and claim that the programs have run.
    let recording = Recording::new(Mode::Skip)?;
    let hooks = RUNNER_VARIABLES.map(|name| (name, recording.hook()));
    let recorded = run_tool(cargo(&[]).envs(hooks))?;
    if !recorded.status.success() {
        let _ = io::stderr().write_all(&recorded.stderr);
        return Err(build_failure("cargo", &recorded));
    }

    if selection.is_some() {
        remark("not checked: doc tests, which rustdoc compiles as it runs them");
    }

    // Only the hash in its file's name distinguishes the tests of a library from those of its program.
    let mut programs = Vec::new();
    for program in recording.programs()? {
        let name =
            program.executable.file_name().unwrap_or_default().to_string_lossy().into_owned();
        programs.push(BuiltProgram { label: name.clone(), name, program });
    }
    Ok(Build {
        programs,
        goes_on_after_failure: has_flag(&["--no-fail-fast"]),
        scratch: recording.scratch,
    })
}

/// Rejects a build for another machine. Cargo would pass its programs to the user's own runner, which really runs them.
fn check_target(messages: &[u8]) -> Result<(), String> {
    for line in String::from_utf8_lossy(messages).lines() {
        // A procedural macro may print anything.
        let message: Value = serde_json::from_str(line).unwrap_or_default();
        if let Some(executable) = message["executable"].as_str() {
            Executable::find(executable.as_ref())?;
        }
    }
    Ok(())
}
