//! The doc tests of `cargo test`.
//!
//! rustdoc compiles each on the host, and hands it to the hook, which keeps it. In a run, the [`driver`] starts a process for each,
//! as rustdoc does. One with `no_run` or `compile_fail` has its result from the build.
//!
//! The hook does not learn a test's name, so it fails with the name of its record, which rustdoc prints below the name of the test.
//! A test with `should_panic` passes then, and rustdoc prints nothing. If there are several, they are recorded again one at a time,
//! so that the order of the records is that of the results.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read as _, Seek as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use console::strip_ansi_codes;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    driver::{self, DriverCall, OutputForm, Table, line_of_doc_test},
    hook::{Call, Mode, RUNNER_VARIABLES, Recording},
    interface::{BuiltProgram, Invocation, Remarks, TestProgram},
    libtest,
    tool::{bounded_message, install, is_flag},
};

/// The text with which the hook names its record.
const RECORD_START: &str = "orrery-sim has recorded ";
/// The variable that chooses one of the tests of a merged program.
const NUMBER_VARIABLE: &str = "RUSTDOC_DOCTEST_RUN_NB_TEST";
/// The variables with which the hook reaches the tests of a merged program, and that of the report.
const OWN_VARIABLES: [&str; 2] = ["CARGO_TERM_QUIET", "ORRERY_SIM_MERGED"];
/// The flags of cargo that would hide the names of the crates, or that it rejects a second time.
const REPLACED_SWITCHES: [&str; 3] = ["--no-fail-fast", "--quiet", "-q"];
/// The flags of libtest that choose tests beside the filters.
const IGNORED_FLAGS: [&str; 2] = ["--ignored", "--include-ignored"];
/// The age at which a kept program is removed. A test gets another file when its line changes, and a search may still use the old one.
const MAX_AGE: Duration = Duration::from_secs(24 * 3_600);

/// The user's command.
pub(super) struct DocCommand<'a> {
    pub(super) program: &'a str,
    /// Its arguments up to `test`, and after that.
    pub(super) head: &'a [String],
    pub(super) rest: &'a [String],
}

#[derive(Default)]
pub(super) struct DocTests {
    /// One for each crate that has any.
    pub(super) programs: Vec<BuiltProgram>,
    pub(super) failures: Vec<String>,
}

/// The part of cargo's output that belongs to one crate.
#[derive(Default)]
struct CrateOutput {
    name: String,
    tests: Vec<DocTest>,
    /// The lines that rustdoc has printed outside its tests, and whether it has come to the end of their results.
    other_lines: String,
    has_summary: bool,
}

struct DocTest {
    name: String,
    kind: HostResult,
    /// The text with which it has failed on the host.
    output: String,
    call: Option<Call>,
}

#[derive(Clone, Copy, PartialEq)]
enum HostResult {
    /// It has failed on the host. With a call, that was the hook's doing.
    Failed,
    /// It has passed on the host. With a call, that shows that it should panic.
    Passed,
    /// It is not meant to run, and its compilation has had the expected result.
    Compiled,
    Ignored,
}

/// One run of cargo. Its recording holds the programs.
struct Pass {
    sections: Vec<CrateOutput>,
    /// The calls that no failure names, in their order.
    unnamed: Vec<Call>,
    _recording: Recording,
}

impl DocCommand<'_> {
    /// Builds the doc tests that it would run. Without a directory of cargo's, their files go to `scratch`.
    pub(super) fn build(&self, scratch: &Path, remark: Remarks<'_>) -> Result<DocTests, String> {
        let given = self.rest.splitn(2, |word| word == "--").nth(1).unwrap_or_default();
        remark("rustdoc compiles the doc tests, if the command has any");
        let mut pass = self.record(&libtest::selecting_arguments(given))?;

        // Its recording must outlive the copying of the programs.
        let _second = self.name_panicking_tests(&mut pass, given)?;

        let of_user = Invocation { arguments: given.to_vec(), ..Invocation::default() };
        let is_side_by_side = libtest::abilities(&of_user).runs_side_by_side;
        let mut built = DocTests::default();
        for section in &pass.sections {
            built.failures.extend(section.failures());
            if section
                .tests
                .iter()
                .any(|test| test.kind == HostResult::Passed && test.call.is_none())
            {
                return Err(format!(
                    "this rustdoc cannot hand over the doc tests of {}; use Rust 1.89 or later, or leave them out with --tests",
                    section.name
                ));
            }
            if !section.tests.is_empty() {
                let program = section.install(scratch, is_side_by_side);
                let program =
                    program.map_err(|error| format!("cannot keep the doc tests: {error}"))?;
                let name = format!("doc-{}", section.name);
                let label = format!("doc tests of {}", section.name);
                built.programs.push(BuiltProgram { name, label, has_doc_tests: true, program });
            }
        }
        Ok(built)
    }

    /// Gives each test with `should_panic` its call, and returns the further pass that this has taken.
    fn name_panicking_tests(
        &self,
        pass: &mut Pass,
        given: &[String],
    ) -> Result<Option<Pass>, String> {
        if pass.unnamed.len() <= 1 {
            pass.name_calls_in_order()?;
            return Ok(None);
        }

        // rustdoc splits a filter at its spaces. Other tests on such a line do no harm.
        let mut arguments = vec!["--test-threads=1".to_owned()];
        arguments.extend(given.iter().filter(|word| is_flag(word, &IGNORED_FLAGS)).cloned());
        for (_, test) in pass.passed_tests() {
            arguments.extend(line_of_doc_test(&test.name).map(|line| format!("{line})")));
        }
        let mut second = self.record(&arguments)?;
        second.name_calls_in_order()?;

        let mut calls: BTreeMap<_, _> = second
            .passed_tests()
            .map(|(section, test)| ((section, test.name.clone()), test.call.take()))
            .collect();
        for (section, test) in pass.passed_tests() {
            test.call = calls.remove(&(section, test.name.clone())).flatten();
            if test.call.is_none() {
                return Err(format!("rustdoc has not handed over the doc test {}", test.name));
            }
        }
        Ok(Some(second))
    }

    /// Runs cargo with other arguments for libtest. It decides by itself whether its command has doc tests.
    fn record(&self, of_libtest: &[String]) -> Result<Pass, String> {
        let is_kept = |word: &&String| !REPLACED_SWITCHES.contains(&word.as_str());
        let recording = Recording::new(Mode::Doc)?;
        let mut cargo = Command::new(self.program);
        cargo.args(self.head.iter().filter(is_kept)).arg("--no-fail-fast");
        cargo.args(self.rest.iter().take_while(|word| *word != "--").filter(is_kept));
        cargo.args(["--", "--format=pretty"]).args(of_libtest);
        cargo.envs(RUNNER_VARIABLES.map(|name| (name, recording.hook())));
        cargo.env("CARGO_TERM_QUIET", "false").env_remove("RUST_TEST_NOCAPTURE");

        let (has_passed, output) = joined_output(&mut cargo)
            .map_err(|error| format!("cannot run {:?}: {error}", self.program))?;
        let mut sections = sections_in(&strip_ansi_codes(&output));
        if !has_passed && sections.is_empty() {
            let output = output.trim_end();
            return Err(format!("cargo could not build the tests, so no seed has run:\n{output}"));
        }

        let mut unnamed = recording.calls()?;
        for test in sections.iter_mut().flat_map(|section| &mut section.tests) {
            let record = test.output.lines().find_map(|line| line.strip_prefix(RECORD_START));
            let position = unnamed.iter().position(|call| Some(call.name.as_str()) == record);
            test.call = position.map(|position| unnamed.remove(position));
        }
        Ok(Pass { sections, unnamed, _recording: recording })
    }
}

impl Pass {
    /// Iterates over the tests that have passed on the host, each with the position of its section.
    fn passed_tests(&mut self) -> impl Iterator<Item = (usize, &mut DocTest)> {
        let sections = self.sections.iter_mut().enumerate();
        let tests = sections.flat_map(|(position, section)| {
            section.tests.iter_mut().map(move |test| (position, test))
        });
        tests.filter(|(_, test)| test.kind == HostResult::Passed)
    }

    fn name_calls_in_order(&mut self) -> Result<(), String> {
        let calls = std::mem::take(&mut self.unnamed);
        if !calls.is_empty() && calls.len() != self.passed_tests().count() {
            return Err("cannot match the doc tests with rustdoc's report; add --tests".into());
        }
        for ((_, test), call) in self.passed_tests().zip(calls) {
            test.call = Some(call);
        }
        Ok(())
    }
}

/// Runs a tool, and returns whether it has passed, and both its outputs in their order.
fn joined_output(tool: &mut Command) -> io::Result<(bool, String)> {
    let mut file = tempfile::tempfile()?;
    let status =
        tool.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file.try_clone()?).status()?;

    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok((status.success(), String::from_utf8_lossy(&bytes).into_owned()))
}

fn sections_in(output: &str) -> Vec<CrateOutput> {
    let mut sections: Vec<CrateOutput> = Vec::new();
    // The position of the failed test whose output this is.
    let mut owner = None;
    for line in output.lines() {
        if let Some(name) = line.strip_prefix("   Doc-tests ") {
            sections.push(CrateOutput { name: name.into(), ..CrateOutput::default() });
            owner = None;
            continue;
        }
        let Some(section) = sections.last_mut() else { continue };

        let heading = line.strip_prefix("---- ").and_then(|rest| rest.strip_suffix(" stdout ----"));
        if let Some(name) = heading {
            owner = section.tests.iter().position(|test| test.name == name);
        } else if line == "failures:" {
            owner = None;
        } else if let Some(position) = owner {
            section.tests[position].output += &format!("{line}\n");
        } else if let Some(test) = result_in(line) {
            section.tests.push(test);
        } else {
            section.has_summary |= line.starts_with("test result: ");
            section.other_lines += &format!("{line}\n");
        }
    }
    sections
}

/// Reads a line such as `test src/lib.rs - price (line 3) - compile fail ... ok`.
fn result_in(line: &str) -> Option<DocTest> {
    let (title, result) = line.strip_prefix("test ")?.split_once(" ... ")?;
    let (name, mode) = title.split_at(title.rfind(')')? + 1);
    let kind = match result.split([',', ' ']).next()? {
        "ok" if mode.starts_with(" - compile") => HostResult::Compiled,
        "ok" => HostResult::Passed,
        "ignored" => HostResult::Ignored,
        _ => HostResult::Failed,
    };
    Some(DocTest { name: name.into(), kind, output: String::new(), call: None })
}

impl CrateOutput {
    fn failures(&self) -> Vec<String> {
        let failed = self.tests.iter().filter(|test| test.has_failed());
        let mut failures: Vec<_> = failed
            .map(|test| format!("the doc test {} has failed\n{}", test.name, test.output))
            .collect();
        if !self.has_summary {
            failures.push(format!("rustdoc has failed for {}\n{}", self.name, self.other_lines));
        }
        failures.sort();
        failures.iter().map(|failure| bounded_message(failure)).collect()
    }

    /// Keeps the programs of its tests, and returns the call of the driver.
    fn install(&self, scratch: &Path, is_side_by_side: bool) -> io::Result<TestProgram> {
        // rustdoc reports them as their builds end.
        let mut tests: Vec<_> = self.tests.iter().filter(|test| !test.has_failed()).collect();
        tests.sort_by_key(|test| &test.name);

        let first = tests.iter().find_map(|test| Some(&test.call.as_ref()?.program));
        let mut variables = first.map(|first| first.variables.clone()).unwrap_or_default();
        variables.retain(|name, _| name != NUMBER_VARIABLE && !OWN_VARIABLES.contains(&&**name));
        let directory = outputs_in(&variables).unwrap_or(scratch);

        // Packages may share that directory, and the name of their library.
        let package = variables.get("CARGO_PKG_NAME").map_or("", String::as_str);
        let directory = directory.join(format!("orrery-sim-doc-{package}-{}", self.name));
        remove_old_files(&directory);
        let executable = driver::install_script(&directory)?;

        let mut table = Table::default();
        let mut files: BTreeMap<&PathBuf, String> = BTreeMap::new();
        for test in &tests {
            let Some(Call { program, copy, .. }) = &test.call else {
                let kind = if test.kind == HostResult::Ignored { "ignored" } else { "compiled" };
                table.add(&test.name, &[("kind", kind)], [].into_iter());
                continue;
            };

            // Merged tests share a program. Its content differs between builds, so it is named after its first test.
            if !files.contains_key(&program.executable) {
                let file = format!("{:016x}", xxh3_64(test.name.as_bytes()));
                install(&directory.join(&file), &fs::read(copy)?)?;
                files.insert(&program.executable, file);
            }
            let kind = if test.kind == HostResult::Passed { "panics" } else { "passes" };
            let settings = [("kind", kind), ("file", &files[&program.executable])];
            let number = program.variables.get_key_value(NUMBER_VARIABLE);
            table.add(&test.name, &settings, number.into_iter());
        }

        let call = DriverCall {
            program: String::new(),
            table: table.install(&directory)?,
            is_side_by_side,
            report: OutputForm::Rustdoc,
            tests: tests.iter().map(|test| test.name.clone()).collect(),
        };
        let directory = first.map_or(".".into(), |first| first.directory.clone());
        Ok(TestProgram { executable, arguments: call.arguments(), variables, directory })
    }
}

impl DocTest {
    fn has_failed(&self) -> bool {
        self.kind == HostResult::Failed && self.call.is_none()
    }
}

/// Returns the directory in which cargo has built the dependencies.
fn outputs_in(variables: &BTreeMap<String, String>) -> Option<&Path> {
    variables.get("LD_LIBRARY_PATH")?.split(':').map(Path::new).find(|path| path.ends_with("deps"))
}

fn remove_old_files(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let age = entry.metadata().ok().and_then(|file| file.modified().ok()?.elapsed().ok());
        if age.is_some_and(|age| age > MAX_AGE) {
            // Another search may be removing the same file.
            let _ = fs::remove_file(entry.path());
        }
    }
}
