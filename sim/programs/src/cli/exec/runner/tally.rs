//! Whether a run has had any test, by the summaries in its output. Most runners exit with 0 if a filter matches nothing.

use console::strip_ansi_codes;

use super::kind::Runner;
use crate::supervision::Event;

/// The length of the start of a line that is read. A summary is shorter.
const MAX_LINE_BYTES: usize = 200;

pub(in crate::cli::exec) struct Tally {
    runner: Option<Runner>,
    /// The incomplete last lines of the two outputs.
    lines: [Vec<u8>; 2],
    /// The sum of all summaries, if there is one. A run may have several, from the packages of a workspace or from children.
    tests: Option<i64>,
}

impl Tally {
    pub(in crate::cli::exec) fn new(runner: Option<Runner>) -> Self {
        Self { runner, lines: Default::default(), tests: None }
    }

    pub(in crate::cli::exec) fn read(&mut self, event: &Event) {
        let Some(runner) = self.runner else { return };
        let (line, bytes) = match event {
            Event::Stdout(bytes) => (&mut self.lines[0], bytes),
            Event::Stderr(bytes) => (&mut self.lines[1], bytes),
            Event::Gap(_) | Event::Call(_) | Event::Core(_) => return,
        };

        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            line.extend(piece.iter().take(MAX_LINE_BYTES - line.len()));
            if !piece.ends_with(b"\n") {
                continue;
            }

            let text = String::from_utf8_lossy(line);
            if let Some(tests) = tests_in(runner, strip_ansi_codes(&text).trim()) {
                self.tests = Some(self.tests.unwrap_or(0).saturating_add(tests));
            }
            line.clear();
        }
    }

    /// Returns whether the output shows that no test has run. One of an unknown format does not.
    pub(in crate::cli::exec) fn is_empty(&self) -> bool {
        self.tests == Some(0)
    }
}

/// Returns what a line adds to the number of tests that have passed, if it is a summary.
fn tests_in(runner: Runner, line: &str) -> Option<i64> {
    let words: Vec<_> = line.split([' ', '=', ',', ';']).filter(|word| !word.is_empty()).collect();
    let number = |word: &str| word.parse::<u32>().ok().map(i64::from);

    match (runner, &words[..]) {
        (Runner::Cargo, ["test", "result:", _, passed, "passed", ..]) => number(passed),
        (Runner::Cargo, [_, "test" | "tests", _, "benchmark" | "benchmarks"]) => Some(0),

        // Go gives no number. Its warning cancels the `PASS` that follows.
        (Runner::Go, ["testing:", "warning:", "no", "tests", "to", "run"]) => Some(-1),
        // In an image `go test` itself runs, and may print only one line for each package.
        (Runner::Go, _) if line.starts_with("ok  \t") => {
            Some(i64::from(!line.ends_with("[no tests to run]")))
        }
        (Runner::Go, _) if line.ends_with("[no test files]") => Some(0),
        (Runner::Go, _) => line.ends_with("PASS").then_some(1),

        (Runner::Pytest, [first, ..]) if number(first).is_some() && words.contains(&"in") => {
            let has = |outcomes: &[&str]| words.iter().any(|word| outcomes.contains(word));
            if has(&["passed", "xfailed", "xpassed"]) {
                Some(1)
            } else {
                has(&["collected", "skipped"]).then_some(0)
            }
        }

        (Runner::Unittest, ["Ran", ran, "test" | "tests", "in", _]) => number(ran),

        // These are the summaries of Node's own runner and of TAP, of Mocha, and of Jest and Vitest.
        (Runner::Node, ["#" | "ℹ", "pass", passed] | [passed, "passing", _]) => number(passed),
        (Runner::Node, ["Tests:" | "Tests", ..]) if words.contains(&"passed") => Some(1),
        (Runner::Node, ["Tests:" | "Tests", _, "skipped", ..]) => Some(0),
        (Runner::Node, ["No", "tests", "found", ..] | ["No", "test", "files", "found", ..]) => {
            Some(0)
        }

        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_empty(runner: Runner, output: &str) -> bool {
        let mut tally = Tally::new(Some(runner));
        for piece in output.as_bytes().chunks(7) {
            tally.read(&Event::Stdout(piece.to_vec()));
        }
        tally.is_empty()
    }

    #[test]
    fn summary_without_tests_is_empty() {
        for (runner, output) in [
            (Runner::Cargo, "test result: \x1b[32mok\x1b[0m. 0 passed; 0 failed; 2 ignored\n"),
            (Runner::Cargo, "one: test\n\n1 test, 0 benchmarks\n"),
            (Runner::Go, "testing: warning: no tests to run\nPASS\n"),
            (Runner::Go, "ok  \tbank\t0.002s [no tests to run]\n"),
            (Runner::Go, "?   \tbank\t[no test files]\n"),
            (Runner::Pytest, "===== 2 skipped, 1 warning in 0.01s =====\n"),
            (Runner::Pytest, "3 tests collected in 0.01s\n"),
            (Runner::Unittest, "Ran 0 tests in 0.000s\n\nOK\n"),
            (Runner::Node, "ℹ tests 0\nℹ pass 0\n"),
            (Runner::Node, "  0 passing (1ms)\n"),
            (Runner::Node, "Tests:       2 skipped, 2 total\n"),
        ] {
            assert!(is_empty(runner, output), "{output}");
        }
    }

    #[test]
    fn any_test_or_unknown_output_is_not_empty() {
        for (runner, output) in [
            (Runner::Cargo, "a harness of its own\n"),
            (
                Runner::Cargo,
                "test result: ok. 0 passed; 0 failed\ntest result: ok. 1 passed; 0 failed\n",
            ),
            (Runner::Go, "testing: warning: no tests to run\nPASS\nPASS\n"),
            (Runner::Go, "?   \tbank/cmd\t[no test files]\nok  \tbank\t0.002s\n"),
            (Runner::Pytest, "1 passed, 2 skipped in 0.01s\n"),
            (Runner::Node, "# pass 0\n# pass 3\n"),
            (Runner::Node, "Tests:       1 skipped, 1 passed, 2 total\n"),
        ] {
            assert!(!is_empty(runner, output), "{output}");
        }
    }
}
