//! `cargo test`, whose hook is the *runner* of a target.

use std::{
    collections::BTreeSet,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::OnceLock,
};

use super::{
    cargo_doc::DocCommand,
    cargo_image,
    cargo_target::{MANIFEST, targets_in},
    driver::DriverCall,
    hook::{Mode, RUNNER_VARIABLES, Recording},
    interface::{
        Abilities, Build, BuiltProgram, Instrumentation, Invocation, Origin, Remarks, Runner,
        Selection,
    },
    libtest,
    report::Mention,
    tool::{build_failure, is_flag, run_tool},
};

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
const REJECTED_FLAGS: [(&str, &str); 2] = [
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

    fn mention_in(&self, line: &str) -> Option<Mention> {
        libtest::mention_in(line)
    }

    fn abilities(&self, invocation: &Invocation) -> Abilities {
        if let Some(call) = DriverCall::of(invocation) {
            call.abilities()
        } else if self.uses_libtest(invocation) {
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
        if let Some(call) = DriverCall::of(invocation) {
            return Some(call.instrument(invocation, selection));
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

    remark(
        "cargo builds the tests once, on this machine, and only its test programs are simulated",
    );
    let recording = Recording::new(Mode::Skip)?;
    let has_selection = has_flag(&SELECTIONS);
    let (mut programs, libtest_programs) = if has_flag(&["--doc"]) {
        Default::default()
    } else {
        test_programs(&cargo, has_selection, &recording)?
    };

    let mut failures = Vec::new();
    if !has_selection || has_flag(&["--doc"]) {
        let doc_tests =
            DocCommand { program, head, rest }.build(recording.scratch.path(), remark)?;
        failures = doc_tests.failures;
        for built in doc_tests.programs {
            programs.push(BuiltProgram { label: unique_label(&built.label, &programs), ..built });
        }
    }

    let goes_on_after_failure = has_flag(&["--no-fail-fast"]);
    let build = Build { programs, goes_on_after_failure, failures, scratch: recording.scratch };
    Ok((build, libtest_programs))
}

/// Returns the programs other than the doc tests, and those of their executables that use libtest. `cargo` returns the user's
/// command with further flags.
fn test_programs(
    cargo: &dyn Fn(&[&str]) -> Command,
    has_selection: bool,
    recording: &Recording,
) -> Result<(Vec<BuiltProgram>, BTreeSet<PathBuf>), String> {
    // With the user's own selection, this also builds the examples, which a test may start.
    let mut compile = cargo(&["--no-run", "--message-format=json-render-diagnostics"]);
    let compiled = run_tool(compile.stderr(Stdio::inherit()))?;
    if !compiled.status.success() {
        return Err(build_failure("cargo", &compiled));
    }
    let targets = targets_in(&compiled.stdout)?;

    // This is cargo's default without the doc tests.
    let selection = (!has_selection).then_some("--tests");

    // Its output would repeat the warnings, and claim that the programs have run.
    let hooks = RUNNER_VARIABLES.map(|name| (name, recording.hook()));
    let recorded = run_tool(cargo(selection.as_slice()).envs(hooks))?;
    if !recorded.status.success() {
        let _ = io::stderr().write_all(&recorded.stderr);
        return Err(build_failure("cargo", &recorded));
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
        programs.push(BuiltProgram { name, label, has_doc_tests: false, program });
    }
    Ok((programs, libtest_programs))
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
