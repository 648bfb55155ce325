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

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{
    go_crash::Crash,
    report::{Reader, Stream, TestEvent},
    tool::bounded_message,
};
use crate::exec::outcome::Ending;

/// The starts of the names of the functions that `-test.run` selects.
const TEST_PREFIXES: [&str; 3] = ["Example", "Fuzz", "Test"];
/// The number of the latest logs that a test keeps, with its subtests, and the size of each.
const MAX_LOGS: usize = 256;
const MAX_LOG_BYTES: usize = 2 << 10;
/// The number of tests that may have begun and not ended.
const MAX_OPEN_TESTS: usize = 100_000;

#[derive(Default)]
pub(super) struct ListReader {
    /// A package and its external tests may both have a name.
    names: BTreeSet<String>,
}

impl Reader for ListReader {
    fn read_line(&mut self, stream: Stream, line: &str, events: &mut Vec<TestEvent>) {
        let is_new = self.names.len() < MAX_OPEN_TESTS && !self.names.contains(line);
        if stream == Stream::Stdout && is_top_level(line) && is_new {
            self.names.insert(line.into());
            events.push(TestEvent::Listed { test: line.into() });
        }
    }
}

#[derive(Default)]
pub(super) struct VerboseReader {
    running: BTreeMap<String, VecDeque<Log>>,
    paused: BTreeSet<String>,
    /// The test or the subtest that owns the next log.
    current: String,
    /// The latest failure, whose subtests and panic are still to come.
    failure: Option<Failure>,
    crash: Crash,
}

struct Log {
    /// The test or the subtest.
    owner: String,
    place: String,
    text: String,
}

struct Failure {
    test: String,
    logs: VecDeque<Log>,
    /// The first failed subtest that has no failed subtest of its own, or else the test.
    culprit: String,
    /// The output of an example, and the expected one.
    details: String,
}

impl Reader for VerboseReader {
    fn read_line(&mut self, stream: Stream, line: &str, events: &mut Vec<TestEvent>) {
        if stream == Stream::Stderr {
            self.crash.read_line(line);
        } else if line.starts_with("    ") {
            self.read_indented(line);
        } else if let Some((verb, name)) = progress_in(line) {
            self.report_failure(events);
            self.read_progress(verb, name, events);
        } else if let Some((verdict, name)) = result_in(line) {
            self.report_failure(events);
            self.read_result(verdict, name, events);
        } else if matches!(line, "PASS" | "FAIL") {
            self.report_failure(events);
        } else if let Some(failure) = &mut self.failure {
            append(&mut failure.details, line);
        }
    }

    fn finish(&mut self, ending: &Ending, _: &[Vec<u8>], events: &mut Vec<TestEvent>) {
        // The panic of a test's own goroutine follows its result. Any other ends the program at once.
        let failed = self.failure.as_ref().map(|failure| &failure.test);
        let suspects = Vec::from_iter(failed.into_iter().chain(self.running.keys()));
        let crash = self.crash.failure_among(&suspects).filter(|_| !ending.is_success());

        if let Some(TestEvent::Crashed { test, .. }) = &crash {
            self.failure.take_if(|failure| failure.test == *test);

            // The search would blame the tests beside it.
            let others = self.running.keys().filter(|other| *other != test);
            events.extend(others.map(|other| TestEvent::End { test: other.clone() }));
        }
        self.report_failure(events);
        events.extend(crash);
    }
}

impl VerboseReader {
    fn read_progress(&mut self, verb: &str, name: &str, events: &mut Vec<TestEvent>) {
        name.clone_into(&mut self.current);
        let test = name.to_owned();

        let begins = match verb {
            // Go begins a test only while no other runs, so this would be the output of a nested `go test`.
            "RUN" => {
                is_top_level(name) && self.running.is_empty() && self.paused.len() < MAX_OPEN_TESTS
            }
            "CONT" => self.paused.remove(name),
            _ => false,
        };
        if begins {
            self.running.insert(test.clone(), VecDeque::new());
            events.push(TestEvent::Begin { test });
        } else if verb == "PAUSE" && self.running.remove(name).is_some() {
            self.paused.insert(test.clone());
            events.push(TestEvent::End { test });
        }
    }

    fn read_result(&mut self, verdict: &str, name: &str, events: &mut Vec<TestEvent>) {
        let Some((test, logs)) = self.running.remove_entry(name) else { return };

        // Any crash that the test has printed was that of another process.
        self.crash = Crash::default();
        match verdict {
            "PASS" => events.push(TestEvent::Passed { test }),
            "SKIP" => events.push(TestEvent::Skipped { test }),
            _ => {
                events.push(TestEvent::End { test: test.clone() });
                let culprit = test.clone();
                self.failure = Some(Failure { test, logs, culprit, details: String::new() });
            }
        }
    }

    fn read_indented(&mut self, line: &str) {
        if let Some(failure) = &mut self.failure
            && let Some((verdict, name)) = result_in(line.trim_start())
        {
            if verdict == "FAIL" && is_within(name, &failure.culprit) {
                name.clone_into(&mut failure.culprit);
            }
            return;
        }

        let test = self.current.split('/').next().unwrap_or_default();
        let Some(logs) = self.running.get_mut(test) else { return };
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

    fn report_failure(&mut self, events: &mut Vec<TestEvent>) {
        events.extend(self.failure.take().map(Failure::into_event));
    }
}

impl Failure {
    fn into_event(self) -> TestEvent {
        // Go prints an error like any other log. That of `Fatal` is the last, and testify marks its own.
        let own = || self.logs.iter().filter(|log| log.owner == self.culprit);
        let cause = own().find(|log| log.text.contains("Error Trace:")).or(own().next_back());

        let mut lines = vec![match cause {
            Some(log) => headline(&log.text),
            None => "the test has failed without a message",
        }];
        let subtest = format!("in {}", self.culprit);
        if self.culprit != self.test {
            lines.push(&subtest);
        }

        let logs = Vec::from_iter(own().map(|log| format!("{}: {}", log.place, log.text.trim())));
        if logs.len() > 1 || cause.is_some_and(|log| log.text.trim().contains('\n')) {
            lines.extend(logs.iter().map(String::as_str));
        }
        lines.push(&self.details);

        let message = bounded_message(&lines.join("\n"));
        let place = cause.map(|log| log.place.clone());
        TestEvent::Failed { test: self.test, message, place }
    }
}

/// Returns the failed test in a line of the ordinary output without its indentation.
pub(super) fn failure_in(line: &str) -> Option<String> {
    result_in(line).filter(|(verdict, _)| *verdict == "FAIL").map(|(_, name)| name.into())
}

/// Returns the verb and the name in a line such as `=== RUN   TestA`. Output that lacks a newline may precede them.
fn progress_in(line: &str) -> Option<(&str, &str)> {
    let (verb, name) = line.rsplit_once("=== ")?.1.split_once(' ')?;
    matches!(verb, "RUN" | "PAUSE" | "CONT" | "NAME").then_some((verb, name.trim_start()))
}

fn result_in(line: &str) -> Option<(&str, &str)> {
    let (verdict, rest) = line.rsplit_once("--- ")?.1.split_once(": ")?;
    let (name, _seconds) = rest.strip_suffix("s)")?.rsplit_once(" (")?;
    matches!(verdict, "PASS" | "SKIP" | "FAIL").then_some((verdict, name))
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
    is_identifier && TEST_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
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
        assert_eq!(events(OUTPUT, ""), ["begin TestA", "end TestA", "begin TestA", "pass TestA"]);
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
