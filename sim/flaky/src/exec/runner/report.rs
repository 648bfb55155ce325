//! The results of single tests, as a runner reports them.

use serde::Deserialize;

use crate::exec::outcome::Ending;

/// One fact about a test. A plug-in writes each as a line of JSON to [`EVENTS_FILE`](sim_linux::supervision::watch::EVENTS_FILE), such
/// as `{"event": "begin", "test": "test_a.py::test_b"}`, and a [`Reader`] derives them from a runner's output.
///
/// A test's name must be the same in every run, and unique in its program.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum TestEvent {
    /// The program has this test. It lists all its tests, in their given order, whichever are selected.
    Listed {
        test: String,
    },
    /// The project declares that the test runs after another. The runner keeps that order in a shuffle, and the search adds the
    /// predecessor to each selection that has the test.
    Follows {
        test: String,
        predecessor: String,
    },
    /// The test is about to run, with its fixtures. Disturbances start here, so the write must precede the test's first statement.
    Begin {
        test: String,
    },
    /// The test has run, and its result comes later. A runner that has the result at once needs no such event.
    End {
        test: String,
    },
    Passed {
        test: String,
    },
    Skipped {
        test: String,
    },
    Failed {
        test: String,
        /// The assertion or the crash in its first line, and then any details.
        message: String,
        /// The file and the line of that, such as `tests/test_a.py:12`, in the project's own code if possible.
        #[serde(default)]
        place: Option<String>,
    },
    /// Like `Failed`, for a test that has ended its program. The tests after it have not had their turn.
    Crashed {
        test: String,
        message: String,
        #[serde(default)]
        place: Option<String>,
    },
    /// Something other than a test has failed, such as the import of a file of tests.
    Error {
        message: String,
    },
}

impl TestEvent {
    /// Puts a text before the name of its test.
    pub(crate) fn with_prefix(mut self, prefix: &str) -> Self {
        match &mut self {
            Self::Listed { test }
            | Self::Begin { test }
            | Self::End { test }
            | Self::Passed { test }
            | Self::Skipped { test }
            | Self::Failed { test, .. }
            | Self::Crashed { test, .. } => test.insert_str(0, prefix),
            Self::Follows { test, predecessor } => {
                test.insert_str(0, prefix);
                predecessor.insert_str(0, prefix);
            }
            Self::Error { .. } => {}
        }
        self
    }
}

/// What a line of a runner's ordinary output shows. `exec` leaves that output as it is, and so has no events.
#[derive(Debug, PartialEq)]
pub(crate) enum Mention {
    /// A summary, which adds this to the number of passed tests.
    Passes(i64),
    FailedTest(String),
    /// The place of a failed assertion.
    Assertion(String),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Stream {
    Stdout,
    Stderr,
}

/// Derives the events of one run from the runner's own report. Its memory must be bounded, whatever the tests print.
pub(crate) trait Reader {
    /// Reads a line as soon as it is complete. It has no line ending, and a long one lacks its middle.
    fn read_line(&mut self, _stream: Stream, _line: &str, _events: &mut Vec<TestEvent>) {}

    /// Reads the files of the report, once the run has ended. The search blames a crash or a hang on a test that has begun and
    /// has no result, so a reader need not.
    fn finish(&mut self, _ending: &Ending, _files: &[Vec<u8>], _events: &mut Vec<TestEvent>) {}
}

/// The reader of a runner whose plug-in writes the events itself.
pub(crate) struct PlugInReader;

impl Reader for PlugInReader {}
