//! The output of a test program of Go, with `-test.v` or `-test.list`.
//!
//! | Line | Meaning |
//! | --- | --- |
//! | `=== RUN   TestA` | A test or a subtest begins |
//! | `=== PAUSE TestA` | It has called `Parallel`, and waits for the others |
//! | `=== CONT  TestA` | It goes on. Before Go 1.20, this also stands for `NAME` |
//! | `=== NAME  TestA` | The next logs are its own |
//! | `    a_test.go:12: text` | A log, which may be an error. Its further lines are indented more |
//! | `--- FAIL: TestA (0.00s)` | Its result. Those of its subtests follow, indented, and then any panic |
//!
//! The tests write to the same output, perhaps without a final newline, and a test may even run a copy of its own program. So such a
//! line counts only if it names a function of the program, and if Go could have printed it then. Of several results of a test, the
//! last is Go's.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use super::{
    go_crash::Crash,
    report::{Mention, Reader, Stream, TestEvent},
    tool::{OutputEnd, bounded_message},
};
use crate::exec::outcome::Ending;

/// The starts of the names of the functions that `-test.run` selects.
const TEST_PREFIXES: [&str; 3] = ["Example", "Fuzz", "Test"];
/// The number of the latest logs that a test keeps, with its subtests, and the size of each.
const MAX_LOGS: usize = 256;
const MAX_LOG_BYTES: usize = 2 << 10;
/// The number of tests that may have begun and not ended.
const MAX_OPEN_TESTS: usize = 100_000;

pub(super) struct Package {
    name: String,
    /// The names of its program's functions that may be tests.
    functions: BTreeSet<String>,
}

impl Package {
    /// Even a stripped program has the name of each function for its stack traces, as `package.Name` before a zero byte.
    pub(super) fn new(name: &str, executable: &[u8]) -> Self {
        let texts = executable.split(|byte| *byte == 0).filter(|text| !text.is_empty());
        let functions = texts
            .filter_map(|text| Some(&text[text.iter().rposition(|byte| *byte == b'.')? + 1..]))
            .filter_map(|function| str::from_utf8(function).ok())
            .filter(|function| is_top_level(function))
            .map(String::from)
            .collect();
        Self { name: name.into(), functions }
    }
}

pub(super) struct ListReader {
    package: Arc<Package>,
    /// A package and its external tests may both have a name.
    listed: BTreeSet<String>,
}

impl ListReader {
    pub(super) fn new(package: Arc<Package>) -> Self {
        Self { package, listed: BTreeSet::new() }
    }
}

impl Reader for ListReader {
    fn read_line(&mut self, stream: Stream, line: &str, events: &mut Vec<TestEvent>) {
        // The output of the package's set-up may precede the first name.
        let starts = line.char_indices().take(if self.listed.is_empty() { usize::MAX } else { 1 });
        let mut names = starts.map(|(start, _)| &line[start..]);
        if stream == Stream::Stdout
            && let Some(test) = names.find(|name| self.package.functions.contains(*name))
            && test != "TestMain"
            && self.listed.insert(test.into())
        {
            events.push(TestEvent::Listed { test: test.into() });
        }
    }
}

#[derive(Default)]
pub(super) struct VerboseReader {
    /// It is unknown in an image.
    package: Option<Arc<Package>>,
    /// The tests that run, and those that have ended since the latest begin of a test.
    open: BTreeMap<String, OpenTest>,
    paused: BTreeSet<String>,
    /// The test or the subtest that owns the next log.
    current: String,
    /// The test with the latest result, unless the summary of a program has followed that.
    latest: Option<String>,
    has_failure: bool,
    crash: Crash,
    /// Both outputs since the latest result.
    output: OutputEnd,
}

struct Log {
    /// The test or the subtest.
    owner: String,
    place: String,
    text: String,
}

#[derive(Clone, Copy, PartialEq)]
enum TestResult {
    Pass,
    Skip,
    Fail,
}

#[derive(Default)]
struct OpenTest {
    /// It has none while it runs.
    result: Option<TestResult>,
    logs: VecDeque<Log>,
    /// The first failed subtest that has no failed subtest of its own, or else the test.
    culprit: String,
    /// The output of an example, and the expected one.
    details: String,
}

impl Reader for VerboseReader {
    fn read_line(&mut self, stream: Stream, line: &str, events: &mut Vec<TestEvent>) {
        self.output.push(line);
        if stream == Stream::Stderr {
            return self.crash.read_line(line);
        }
        if self.read_progress(line, events) || self.read_result(line, events) {
            return;
        }

        if line.starts_with("    ") {
            self.read_log(line);
        } else if matches!(line, "PASS" | "FAIL") {
            self.latest = None;
        } else if let Some(test) = self.latest.as_ref().and_then(|name| self.open.get_mut(name)) {
            append(&mut test.details, line);
        }
    }

    fn finish(&mut self, ending: &Ending, _: &[Vec<u8>], events: &mut Vec<TestEvent>) {
        // The panic of a test's own goroutine follows its result. Any other ends the program at once.
        let failed = self.latest.as_ref().filter(|_| self.crash.follows_result());
        let suspects: Vec<_> = failed.into_iter().chain(self.running()).collect();
        let crash = self.crash.failure_among(&suspects).filter(|_| !ending.is_success());

        if let Some(TestEvent::Crashed { test, .. }) = &crash {
            self.open.remove(test);

            // The search would blame the tests beside it.
            events.extend(self.running().map(|other| TestEvent::End { test: other.clone() }));
        }
        self.report_results(events);

        // Go exits with 1 after a failed test. Any other failure is that of `init`, `TestMain` or a benchmark.
        let has_failed =
            matches!(ending, Ending::Exited(code) if *code > u8::from(self.has_failure));
        if let Some(package) = &self.package
            && has_failed
            && crash.is_none()
            && self.is_idle()
        {
            let subject = format!("package {}", package.name);
            events.push(self.output.error_outside_tests(&subject, ending));
        }
        events.extend(crash);
    }
}

impl VerboseReader {
    pub(super) fn new(package: Arc<Package>) -> Self {
        Self { package: Some(package), ..Self::default() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running().next().is_none()
    }

    fn running(&self) -> impl Iterator<Item = &String> {
        self.open.iter().filter(|(_, test)| test.result.is_none()).map(|(name, _)| name)
    }

    /// Returns whether the line is Go's report of a test's progress.
    fn read_progress(&mut self, line: &str, events: &mut Vec<TestEvent>) -> bool {
        let Some((verb, name)) = progress_in(line) else { return false };
        let exists = self.package.as_ref().is_none_or(|package| package.functions.contains(name));
        let is_running = self.open.get(name).is_some_and(|test| test.result.is_none());
        let begins = match verb {
            // Go begins a test only while no other runs.
            "RUN" => {
                exists && is_top_level(name) && self.is_idle() && self.paused.len() < MAX_OPEN_TESTS
            }
            "CONT" => self.paused.remove(name),
            _ => false,
        };

        if begins {
            // No test follows the summary, so the result before it was that of a copy of the program.
            if verb == "RUN" && self.latest.is_none() {
                self.open.remove(name);
            }
            self.report_results(events);
            self.open.insert(name.into(), OpenTest::default());
            events.push(TestEvent::Begin { test: name.into() });
        } else if verb == "PAUSE" && is_running {
            self.open.remove(name);
            self.paused.insert(name.into());
            events.push(TestEvent::End { test: name.into() });
        } else if !self.open.contains_key(top_level_of(name)) {
            return false;
        }
        name.clone_into(&mut self.current);
        true
    }

    /// Returns whether the line is the result of an open test, or of its subtest.
    fn read_result(&mut self, line: &str, events: &mut Vec<TestEvent>) -> bool {
        let Some((result, name)) = result_in(line) else { return false };
        let Some(test) = self.open.get_mut(top_level_of(name)) else { return false };
        if name.contains('/') {
            if result == TestResult::Fail && is_within(name, &test.culprit) {
                name.clone_into(&mut test.culprit);
            }
            return true;
        }

        if test.result.replace(result).is_none() {
            events.push(TestEvent::End { test: name.into() });
        }
        name.clone_into(&mut test.culprit);
        test.details.clear();
        self.latest = Some(name.into());

        // Any crash that the test has printed was that of another process.
        self.crash = Crash::default();
        self.output = OutputEnd::default();
        true
    }

    fn read_log(&mut self, line: &str) {
        let Some(OpenTest { logs, .. }) = self.open.get_mut(top_level_of(&self.current)) else {
            return;
        };
        if let Some((place, text)) = log_in(line) {
            logs.drain(..logs.len().saturating_sub(MAX_LOGS - 1));
            let mut log =
                Log { owner: self.current.clone(), place: place.into(), text: String::new() };
            append(&mut log.text, text);
            logs.push_back(log);
        } else if let Some(log) = logs.back_mut() {
            append(&mut log.text, line.trim());
        }
    }

    fn report_results(&mut self, events: &mut Vec<TestEvent>) {
        self.latest = None;
        for (test, ended) in self.open.extract_if(.., |_, test| test.result.is_some()) {
            self.has_failure |= ended.result == Some(TestResult::Fail);
            events.push(match ended.result {
                Some(TestResult::Pass) => TestEvent::Passed { test },
                Some(TestResult::Skip) => TestEvent::Skipped { test },
                _ => ended.into_failure(test),
            });
        }
    }
}

impl OpenTest {
    fn into_failure(self, test: String) -> TestEvent {
        // Go prints an error like any other log. That of `Fatal` is the last, and testify marks its own.
        let own = || self.logs.iter().filter(|log| log.owner == self.culprit);
        let cause = own().find(|log| log.text.contains("Error Trace:")).or(own().next_back());

        let mut lines = vec![match cause {
            Some(log) => headline(&log.text),
            None => "the test has failed without a message",
        }];
        let subtest = format!("in {}", self.culprit);
        if self.culprit != test {
            lines.push(&subtest);
        }

        let logs = Vec::from_iter(own().map(|log| format!("{}: {}", log.place, log.text.trim())));
        if logs.len() > 1 || cause.is_some_and(|log| log.text.trim().contains('\n')) {
            lines.extend(logs.iter().map(String::as_str));
        }
        lines.push(&self.details);

        let message = bounded_message(&lines.join("\n"));
        let place = cause.map(|log| log.place.clone());
        TestEvent::Failed { test, message, place }
    }
}

/// Reads a line of the ordinary output, without its indentation.
pub(super) fn mention_in(line: &str) -> Option<Mention> {
    if let Some((TestResult::Fail, test)) = result_in(line) {
        return Some(Mention::FailedTest(test.into()));
    }

    let passes = match line {
        // Go gives no number. Its warning cancels the `PASS` that follows.
        "testing: warning: no tests to run" => -1,
        // In an image `go test` itself runs, and may print only one line for each package.
        _ if line.starts_with("ok  \t") => i64::from(!line.ends_with("[no tests to run]")),
        _ if line.ends_with("[no test files]") => 0,
        _ if line.ends_with("PASS") => 1,
        _ => return None,
    };
    Some(Mention::Passes(passes))
}

/// Returns the verb and the name in a line such as `=== RUN   TestA`. Output that lacks a newline may precede them.
fn progress_in(line: &str) -> Option<(&str, &str)> {
    let (verb, name) = line.rsplit_once("=== ")?.1.split_once(' ')?;
    matches!(verb, "RUN" | "PAUSE" | "CONT" | "NAME").then_some((verb, name.trim_start()))
}

fn result_in(line: &str) -> Option<(TestResult, &str)> {
    let (result, rest) = line.rsplit_once("--- ")?.1.split_once(": ")?;
    let (name, _seconds) = rest.strip_suffix("s)")?.rsplit_once(" (")?;
    match result {
        "PASS" => Some((TestResult::Pass, name)),
        "SKIP" => Some((TestResult::Skip, name)),
        "FAIL" => Some((TestResult::Fail, name)),
        _ => None,
    }
}

/// Returns the place and the text of the first line of a log.
fn log_in(line: &str) -> Option<(&str, &str)> {
    let entry = line.strip_prefix("    ")?;
    let (place, text) = entry.split_once(": ")?;
    let (file, number) = place.rsplit_once(':')?;
    let is_place = !file.contains(char::is_whitespace) && number.parse::<u32>().is_ok();
    is_place.then_some((place, text))
}

/// Returns the first line of a log that has content, which for testify is that of `Error:`.
fn headline(text: &str) -> &str {
    let of_testify = text.lines().find_map(|line| line.strip_prefix("Error:"));
    let of_testify = of_testify.filter(|_| text.contains("Error Trace:"));
    of_testify.or(text.lines().find(|line| !line.is_empty())).unwrap_or_default().trim()
}

fn append(text: &mut String, line: &str) {
    if text.len() < MAX_LOG_BYTES {
        text.push_str(&line[..line.floor_char_boundary(MAX_LOG_BYTES - text.len())]);
        text.push('\n');
    }
}

fn is_top_level(name: &str) -> bool {
    let is_identifier =
        name.chars().all(|character| character.is_alphanumeric() || character == '_');
    let rest = TEST_PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix));
    rest.is_some_and(|rest| !rest.starts_with(char::is_lowercase)) && is_identifier
}

fn top_level_of(name: &str) -> &str {
    name.split('/').next().unwrap_or(name)
}

fn is_within(subtest: &str, parent: &str) -> bool {
    subtest.strip_prefix(parent).is_some_and(|rest| rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the two outputs, and returns a line for each event.
    fn events(stdout: &str, stderr: &str) -> Vec<String> {
        let mut reader = VerboseReader::default();
        let mut events = Vec::new();
        for (stream, text) in [(Stream::Stdout, stdout), (Stream::Stderr, stderr)] {
            for line in text.lines() {
                reader.read_line(stream, line, &mut events);
            }
        }
        reader.finish(&Ending::Exited(2), &[], &mut events);

        let describe = |event| match event {
            TestEvent::Begin { test } => format!("begin {test}"),
            TestEvent::End { test } => format!("end {test}"),
            TestEvent::Passed { test } => format!("pass {test}"),
            TestEvent::Failed { test, message, place }
            | TestEvent::Crashed { test, message, place } => {
                let lines = Vec::from_iter(message.lines().take(2));
                format!("fail {test} {} {}", place.unwrap_or_default(), lines.join("; "))
            }
            other => format!("{other:?}"),
        };
        events.into_iter().map(describe).collect()
    }

    #[test]
    fn parallel_test_begins_again_only_after_its_pause() {
        const OUTPUT: &str = "=== RUN   TestA\n=== PAUSE TestA\n=== CONT  TestA\n=== CONT  TestA
=== RUN   TestNested\n--- FAIL: TestNested (0.00s)\nno newline--- PASS: TestA (0.00s)";
        let expected = ["begin TestA", "end TestA", "begin TestA", "end TestA", "pass TestA"];
        assert_eq!(events(OUTPUT, ""), expected);
    }

    #[test]
    fn failure_is_that_of_the_first_failed_subtest() {
        const OUTPUT: &str = "=== RUN   TestA\n=== RUN   TestA/x\n    a_test.go:5: got 1
=== RUN   TestA/y\n    a_test.go:6: got 2\n=== NAME  TestA\n    a_test.go:9: done
--- FAIL: TestA (0.00s)\n    --- FAIL: TestA/x (0.00s)\n    --- FAIL: TestA/y (0.00s)\nFAIL";
        assert_eq!(events(OUTPUT, "")[2..], ["fail TestA a_test.go:5 got 1; in TestA/x"]);
    }

    #[test]
    fn crash_belongs_to_the_test_in_its_stack() {
        const OUTPUT: &str = "=== RUN   TestA\n=== PAUSE TestA\n=== RUN   TestB\n=== PAUSE TestB
=== CONT  TestA\n=== CONT  TestB";
        const CRASH: &str = "panic: boom\n\ngoroutine 7 [running]:\nexample.com/a.TestB.func1()
\t/a/a_test.go:12 +0x1d\ncreated by example.com/a.TestB in goroutine 6\n\t/a/a_test.go:11 +0x2";
        let failure = "fail TestB a_test.go:12 panic: boom; example.com/a.TestB.func1()";
        assert_eq!(events(OUTPUT, CRASH)[6..], ["end TestA", failure]);
    }
}
