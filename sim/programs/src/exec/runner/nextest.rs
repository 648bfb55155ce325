//! `cargo nextest run`.
//!
//! On the host, `cargo nextest list` builds the test programs and applies the user's filters. The hook records their variables as
//! nextest lists them. In a run, `nextest.bash` then starts a process for each test of one program. So no run pays for nextest's own
//! start, no stall falls on its threads, and the tests can have any order.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::OnceLock,
};

use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    cargo::{RUNNER_VARIABLES, subcommand},
    cargo_target::uses_libtest,
    hook::{Mode, Recording},
    interface::{
        Abilities, Build, BuiltProgram, Instrumentation, Invocation, Order, Origin, Remarks,
        Runner, Selection, TestProgram, Tests, number_of, words_of,
    },
    libtest,
    nextest_options::Options,
    report::{Reader, Stream, TestEvent},
    tool::{MIN_SIDE_BY_SIDE, build_failure, run_tool},
};
use crate::{exec::outcome::Ending, host::executable::Executable};

const DRIVER: &str = include_str!("nextest.bash");
/// The exit code of nextest for a failed test.
const TEST_FAILED: u8 = 100;
/// The variables that nextest sets for a test, and not for a list. The identifier of a run would be random.
const RUN_VARIABLES: [(&str, &str); 4] = [
    ("NEXTEST_ATTEMPT", "1"),
    ("NEXTEST_RUN_ID", "00000000-0000-4000-8000-000000000000"),
    ("NEXTEST_TEST_GROUP", "@global"),
    ("NEXTEST_TEST_PHASE", "run"),
];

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

/// The arguments of `nextest.bash`.
struct DriverCall {
    /// The file name of the test program.
    program: String,
    is_side_by_side: bool,
    has_events: bool,
    tests: Vec<String>,
}

pub(super) fn matches(name: &str, arguments: &[String]) -> bool {
    matches!(name, "cargo" | "cargo-nextest")
        && subcommand(arguments, &["nextest"])
            .is_some_and(|position| Options::of(&arguments[position + 1..]).is_some())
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

    fn tests_in(&self, line: &str) -> Option<i64> {
        match words_of(line)[..] {
            [count, "tests", "run"] => number_of(count),
            _ => None,
        }
    }

    fn failure_in(&self, line: &str) -> Option<String> {
        failed_test_in(line).map(|(test, _)| test.into()).or_else(|| libtest::failure_in(line))
    }

    fn exit_code(&self, ending: &Ending) -> u8 {
        let is_driver = self.libtest_programs.get().is_some();
        if is_driver && *ending == Ending::Exited(1) { TEST_FAILED } else { ending.exit_code() }
    }

    fn abilities(&self, invocation: &Invocation) -> Abilities {
        DriverCall::of(invocation).map_or_else(Abilities::default, |call| Abilities {
            reports_begin: true,
            selects: true,
            shuffles: true,
            runs_side_by_side: call.is_side_by_side,
            ..Abilities::default()
        })
    }

    fn instrument(
        &self,
        invocation: &Invocation,
        selection: &Selection,
    ) -> Option<Instrumentation> {
        let given = DriverCall::of(invocation)?;
        let has_events = self.libtest_programs.get()?.contains(&given.program);
        let call = DriverCall {
            program: given.program,
            is_side_by_side: selection.side_by_side,
            has_events,
            tests: select(&given.tests, selection),
        };

        Some(Instrumentation {
            arguments: call.arguments(),
            variables: if has_events { libtest::event_variables(invocation) } else { Vec::new() },
            files: Vec::new(),
            report_path: None,
            reader: Box::new(DriverReader { unlisted: given.tests, results: BTreeMap::new() }),
        })
    }
}

impl DriverCall {
    fn of(invocation: &Invocation) -> Option<Self> {
        let [program, lanes, report, tests @ ..] = &invocation.arguments[..] else { return None };
        (invocation.origin == Origin::Build).then(|| Self {
            program: program.clone(),
            is_side_by_side: lanes != "1",
            has_events: report == "events",
            tests: tests.to_vec(),
        })
    }

    fn arguments(self) -> Vec<String> {
        let is_needed = self.is_side_by_side && self.tests.len() > 1;
        let lanes = if is_needed { MIN_SIDE_BY_SIDE } else { 1 };
        let report = if self.has_events { "events" } else { "lines" };
        [vec![self.program, lanes.to_string(), report.into()], self.tests].concat()
    }
}

fn select(all: &[String], selection: &Selection) -> Vec<String> {
    let mut tests = all.to_vec();
    match &selection.tests {
        Tests::All => {}
        Tests::List => tests.clear(),
        Tests::Only(names) | Tests::Except(names) => {
            let is_wanted = matches!(selection.tests, Tests::Only(_));
            let names = BTreeSet::from_iter(names);
            tests.retain(|test| names.contains(test) == is_wanted);
        }
    }

    match selection.order {
        Order::Given => {}
        Order::Reversed => tests.reverse(),
        Order::Shuffled(seed) => {
            tests.sort_by_cached_key(|test| xxh3_64_with_seed(test.as_bytes(), seed.into()));
        }
    }
    tests
}

/// Returns the build, and the file names of those of its programs that use libtest.
fn build(
    invocation: &Invocation,
    remark: Remarks<'_>,
) -> Result<(Build, BTreeSet<String>), String> {
    let position = subcommand(&invocation.arguments, &["nextest"]).expect("it is nextest");
    let (head, rest) = invocation.arguments.split_at(position + 1);
    let options = Options::of(rest).expect("it is `cargo nextest run`");
    options.check()?;

    remark(
        "nextest builds and lists the tests once, on this machine, and only their processes are simulated",
    );
    let recording = Recording::new(Mode::Run)?;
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
    let calls = recording.programs()?;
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
        let call = DriverCall { program: name.clone(), is_side_by_side, has_events: false, tests };
        let program = driver_of(&listed.binary_path, call, &calls)?;
        programs.push(BuiltProgram { name, label, program });
    }

    let goes_on_after_failure = options.goes_on_after_failure();
    Ok((Build { programs, goes_on_after_failure, scratch: recording.scratch }, libtest_programs))
}

/// Returns the program that runs the tests of an executable. `calls` are those with which nextest has listed the tests.
fn driver_of(
    executable: &Path,
    call: DriverCall,
    calls: &[TestProgram],
) -> Result<TestProgram, String> {
    Executable::find(executable)?;
    let listing = calls.iter().find(|call| call.executable == executable).ok_or_else(|| {
        format!("nextest has not started {} through the runner of its target", executable.display())
    })?;

    let mut variables = listing.variables.clone();
    variables.extend(RUN_VARIABLES.map(|(name, value)| (name.into(), value.into())));

    // Among the outputs of the build, a node finds it wherever it finds the test program.
    let driver = executable.with_file_name("orrery-sim-nextest");
    install_driver(&driver)
        .map_err(|error| format!("cannot write {}: {error}", driver.display()))?;

    let directory = listing.directory.clone();
    Ok(TestProgram { executable: driver, arguments: call.arguments(), variables, directory })
}

fn install_driver(path: &Path) -> io::Result<()> {
    if fs::read(path).is_ok_and(|present| present == DRIVER.as_bytes()) {
        return Ok(());
    }

    // Another search may be about to run it.
    let file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    fs::write(file.path(), DRIVER)?;
    #[cfg(unix)]
    fs::set_permissions(file.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
    file.persist(path)?;
    Ok(())
}

/// Returns the test and its exit code in a line such as `FAIL 101 pool::release`.
fn failed_test_in(line: &str) -> Option<(&str, u8)> {
    let (code, test) = line.strip_prefix("FAIL ")?.split_once(' ')?;
    Some((test, code.parse().ok()?))
}

/// Reads the events of libtest, if there are any. As for nextest, only the exit of its process decides on a test.
struct DriverReader {
    /// All tests of the program, until they are listed.
    unlisted: Vec<String>,
    /// The running tests, each with the result that libtest has reported.
    results: BTreeMap<String, Option<TestEvent>>,
}

impl Reader for DriverReader {
    fn read_line(&mut self, stream: Stream, line: &str, events: &mut Vec<TestEvent>) {
        self.list(events);
        if stream == Stream::Stderr {
            return;
        }

        let start = line.strip_prefix("START ").map(|test| TestEvent::Begin { test: test.into() });
        if let Some(event) = start.or_else(|| libtest::event_in(line)) {
            self.read_event(event, events);
        } else if let Some((_, test)) = line.rsplit_once("PASS ")
            && self.results.remove(test).is_some()
        {
            events.push(TestEvent::Passed { test: test.into() });
        } else if let Some((test, code)) =
            line.rfind("FAIL ").and_then(|at| failed_test_in(&line[at..]))
        {
            let message = format!("its process has ended with code {code}");
            let of_exit = TestEvent::Failed { test: test.into(), message, place: None };
            events.push(self.results.remove(test).flatten().unwrap_or(of_exit));
        }
    }

    fn finish(&mut self, _: &Ending, _: &[Vec<u8>], events: &mut Vec<TestEvent>) {
        self.list(events);
    }
}

impl DriverReader {
    fn list(&mut self, events: &mut Vec<TestEvent>) {
        events.extend(self.unlisted.drain(..).map(|test| TestEvent::Listed { test }));
    }

    fn read_event(&mut self, event: TestEvent, events: &mut Vec<TestEvent>) {
        match &event {
            TestEvent::Begin { test } if self.results.len() < MIN_SIDE_BY_SIDE => {
                self.results.insert(test.clone(), None);
                events.push(event);
            }
            TestEvent::Failed { test, .. } => {
                if let Some(result) = self.results.get_mut(test) {
                    *result = Some(event);
                }
            }
            _ => {}
        }
    }
}
