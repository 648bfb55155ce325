//! `cargo test` in an image, where cargo itself runs in each run.
//!
//! Its flags for a test program would reach every harness, so the results come from the ordinary output. That shows no begin of a
//! test, and no test can be selected.

use std::collections::BTreeMap;

use console::strip_ansi_codes;

use super::{
    interface::{Instrumentation, Invocation, Variable},
    report::{Reader, Stream, TestEvent},
    rust_panic::failure_of,
    tool::MAX_MESSAGE_BYTES,
};
use crate::exec::outcome::Ending;

/// The flags that would hide the names of the tests, or that cargo rejects a second time.
const REPLACED_FLAGS: [&str; 5] =
    ["--no-capture", "--no-fail-fast", "--nocapture", "--quiet", "-q"];
/// The number of the failed tests of one program that wait for their output.
const MAX_PENDING_FAILURES: usize = 1_000;

/// `subcommand` is the position of `test` among the arguments.
pub(super) fn instrument(invocation: &Invocation, subcommand: usize) -> Instrumentation {
    let (head, rest) = invocation.arguments.split_at(subcommand + 1);
    let kept = |words: &[String]| {
        Vec::from_iter(
            words.iter().filter(|word| !REPLACED_FLAGS.contains(&word.as_str())).cloned(),
        )
    };

    Instrumentation {
        arguments: [kept(head), vec!["--no-fail-fast".into()], kept(rest)].concat(),
        variables: vec![Variable { name: "RUST_TEST_THREADS", value: "1".into(), separator: None }],
        files: Vec::new(),
        report_path: None,
        reader: Box::new(OutputReader::default()),
    }
}

#[derive(Default)]
struct OutputReader {
    /// The text before the names of the present program's tests.
    prefix: String,
    /// The test whose name has been printed last.
    running: Option<String>,
    /// The latest word of a result since then. The test's own output precedes libtest's, and may end like it.
    verdict: Option<&'static str>,
    /// Whether the tests of the program have ended, and the outputs of the failed ones follow.
    is_reporting: bool,
    /// The end of the output of each failed test, which follows the last test of their program.
    failures: BTreeMap<String, String>,
    /// The test whose output this is.
    section: Option<String>,
}

impl Reader for OutputReader {
    fn read_line(&mut self, stream: Stream, line: &str, events: &mut Vec<TestEvent>) {
        let line = &*strip_ansi_codes(line);
        if stream == Stream::Stderr {
            if let Some(program) = program_in(line) {
                self.end_program(events);
                self.prefix = format!("{program}::");
            }
        } else if let Some(test) = self.heading_in(line) {
            self.end_test(events);
            self.section = Some(test.into());
            self.is_reporting = true;
        } else if line == "failures:" {
            self.section = None;
        } else if let Some(test) = &self.section {
            if let Some(output) = self.failures.get_mut(test) {
                output.push_str(line);
                output.push('\n');
                output.drain(
                    ..output.floor_char_boundary(output.len().saturating_sub(MAX_MESSAGE_BYTES)),
                );
            }
        } else if self.is_reporting {
            self.is_reporting = !line.starts_with("test result: ");
        } else if line.is_empty() && self.verdict.is_some() {
            // libtest ends its results so. A later line, such as the name of a failed test, may end like one.
            self.end_test(events);
        } else {
            self.read_result(line, events);
        }
    }

    fn finish(&mut self, _: &Ending, _: &[Vec<u8>], events: &mut Vec<TestEvent>) {
        self.end_program(events);
    }
}

impl OutputReader {
    /// Returns the failed test whose output follows a line.
    fn heading_in<'a>(&self, line: &'a str) -> Option<&'a str> {
        let test = line.strip_prefix("---- ")?.strip_suffix(" stdout ----")?;
        let is_latest = self.running.as_deref() == Some(test) && self.verdict == Some("FAILED");
        let has_ended = self.running.is_none() || self.verdict.is_some();
        (is_latest || has_ended && self.failures.contains_key(test)).then_some(test)
    }

    /// Reads a line such as `test a ... ok`, or a part of one.
    fn read_result(&mut self, line: &str, events: &mut Vec<TestEvent>) {
        let mut rest = line;
        if let Some((test, result)) =
            line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... "))
            && (self.running.is_none() || self.verdict.is_some())
        {
            self.end_test(events);
            self.running = Some(test.trim_end_matches(" - should panic").into());

            // The reason for which a test is ignored may end in any way.
            rest = if result.starts_with("ignored, ") { "ignored" } else { result };
        }

        let verdict = ["ok", "ignored", "FAILED"].into_iter().find(|word| rest.ends_with(word));
        self.verdict = verdict.or(self.verdict).filter(|_| self.running.is_some());
    }

    fn end_test(&mut self, events: &mut Vec<TestEvent>) {
        let Some((verdict, name)) =
            self.verdict.take().and_then(|word| Some((word, self.running.take()?)))
        else {
            return;
        };
        let test = format!("{}{name}", self.prefix);
        match verdict {
            "ok" => events.push(TestEvent::Passed { test }),
            "ignored" => events.push(TestEvent::Skipped { test }),
            _ if self.failures.len() < MAX_PENDING_FAILURES => {
                self.failures.insert(name, String::new());
            }
            _ => events.push(failure_of(test, "", None)),
        }
    }

    fn end_program(&mut self, events: &mut Vec<TestEvent>) {
        self.end_test(events);
        let failures = std::mem::take(&mut self.failures).into_iter();
        let failures = failures.map(|(test, output)| failure_of(test, &output, None));
        let unfinished = self.running.take().map(|test| {
            failure_of(test, "", Some("its program has not reported the result of this test"))
        });

        events.extend(failures.chain(unfinished).map(|event| event.with_prefix(&self.prefix)));
        self.section = None;
        self.is_reporting = false;
    }
}

/// Returns the label of a program in a line such as `Running unittests src/lib.rs (target/debug/deps/pool-1a52)`.
fn program_in(line: &str) -> Option<String> {
    let line = line.trim_start();
    if let Some(name) = line.strip_prefix("Doc-tests ") {
        return Some(format!("doc tests of {name}"));
    }

    let (source, path) = line.strip_prefix("Running ")?.strip_suffix(')')?.rsplit_once(" (")?;
    let (name, _hash) = path.rsplit('/').next()?.rsplit_once('-')?;

    // Each package of a workspace has its unit tests in the same file.
    Some(source.strip_prefix("unittests ").map_or(source.into(), |file| format!("{name}/{file}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_have_the_names_of_their_programs() {
        const OUTPUT: &str = "     Running unittests src/lib.rs (target/debug/deps/pool-1a52)
test a ... test ghost ... FAILED\nno newlineok\ntest b - should panic ... ignored, slow\ntest c ... FAILED
\nfailures:\n\n---- c stdout ----\ntest z ... ok\nthread 'c' panicked at src/lib.rs:6:37:\nlost
\nfailures:\n    c\n     Running tests/it.rs (target/debug/deps/it-2b94)\ntest a ... ";

        let mut reader = OutputReader::default();
        let mut events = Vec::new();
        for line in OUTPUT.lines() {
            let stream = if line.contains("Running") { Stream::Stderr } else { Stream::Stdout };
            reader.read_line(stream, line, &mut events);
        }
        reader.finish(&Ending::Exited(101), &[], &mut events);

        let failed = |test: &str, message: &str, place: Option<&str>| TestEvent::Failed {
            test: test.into(),
            message: message.into(),
            place: place.map(String::from),
        };
        let expected = [
            TestEvent::Passed { test: "pool/src/lib.rs::a".into() },
            TestEvent::Skipped { test: "pool/src/lib.rs::b".into() },
            failed("pool/src/lib.rs::c", "lost", Some("src/lib.rs:6")),
            failed("tests/it.rs::a", "its program has not reported the result of this test", None),
        ];
        assert_eq!(events, expected);
    }
}
