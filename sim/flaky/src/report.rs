//! The result of a search for flaky tests. Its JSON has the same fields.

use std::{fmt, path::PathBuf};

use harness::Date;
use serde::{Deserialize, Serialize};

/// The verdict on every test of a suite.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The name of the test runner, such as `pytest`.
    pub runner: String,
    /// The command that runs the tests.
    pub command: Vec<String>,
    /// The day on which most runs have started.
    pub date: Date,
    /// The number of runs, each of some or all tests, without the experiments that have named the causes.
    pub runs: u64,
    /// The number of those runs that have started their runner. The others have branched from a snapshot.
    #[serde(default)]
    pub starts: u64,
    /// A hash of all that the programs have done in those runs. Two searches with the same runs have the same one.
    #[serde(default)]
    pub hash: u32,
    /// The real time of the runs.
    pub seconds: f64,
    /// Whether a signal has ended the search early.
    pub is_interrupted: bool,
    /// The tests, in their given order.
    pub tests: Vec<TestReport>,
    /// The failures that belong to no test and occur in every run, such as a file of tests that cannot be imported.
    pub errors: Vec<String>,
    /// The reasons, beside those of single tests, for which the search cannot give a pass, such as a run without a result.
    #[serde(default)]
    pub obstacles: Vec<String>,
    /// The calls that the simulator has refused, and other remarks that leave the verdict as it is.
    pub not_checked: Vec<String>,
}

impl Report {
    /// Returns whether some test has passed, all others are skipped, and nothing has failed or is missing. `orrery-sim flaky` then
    /// exits with 0.
    pub fn has_passed(&self) -> bool {
        let mut verdicts = self.tests.iter().map(|test| test.verdict);
        self.is_complete()
            && self.errors.is_empty()
            && verdicts.clone().any(|verdict| verdict == Verdict::Passed)
            && verdicts.all(|verdict| matches!(verdict, Verdict::Passed | Verdict::Skipped))
    }

    /// Returns whether the search as a whole has done its work. Each test has a verdict of its own.
    pub(crate) fn is_complete(&self) -> bool {
        !self.is_interrupted && self.obstacles.is_empty()
    }
}

/// The verdict on one test.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TestReport {
    /// Its name, which is unique in the report. That of its program precedes it, if there are several.
    pub name: String,
    /// The verdict.
    pub verdict: Verdict,
    /// How often it has failed under the search's disturbances. That is no forecast for CI.
    pub rate: Rate,
    /// The rate that was saved with a failure of an earlier search.
    pub saved_rate: Option<Rate>,
    /// Whether it uses threads, processes, timers or randomness, and so has had more runs.
    pub is_focused: bool,
    /// The distinct causes of a flaky test, the failure of a broken one, or the limit that one has met.
    pub findings: Vec<Finding>,
    /// The calls and the connections that the simulator has refused in a run that it has not passed.
    pub refused: Vec<String>,
}

/// The conclusion from all runs of a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Verdict {
    /// It has passed every run, some of which had a disturbance.
    Passed,
    /// It has passed some runs, and failed others.
    Flaky,
    /// It has failed every run.
    Broken,
    /// The runner has skipped it.
    Skipped,
    /// It has had no run with a disturbance.
    NotRun,
    /// A limit of the simulation has ended one of its runs or has kept some from it, or it has skipped itself after a refused
    /// connection.
    Limited,
}

/// The share of a test's runs that have failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Rate {
    /// The number of runs in which it has failed.
    pub failures: u64,
    /// The number of runs in which it has passed or failed.
    pub runs: u64,
}

impl Rate {
    /// With this many expected failures, a test that is still flaky passes every run in one search of 20.
    const MIN_EXPECTED_FAILURES: u64 = 3;
    /// With this many, it does so once in 3,000 searches.
    const EXPECTED_FAILURES: u64 = 8;

    /// Returns the number of runs in which a test with this rate is all but sure to fail.
    pub(super) fn runs_to_repeat(self) -> u64 {
        self.runs.saturating_mul(Self::EXPECTED_FAILURES) / self.failures.max(1)
    }

    /// Returns the number of runs that a test with this rate would hardly pass.
    pub(super) fn passes_to_refute(self) -> u64 {
        self.runs.saturating_mul(Self::MIN_EXPECTED_FAILURES).div_ceil(self.failures.max(1))
    }

    pub(crate) fn is_refuted_by(self, passes: u64) -> bool {
        passes >= self.passes_to_refute()
    }
}

/// The part of a run's plan that a failure needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Cause {
    /// An order of threads or processes.
    Race,
    /// A thread or a process that is late for a timer.
    Wait,
    /// Another test before it or beside it, or the lack of one.
    Order,
    /// The time on the wall clock.
    Clock,
    /// Random numbers, such as the seed of a hash table.
    Random,
    /// No experiment has shown the cause.
    Unknown,
}

/// One way in which a test fails.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Finding {
    /// Its cause.
    pub cause: Cause,
    /// The condition of the failure in a few words, such as `fails across midnight`.
    pub summary: String,
    /// For a wait, the least delay that makes it fail, in microseconds.
    pub margin_us: Option<u64>,
    /// For an order, the tests that the summary refers to.
    pub other_tests: Vec<String>,
    /// The lines that describe its stalls, and the threads of a hang.
    pub details: Vec<String>,
    /// The assertion or the crash in its first line, and then the runner's details: at most 4 KiB.
    pub message: String,
    /// The file and the line of the assertion, if the runner has reported them.
    pub place: Option<String>,
    /// Whether the experiments have ended before their time.
    pub is_done: bool,
    /// The file of the plan that repeats it, if one was saved.
    pub file: Option<PathBuf>,
    /// The periods in which threads have run or stalled during the failing test: the last 4,000 at most.
    pub timeline: Vec<Period>,
}

/// A period in which one thread has run or stalled. Between its periods a thread waits.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Period {
    /// The thread, such as `thread 1002 (worker)`.
    pub thread: String,
    /// Its start, in nanoseconds since the test has begun.
    pub start_ns: u64,
    /// Its end.
    pub end_ns: u64,
    /// Whether the thread has stalled, and not run.
    pub is_stall: bool,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Race => "race",
            Self::Wait => "wait",
            Self::Order => "order",
            Self::Clock => "clock",
            Self::Random => "random",
            Self::Unknown => "unknown",
        })
    }
}
