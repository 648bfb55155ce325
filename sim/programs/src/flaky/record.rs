//! The record of one run, and of each test in it.

use std::{ops::Range, time::Duration};

use super::report::Period;
use crate::{
    exec::{Ending, debugging::RecordedRun},
    supervision::stall::Stall,
    text::masked,
};

/// The name under which a run has the failures of its program that belong to no test. A program without single tests has only this.
pub(super) const WHOLE: &str = "(outside any test)";

#[derive(Clone, Debug)]
pub(super) struct Failure {
    /// The assertion or the crash, and then the details.
    pub(super) message: String,
    pub(super) place: Option<String>,
    /// Whether it has ended the run, as a crash or a hang does.
    pub(super) is_fatal: bool,
}

impl Failure {
    /// Returns the text that two runs with the same failure of one test share.
    pub(super) fn identity(&self) -> String {
        self.place.clone().unwrap_or_else(|| identity_of(&self.message))
    }
}

pub(super) fn identity_of(message: &str) -> String {
    masked(message.lines().next().unwrap_or_default())
}

#[derive(Clone, Debug)]
pub(super) enum Outcome {
    Passed,
    Skipped,
    Failed(Failure),
}

/// The use that a test has made of the machine, together with its runner and any test beside it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Activity {
    pub(super) threads: u64,
    pub(super) calls: u64,
    pub(super) waits: u64,
    pub(super) random_draws: u64,
    /// The time in which all threads have waited for a timer.
    pub(super) idle: Duration,
    /// Its work, in system calls.
    pub(super) cost: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct TestRun {
    pub(super) name: String,
    pub(super) outcome: Option<Outcome>,
    /// The uptimes at which it has begun and ended. Without the runner's report of its begin, both are those of its result.
    pub(super) uptimes: Range<Duration>,
    /// The wall clock at the first of those.
    pub(super) wall_start: Duration,
    pub(super) activity: Activity,
    /// The times since its begin at which it has read the wall clock.
    pub(super) wall_reads: Vec<Duration>,
    /// The calls that the simulator has refused meanwhile.
    pub(super) refused: Vec<String>,
}

impl TestRun {
    pub(super) fn failure(&self) -> Option<&Failure> {
        match &self.outcome {
            Some(Outcome::Failed(failure)) => Some(failure),
            _ => None,
        }
    }

    pub(super) fn has_passed(&self) -> bool {
        matches!(self.outcome, Some(Outcome::Passed))
    }
}

pub(super) struct Record {
    /// In the order of their first events. The first is [`WHOLE`].
    pub(super) tests: Vec<TestRun>,
    pub(super) listed: Vec<String>,
    pub(super) errors: Vec<String>,
    pub(super) ending: Ending,
    /// The end of its output.
    pub(super) output: String,
    pub(super) not_checked: Vec<String>,
    pub(super) stalls: Vec<Stall>,
    /// Its work in system calls.
    pub(super) cost: u64,
    /// The hash of its system calls and its output.
    pub(super) hash: u64,
    /// Whether it has gone on from the snapshot of another run.
    pub(super) is_branch: bool,
    /// In an explained run: the lines that describe its stalls and its threads, and the timeline of the explained test.
    pub(super) details: Vec<String>,
    pub(super) timeline: Vec<Period>,
    pub(super) recorded: Option<RecordedRun>,
}

impl Record {
    pub(super) fn test(&self, name: &str) -> Option<&TestRun> {
        self.tests.iter().find(|test| test.name == name)
    }

    /// Iterates over its single tests.
    pub(super) fn single_tests(&self) -> impl Iterator<Item = &TestRun> + Clone {
        self.tests.iter().skip(1)
    }

    /// Returns whether a test has ended the run before the others have had their turn.
    pub(super) fn is_cut_short(&self) -> bool {
        self.single_tests().filter_map(TestRun::failure).any(|failure| failure.is_fatal)
    }
}
