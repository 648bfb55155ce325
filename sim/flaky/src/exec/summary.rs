//! The facts that the ordinary output of a run shows: whether it has had any test, and the identity of its failure.

use std::{collections::BTreeSet, sync::Arc};

use console::strip_ansi_codes;
use sim_image::text::masked;
use sim_linux::supervision::Event;

use super::{outcome::Ending, runner::Runner};

/// The length of the start of a line that is read. A summary is shorter.
const MAX_LINE_BYTES: usize = 200;
/// The number of failed tests and assertions that identify a failure.
const MAX_FAILURES: usize = 1_000;
const MAX_REFUSALS: usize = 3;
/// A failed assertion of C ends its program with this, after its message.
const ABORT: Ending = Ending::Signaled(6);

pub(crate) struct Summary {
    runner: Option<Arc<dyn Runner>>,
    /// The incomplete last lines of the two outputs.
    lines: [Vec<u8>; 2],
    /// The sum of all summaries, if there is one. A run may have several, from the packages of a workspace or from children.
    tests: Option<i64>,
    failures: BTreeSet<String>,
    last_line: String,
    /// The first limit of ours that has made a call fail.
    limit: Option<String>,
    /// The first connections that have found no server.
    pub(crate) refusals: Vec<String>,
}

/// The traits of a failure that shrinking keeps. Without them, it could end at another failure with the same exit code.
#[derive(Clone)]
pub(crate) struct Identity {
    ending: Ending,
    /// The tests and the assertions that the runner has named.
    failures: BTreeSet<String>,
    /// For a command that is not a runner, the message with which it has ended, without its numbers.
    last_line: Option<String>,
    /// The limit of ours that has ended the run, or has made a call fail before its end. The run is then no finding.
    pub(crate) limit: Option<String>,
}

impl Identity {
    /// Returns whether the runner has named a failed test or assertion.
    pub(crate) fn names_failure(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Returns whether another run shows this failure, or a part of it, and nothing else.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        self.ending == other.ending
            && self.limit == other.limit
            && self.last_line == other.last_line
            && other.failures.is_subset(&self.failures)
            && other.failures.is_empty() == self.failures.is_empty()
    }
}

impl Summary {
    pub(crate) fn new(runner: Option<Arc<dyn Runner>>) -> Self {
        Self {
            runner,
            lines: Default::default(),
            tests: None,
            failures: BTreeSet::new(),
            last_line: String::new(),
            limit: None,
            refusals: Vec::new(),
        }
    }

    pub(crate) fn read(&mut self, event: &Event) {
        let (stream, bytes) = match event {
            Event::Stdout(bytes) => (0, bytes),
            Event::Stderr(bytes) => (1, bytes),
            Event::Limit(limit) => {
                self.limit.get_or_insert_with(|| limit.clone());
                return;
            }
            Event::Refusal(refusal) if self.refusals.len() < MAX_REFUSALS => {
                return self.refusals.push(refusal.clone());
            }
            Event::Retraction(text) => return self.refusals.retain(|refusal| refusal != text),
            _ => return,
        };

        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let line = &mut self.lines[stream];
            line.extend(piece.iter().take(MAX_LINE_BYTES - line.len()));
            if piece.ends_with(b"\n") {
                let line = std::mem::take(line);
                self.read_line(strip_ansi_codes(&String::from_utf8_lossy(&line)).trim());
            }
        }
    }

    fn read_line(&mut self, line: &str) {
        let Some(runner) = &self.runner else {
            if !line.is_empty() {
                line.clone_into(&mut self.last_line);
            }
            return;
        };

        if let Some(tests) = runner.tests_in(line) {
            self.tests = Some(self.tests.unwrap_or(0).saturating_add(tests));
        }
        if self.failures.len() < MAX_FAILURES {
            self.failures.extend(runner.failure_in(line));
        }
    }

    /// Returns whether the output shows that no test has run. One of an unknown format does not. Most runners exit with 0 if a
    /// filter matches nothing.
    pub(crate) fn is_empty(&self) -> bool {
        self.tests == Some(0)
    }

    pub(crate) fn identity(&self, ending: &Ending) -> Identity {
        // A program that crashes or hangs has not chosen its last line.
        let has_message = matches!(ending, Ending::Exited(_)) || *ending == ABORT;
        Identity {
            ending: ending.clone(),
            failures: self.failures.clone(),
            last_line: has_message.then(|| masked(&self.last_line)),
            limit: match ending {
                Ending::Exceeded(_) => Some(ending.to_string()),
                _ => self.limit.clone(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::runner::registry::runner_of;

    fn summary(command: &str, output: &str) -> Summary {
        let words: Vec<_> = command.split(' ').map(String::from).collect();
        let mut summary = Summary::new(runner_of(&words));
        for piece in output.as_bytes().chunks(7) {
            summary.read(&Event::Stdout(piece.to_vec()));
        }
        summary
    }

    fn is_empty(command: &str, output: &str) -> bool {
        summary(command, output).is_empty()
    }

    #[test]
    fn identity_of_a_plain_command_is_its_last_line_without_numbers() {
        let identity = |output| summary("./check", output).identity(&Ending::Exited(1));
        let original = identity("start\nlost 3 of 10 at 0x7f3a\n\n");

        assert!(original.covers(&identity("lost 12 of 10 at 0x5b\n")));
        assert!(!original.covers(&identity("start\ntimed out\n")));
    }

    #[test]
    fn summary_without_tests_is_empty() {
        for (runner, output) in [
            ("cargo test", "test result: \x1b[32mok\x1b[0m. 0 passed; 0 failed; 2 ignored\n"),
            ("cargo test", "one: test\n\n1 test, 0 benchmarks\n"),
            ("go test", "testing: warning: no tests to run\nPASS\n"),
            ("go test", "ok  \tbank\t0.002s [no tests to run]\n"),
            ("go test", "?   \tbank\t[no test files]\n"),
            ("pytest", "===== 2 skipped, 1 warning in 0.01s =====\n"),
            ("pytest", "3 tests collected in 0.01s\n"),
            ("python -m unittest", "Ran 0 tests in 0.000s\n\nOK\n"),
            ("node --test", "ℹ tests 0\nℹ pass 0\n"),
            ("node --test", "  0 passing (1ms)\n"),
            ("node --test", "Tests:       2 skipped, 2 total\n"),
        ] {
            assert!(is_empty(runner, output), "{output}");
        }
    }

    #[test]
    fn any_test_or_unknown_output_is_not_empty() {
        for (runner, output) in [
            ("cargo test", "a harness of its own\n"),
            (
                "cargo test",
                "test result: ok. 0 passed; 0 failed\ntest result: ok. 1 passed; 0 failed\n",
            ),
            ("go test", "testing: warning: no tests to run\nPASS\nPASS\n"),
            ("go test", "?   \tbank/cmd\t[no test files]\nok  \tbank\t0.002s\n"),
            ("pytest", "1 passed, 2 skipped in 0.01s\n"),
            ("node --test", "# pass 0\n# pass 3\n"),
            ("node --test", "Tests:       1 skipped, 1 passed, 2 total\n"),
        ] {
            assert!(!is_empty(runner, output), "{output}");
        }
    }
}
