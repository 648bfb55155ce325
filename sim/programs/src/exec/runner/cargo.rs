//! `cargo test`, whose hook is the *runner* of a target.

use std::{
    collections::BTreeSet,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::OnceLock,
};

use super::{
    cargo_image,
    cargo_target::{MANIFEST, targets_in},
    hook::{Mode, Recording},
    interface::{
        Abilities, Build, BuiltProgram, Instrumentation, Invocation, Origin, Remarks, Runner,
        Selection,
    },
    libtest,
    tool::{build_failure, is_flag, run_tool},
};

/// The variables that set the runners of the targets whose programs a node can run.
pub(super) const RUNNER_VARIABLES: [&str; 2] = [
    "CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER",
    "CARGO_TARGET_X86_64_UNKNOWN_LINUX_MUSL_RUNNER",
];
const SUBCOMMANDS: [&str; 2] = ["test", "t"];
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

#[derive(Default)]
pub(super) struct Cargo {
    /// The programs of its build that have Rust's own harness. Any other gets no flag of ours, and counts as one test.
    libtest_programs: OnceLock<BTreeSet<PathBuf>>,
}

pub(super) fn matches(name: &str, arguments: &[String]) -> bool {
    name == "cargo" && subcommand(arguments, &SUBCOMMANDS).is_some()
}

pub(super) fn project_command(directory: &Path) -> Option<Vec<String>> {
    directory.join(MANIFEST).is_file().then(|| vec!["cargo".into(), "test".into()])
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
        let (build, libtest_programs) = build(&invocation.program, &invocation.arguments, remarks)?;
        self.libtest_programs.set(libtest_programs).expect("a runner builds once");
        Ok(Some(build))
    }

    fn tests_in(&self, line: &str) -> Option<i64> {
        libtest::tests_in(line)
    }

    fn failure_in(&self, line: &str) -> Option<String> {
        libtest::failure_in(line)
    }

    fn abilities(&self, invocation: &Invocation) -> Abilities {
        if self.uses_libtest(invocation) {
            libtest::abilities(invocation)
        } else {
            Abilities::default()
        }
    }

    fn instrument(
        &self,
        invocation: &Invocation,
        selection: &Selection,
    ) -> Option<Instrumentation> {
        if invocation.origin == Origin::Image {
            let position = subcommand(&invocation.arguments, &SUBCOMMANDS)?;
            return Some(cargo_image::instrument(invocation, position));
        }
        self.uses_libtest(invocation).then(|| libtest::instrument(invocation, selection))
    }
}

impl Cargo {
    fn uses_libtest(&self, invocation: &Invocation) -> bool {
        let program = Path::new(&invocation.program);
        self.libtest_programs.get().is_some_and(|programs| programs.contains(program))
    }
}

/// Returns the position of the subcommand among the arguments of cargo, if it has one of some names.
pub(super) fn subcommand(arguments: &[String], names: &[&str]) -> Option<usize> {
    let mut words = arguments.iter().map(String::as_str).enumerate();
    while let Some((index, word)) = words.next() {
        if FLAGS_WITH_VALUES.contains(&word) {
            words.next();
        } else if !word.starts_with(['-', '+']) {
            return names.contains(&word).then_some(index);
        }
    }
    None
}

/// Returns the build, and those of its executables that use libtest.
fn build(
    program: &str,
    arguments: &[String],
    remark: Remarks<'_>,
) -> Result<(Build, BTreeSet<PathBuf>), String> {
    let position = subcommand(arguments, &SUBCOMMANDS).expect("it is `cargo test`");
    let (head, rest) = arguments.split_at(position + 1);
    let has_flag = |flags: &[&str]| {
        rest.iter().take_while(|word| *word != "--").any(|word| is_flag(word, flags))
    };
    if let Some((flag, reason)) = REJECTED_FLAGS.iter().find(|(flag, _)| has_flag(&[flag])) {
        return Err(format!("`cargo test {flag}` cannot be simulated: {reason}"));
    }
    let cargo = |flags: &[&str]| {
        let mut cargo = Command::new(program);
        cargo.args(head).args(flags).args(rest);
        cargo
    };

    // With the user's own selection, this also builds the examples, which a test may start.
    remark(
        "cargo builds the tests once, on this machine, and only its test programs are simulated",
    );
    let mut compile = cargo(&["--no-run", "--message-format=json-render-diagnostics"]);
    let compiled = run_tool(compile.stderr(Stdio::inherit()))?;
    if !compiled.status.success() {
        return Err(build_failure("cargo", &compiled));
    }
    let targets = targets_in(&compiled.stdout)?;

    // This is cargo's default without the doc tests, which might run on the host.
    let selection = (!has_flag(&SELECTIONS)).then_some("--tests");

    // Its output would repeat the warnings, and claim that the programs have run.
    let recording = Recording::new(Mode::Skip)?;
    let hooks = RUNNER_VARIABLES.map(|name| (name, recording.hook()));
    let recorded = run_tool(cargo(selection.as_slice()).envs(hooks))?;
    if !recorded.status.success() {
        let _ = io::stderr().write_all(&recorded.stderr);
        return Err(build_failure("cargo", &recorded));
    }

    if selection.is_some() {
        remark("not checked: doc tests, which rustdoc compiles as it runs them");
    }

    let mut programs = Vec::new();
    let mut libtest_programs = BTreeSet::new();
    for program in recording.programs()? {
        let target = targets.get(&program.executable);
        if target.is_some_and(|target| target.uses_libtest) {
            libtest_programs.insert(program.executable.clone());
        }

        // Only the hash in its file's name distinguishes the tests of a library from those of its program.
        let name =
            program.executable.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let label = unique_label(target.map_or(&name, |target| &target.source), &programs);
        programs.push(BuiltProgram { name, label, program });
    }

    let goes_on_after_failure = has_flag(&["--no-fail-fast"]);
    Ok((Build { programs, goes_on_after_failure, scratch: recording.scratch }, libtest_programs))
}

/// Numbers the targets that share a source file.
fn unique_label(source: &str, earlier: &[BuiltProgram]) -> String {
    let mut label = source.to_owned();
    let mut number = 1;
    while earlier.iter().any(|program| program.label == label) {
        number += 1;
        label = format!("{source} ({number})");
    }
    label
}
