//! One run of a seed, as `exec` makes it.
//!
//! The command runs as the user has typed it, and its outputs are the user's. So its runner gets no plug-in and no flag, and only the
//! [mentions](Mention) in its ordinary output show its tests. All else is recorded as in [the run of a plan](super::of_plan).

use console::strip_ansi_codes;
use sim_linux::supervision::{Event, Input};

use super::{
    lines::OutputStreams,
    record::{Failure, Record, TestRun, cut},
    recorder::Recorder,
};
use crate::exec::{
    job::{Facts, Observation, Sink},
    program::Program,
    runner::{
        Runner,
        report::{Mention, Stream},
    },
    schedule::Schedule,
};

/// The length of the start of a line that is read. A summary is shorter.
const MAX_LINE_BYTES: usize = 200;

/// Runs a program on a new machine. The sink gets its events as they occur.
pub(crate) fn run(
    program: &Program,
    schedule: &Schedule,
    observation: &Observation,
    input: Input,
    sink: Sink<'_>,
) -> Result<Record, String> {
    let mut listener = Listener::new(program.runner.as_deref());
    let facts = program.job.run(schedule, observation, input, &mut |event| {
        listener.read(&event);
        sink(event)
    })?;
    Ok(listener.finish(facts))
}

struct Listener<'a> {
    runner: Option<&'a dyn Runner>,
    outputs: OutputStreams,
    recorder: Recorder,
}

impl<'a> Listener<'a> {
    fn new(runner: Option<&'a dyn Runner>) -> Self {
        Self { runner, outputs: OutputStreams::default(), recorder: Recorder::new() }
    }

    fn read(&mut self, event: &Event) {
        let lines = match event {
            Event::Stdout(bytes) => self.outputs.read(Stream::Stdout, bytes),
            Event::Stderr(bytes) => self.outputs.read(Stream::Stderr, bytes),
            _ => return self.recorder.note_event(event, &[]),
        };
        for line in lines {
            self.read_line(&line);
        }
    }

    fn read_line(&mut self, line: &str) {
        let Some(runner) = self.runner else { return };
        let recorder = &mut self.recorder;
        match runner.mention_in(strip_ansi_codes(&cut(line, MAX_LINE_BYTES)).trim()) {
            Some(Mention::Passes(count)) => {
                let passes = recorder.record.summed_passes.get_or_insert(0);
                *passes = passes.saturating_add(count);
            }
            Some(Mention::FailedTest(name)) => {
                if let Some(test) = recorder.add_test(&name, TestRun::default()) {
                    let outcome = recorder.failed("", None, false);
                    recorder.note_outcome(&test, outcome);
                }
            }
            Some(Mention::Assertion(place)) => {
                recorder.note_error(Failure::new("", Some(place), false));
            }
            None => {}
        }
    }

    fn finish(mut self, facts: Facts) -> Record {
        let output = self.outputs.end();
        self.recorder.note_ending(&facts.ending, &output, &[], self.runner.is_some());
        Record { facts, output, ..self.recorder.record }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::{Ending, runner::registry::runner_of};

    fn record(command: &str, output: &str, ending: Ending) -> Record {
        let words: Vec<_> = command.split(' ').map(String::from).collect();
        let runner = runner_of(&words);
        let mut listener = Listener::new(runner.as_deref());
        for piece in output.as_bytes().chunks(7) {
            listener.read(&Event::Stdout(piece.to_vec()));
        }
        listener.finish(Facts::of_ending(ending))
    }

    fn is_empty(command: &str, output: &str) -> bool {
        record(command, output, Ending::Exited(0)).lacks_tests()
    }

    #[test]
    fn identity_of_a_plain_command_is_its_last_line_without_numbers() {
        for ending in [Ending::Exited(1), Ending::Signaled(6)] {
            let record = |output| record("./check", output, ending.clone());
            let original = record("start\nlost 3 of 10 at 0x7f3a\n\n");

            assert!(record("lost 12 of 10 at 0x5b\n").repeats(&original));
            assert!(!record("start\ntimed out\n").repeats(&original));
        }
    }

    #[test]
    fn repetition_has_a_part_of_the_failures_and_no_other() {
        let record = |output, code| record("pytest", output, Ending::Exited(code));
        let original = record("a.py:3: AssertionError\nFAILED a.py::a\nFAILED a.py::b\n", 1);

        assert!(record("a.py:3: AssertionError\nFAILED a.py::a\n", 1).repeats(&original));
        assert!(!record("a.py:3: AssertionError\nFAILED a.py::a\n", 2).repeats(&original));
        assert!(!record("a.py:4: AssertionError\nFAILED a.py::a\n", 1).repeats(&original));
        assert!(!record("FAILED a.py::a\nFAILED a.py::c\n", 1).repeats(&original));
        assert!(!record("1 error in 0.1s\n", 1).repeats(&original));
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
