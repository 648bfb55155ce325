//! `cargo nextest run`.
//!
//! On the host, `cargo nextest list` builds the test programs and applies the user's filters. The hook records their variables as
//! nextest lists them. In a run, the [`driver`] then starts a process for each test of one program.
//!
//! Setup scripts and groups give single tests further variables. For those, nextest also makes a run on the host, in which its
//! scripts run as a step of the build, and the hook records each test.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
    process::{Command, Stdio},
    sync::OnceLock,
};

use serde::Deserialize;
use sim_image::host::executable::Executable;

use super::{
    cargo::subcommand,
    cargo_target::uses_libtest,
    driver::{self, DriverCall, OutputForm, Table},
    flags::without_flags,
    hook::{Mode, RUNNER_VARIABLES, Recording},
    interface::{
        Abilities, Build, BuiltProgram, Instrumentation, Invocation, Remarks, Runner, Selection,
        TestProgram, number_of, words_of,
    },
    libtest,
    nextest_options::NextestOptions,
    report::Mention,
    tool::{bounded_message, build_failure, run_tool},
};
use crate::exec::outcome::Ending;

/// The exit code of nextest for a failed test.
const TEST_FAILED: u8 = 100;
/// Its exit codes for a run without a test, and for a failed setup script.
const NO_TESTS_RUN: i32 = 4;
const SETUP_SCRIPT_FAILED: i32 = 105;
/// The variables that nextest sets for a test, and not for a list. The identifier of a run would be random.
const RUN_VARIABLES: [(&str, &str); 8] = [
    ("NEXTEST_ATTEMPT", "1"),
    ("NEXTEST_RUN_ID", "00000000-0000-4000-8000-000000000000"),
    ("NEXTEST_STRESS_CURRENT", "none"),
    ("NEXTEST_STRESS_TOTAL", "none"),
    ("NEXTEST_TEST_GROUP", "@global"),
    ("NEXTEST_TEST_GROUP_SLOT", "none"),
    ("NEXTEST_TEST_PHASE", "run"),
    ("NEXTEST_TOTAL_ATTEMPTS", "1"),
];
/// The variables of nextest's own that a test takes from the run on the host. A script may set no name with their prefix.
const GROUP_VARIABLES: [&str; 2] = ["NEXTEST_TEST_GROUP", "NEXTEST_TEST_GROUP_SLOT"];

#[derive(Default)]
pub(super) struct Nextest {
    /// The file names of the programs of its build that have Rust's own harness.
    libtest_programs: OnceLock<BTreeSet<String>>,
}

/// The output of `cargo nextest list`.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct List {
    rust_suites: BTreeMap<String, ListedProgram>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct ListedProgram {
    binary_name: String,
    binary_path: PathBuf,
    kind: String,
    cwd: PathBuf,
    #[serde(default)]
    testcases: BTreeMap<String, ListedTest>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct ListedTest {
    filter_match: FilterMatch,
}

#[derive(Deserialize)]
struct FilterMatch {
    status: String,
}

pub(super) fn matches(name: &str, arguments: &[String]) -> bool {
    matches!(name, "cargo" | "cargo-nextest")
        && subcommand(arguments, &["nextest"])
            .is_some_and(|position| NextestOptions::of(&arguments[position + 1..]).is_some())
}

impl Runner for Nextest {
    fn name(&self) -> &'static str {
        "cargo nextest"
    }

    fn build(
        &self,
        invocation: &Invocation,
        remarks: Remarks<'_>,
    ) -> Result<Option<Build>, String> {
        let (build, libtest_programs) = build(invocation, remarks)?;
        self.libtest_programs.set(libtest_programs).expect("a runner builds once");
        Ok(Some(build))
    }

    fn mention_in(&self, line: &str) -> Option<Mention> {
        if let [count, "tests", "run"] = words_of(line)[..] {
            return number_of(count).map(Mention::Passes);
        }

        // The summary of a process would count its test twice.
        let of_process = || libtest::failure_in(line);
        failed_test_in(line).map(|test| Mention::FailedTest(test.into())).or_else(of_process)
    }

    fn exit_code(&self, ending: &Ending) -> u8 {
        let is_driver = self.libtest_programs.get().is_some();
        if is_driver && *ending == Ending::Exited(1) { TEST_FAILED } else { ending.exit_code() }
    }

    fn abilities(&self, invocation: &Invocation) -> Abilities {
        DriverCall::of(invocation).map_or_else(Abilities::default, |call| call.abilities())
    }

    fn instrument(
        &self,
        invocation: &Invocation,
        selection: &Selection,
    ) -> Option<Instrumentation> {
        let mut call = DriverCall::of(invocation)?;
        if self.libtest_programs.get()?.contains(&call.program) {
            call.report = OutputForm::Events;
        }
        Some(call.instrument(invocation, selection))
    }
}

/// Returns the build, and the file names of those of its programs that use libtest.
fn build(
    invocation: &Invocation,
    remark: Remarks<'_>,
) -> Result<(Build, BTreeSet<String>), String> {
    let position = subcommand(&invocation.arguments, &["nextest"]).expect("it is nextest");
    let (head, rest) = invocation.arguments.split_at(position + 1);
    let options = NextestOptions::of(rest).expect("it is `cargo nextest run`");
    options.check()?;

    remark(
        "nextest builds and lists the tests once, on this machine, and only their processes are simulated",
    );
    let recording = Recording::new(Mode::List)?;
    let mut nextest = Command::new(&invocation.program);
    nextest.args(head).args(["list", "--message-format=json"]).args(&options.for_list);
    nextest.envs(RUNNER_VARIABLES.map(|name| (name, recording.hook())));

    let output = run_tool(nextest.stderr(Stdio::inherit()))?;
    if !output.status.success() {
        return Err(build_failure("nextest", &output));
    }
    let list: List = serde_json::from_slice(&output.stdout)
        .map_err(|error| format!("cannot read nextest's list of tests: {error}"))?;

    let is_side_by_side = options.allows_side_by_side(remark);
    let listings = recording.programs()?;
    let mut failures = Vec::new();
    let test_calls = record_tests(&invocation.program, head, &options, &mut failures)?;

    let mut programs = Vec::new();
    let mut libtest_programs = BTreeSet::new();
    for (label, listed) in list.rust_suites {
        let matching =
            listed.testcases.iter().filter(|(_, test)| test.filter_match.status == "matches");
        let tests = Vec::from_iter(matching.map(|(name, _)| name.clone()));
        if tests.is_empty() {
            continue;
        }

        let name =
            listed.binary_path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if uses_libtest(&listed.cwd, &listed.kind, &listed.binary_name) {
            libtest_programs.insert(name.clone());
        }
        let call = DriverCall {
            program: name.clone(),
            table: String::new(),
            is_side_by_side,
            report: OutputForm::Nextest,
            tests,
        };
        let mut program = driver_of(&listed, call, &listings, &test_calls)?;
        program.variables.insert("NEXTEST_BINARY_ID".into(), label.clone());
        programs.push(BuiltProgram { name, label, has_doc_tests: false, program });
    }

    let goes_on_after_failure = options.goes_on_after_failure();
    let build = Build { programs, goes_on_after_failure, failures, scratch: recording.scratch };
    Ok((build, libtest_programs))
}

/// Runs the setup scripts, and returns the call of each test, if the configuration can give a test variables of its own.
fn record_tests(
    program: &str,
    head: &[String],
    options: &NextestOptions,
    failures: &mut Vec<String>,
) -> Result<Vec<TestProgram>, String> {
    let Some(configuration) = options.configuration_for_recording() else { return Ok(Vec::new()) };
    let recording = Recording::new(Mode::List)?;
    let path = recording.scratch.path().join("nextest.toml");
    fs::write(&path, configuration)
        .map_err(|error| format!("cannot write {}: {error}", path.display()))?;

    // With one job, each test has the first slot of its group.
    let mut nextest = Command::new(program);
    nextest.args(head).args(["run", "-j1", "--status-level=fail", "--config-file"]).arg(path);
    nextest.args(without_flags(&options.for_list, &[], &["--config-file"]));
    let output = run_tool(nextest.envs(RUNNER_VARIABLES.map(|name| (name, recording.hook()))))?;

    if !output.status.success() && output.status.code() != Some(NO_TESTS_RUN) {
        let report = String::from_utf8_lossy(&output.stderr);
        if output.status.code() != Some(SETUP_SCRIPT_FAILED) {
            return Err(format!("{}:\n{}", build_failure("nextest", &output), report.trim_end()));
        }
        failures.push(bounded_message(&format!("a setup script of nextest has failed\n{report}")));
    }
    recording.programs()
}

/// Returns the program that runs the tests of an executable. nextest has listed the tests with `listings`, and perhaps started
/// them with `test_calls`.
fn driver_of(
    listed: &ListedProgram,
    mut call: DriverCall,
    listings: &[TestProgram],
    test_calls: &[TestProgram],
) -> Result<TestProgram, String> {
    let executable = &listed.binary_path;
    Executable::find(executable)?;
    let listing = listings.iter().find(|call| call.executable == *executable).ok_or_else(|| {
        format!("nextest has not started {} through the runner of its target", executable.display())
    })?;

    let mut variables = listing.variables.clone();
    variables.extend(RUN_VARIABLES.map(|(name, value)| (name.into(), value.into())));

    let outputs = executable.parent().unwrap_or(executable);
    let failure = |error| format!("cannot write to {}: {error}", outputs.display());
    let driver = driver::install_script(outputs).map_err(failure)?;
    if !test_calls.is_empty() {
        let calls = test_calls.iter().filter(|call| call.executable == *executable);
        call.table = table_of(calls, &variables).install(outputs).map_err(failure)?;
    }

    let directory = listing.directory.clone();
    Ok(TestProgram { executable: driver, arguments: call.arguments(), variables, directory })
}

/// Returns the variables that each test has beside the common ones.
fn table_of<'a>(
    calls: impl Iterator<Item = &'a TestProgram>,
    common: &BTreeMap<String, String>,
) -> Table {
    let is_own = |(name, value): &(&String, &String)| {
        let describes_run = name.starts_with("NEXTEST") && !GROUP_VARIABLES.contains(&&***name);
        !describes_run && common.get(*name) != Some(*value)
    };

    let mut table = Table::default();
    for call in calls {
        if let [flag, test, ..] = &call.arguments[..]
            && flag == "--exact"
        {
            table.add(test, &[], call.variables.iter().filter(is_own));
        }
    }
    table
}

/// Returns the test in a line such as `FAIL 101 pool::release`.
fn failed_test_in(line: &str) -> Option<&str> {
    let (code, test) = line.strip_prefix("FAIL ")?.split_once(' ')?;
    number_of(code).map(|_| test)
}
