//! The record of one run, and of each test in it.

use std::{ops::Range, time::Duration};

use console::strip_ansi_codes;
use sim_image::text::masked;
use sim_linux::supervision::stall::Stall;

use super::{activity::Activity, set_up::SetUp};
use crate::{
    exec::{Ending, debugging::RecordedRun},
    report::Period,
};

/// The name under which a run has the failures of its program that belong to no test. A program without single tests has only this.
pub(crate) const WHOLE: &str = "(outside any test)";
/// The size of a message, and of the end of an output.
pub(crate) const MAX_MESSAGE_BYTES: usize = 4 << 10;

/// Returns the start of a text.
pub(crate) fn cut(text: &str, max_bytes: usize) -> String {
    text[..text.floor_char_boundary(max_bytes)].into()
}

#[derive(Clone, Debug)]
pub(crate) struct Failure {
    /// The assertion or the crash, and then the details.
    pub(crate) message: String,
    pub(crate) place: Option<String>,
    /// Whether it has ended the run, as a crash or a hang does.
    pub(crate) is_fatal: bool,
}

impl Failure {
    pub(crate) fn new(message: &str, place: Option<String>, is_fatal: bool) -> Self {
        Self { message: cut(&strip_ansi_codes(message.trim()), MAX_MESSAGE_BYTES), place, is_fatal }
    }

    /// Returns the text that two runs with the same failure of one test share.
    pub(crate) fn identity(&self) -> String {
        let first_line = self.message.lines().next().unwrap_or_default();
        self.place.clone().unwrap_or_else(|| masked(first_line))
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    Passed,
    Skipped,
    Failed(Failure),
    /// A limit of the simulation has ended it, or has made a call fail before its failure. That is no finding.
    Limited(Failure),
}

impl Outcome {
    /// Returns the failure or the limit, if it is one of those.
    pub(crate) fn problem(&self) -> Option<&Failure> {
        match self {
            Self::Failed(failure) | Self::Limited(failure) => Some(failure),
            Self::Passed | Self::Skipped => None,
        }
    }

    pub(crate) fn is_fatal(&self) -> bool {
        self.problem().is_some_and(|problem| problem.is_fatal)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct TestRun {
    pub(crate) name: String,
    pub(crate) outcome: Option<Outcome>,
    /// The uptimes at which it has begun and ended. Without the runner's report of its begin, both are those of its result.
    pub(crate) uptimes: Range<Duration>,
    /// The wall clock at the first of those.
    pub(crate) wall_start: Duration,
    pub(crate) activity: Activity,
    /// The time between its end and the next test, or the end of the run. For [`WHOLE`], that before the first test.
    pub(crate) set_up_after: SetUp,
    /// The times since its begin at which it has read the wall clock.
    pub(crate) wall_reads: Vec<Duration>,
    /// The calls that the simulator has refused meanwhile.
    pub(crate) refused: Vec<String>,
    /// The connections that have found no server meanwhile. [`WHOLE`] has those outside any test.
    pub(crate) missing_servers: Vec<String>,
}

impl TestRun {
    pub(crate) fn failure(&self) -> Option<&Failure> {
        match &self.outcome {
            Some(Outcome::Failed(failure)) => Some(failure),
            _ => None,
        }
    }

    pub(crate) fn has_problem(&self) -> bool {
        self.outcome.as_ref().and_then(Outcome::problem).is_some()
    }

    pub(crate) fn has_passed(&self) -> bool {
        matches!(self.outcome, Some(Outcome::Passed))
    }
}

pub(crate) struct Record {
    /// In the order of their first events. The first is [`WHOLE`].
    pub(crate) tests: Vec<TestRun>,
    pub(crate) listed: Vec<String>,
    /// Each test that the project declares to follow another, with that one.
    pub(crate) declared_order: Vec<(String, String)>,
    pub(crate) errors: Vec<String>,
    pub(crate) ending: Ending,
    /// The end of its output.
    pub(crate) output: String,
    pub(crate) not_checked: Vec<String>,
    pub(crate) stalls: Vec<Stall>,
    /// Its work in system calls.
    pub(crate) cost: u64,
    /// The hash of its system calls and its output.
    pub(crate) hash: u64,
    /// Whether it has gone on from the snapshot of another run.
    pub(crate) is_branch: bool,
    /// Whether a signal or the end of the time has stopped it. It has the results up to there.
    pub(crate) is_cancelled: bool,
    /// In an explained run: the lines that describe its stalls and its threads, and the timeline of the explained test.
    pub(crate) details: Vec<String>,
    pub(crate) timeline: Vec<Period>,
    pub(crate) recorded: Option<RecordedRun>,
}

impl Record {
    /// Returns that of a run that was cancelled before its start.
    pub(crate) fn cancelled() -> Self {
        Self {
            tests: vec![TestRun { name: WHOLE.into(), ..TestRun::default() }],
            listed: Vec::new(),
            declared_order: Vec::new(),
            errors: Vec::new(),
            ending: Ending::Exited(0),
            output: String::new(),
            not_checked: Vec::new(),
            stalls: Vec::new(),
            cost: 0,
            hash: 0,
            is_branch: false,
            is_cancelled: true,
            details: Vec::new(),
            timeline: Vec::new(),
            recorded: None,
        }
    }

    pub(crate) fn test(&self, name: &str) -> Option<&TestRun> {
        self.tests.iter().find(|test| test.name == name)
    }

    /// Returns the refusals that may explain the outcome of a test. One may skip itself for the lack of a server, but not of a call.
    pub(crate) fn refusals_of(&self, test: &TestRun) -> Vec<String> {
        let of_set_up = self.tests[0].missing_servers.iter();
        let of_set_up = of_set_up.filter(|server| !test.missing_servers.contains(server));
        let is_skipped = matches!(test.outcome, Some(Outcome::Skipped));
        let calls = test.refused.iter().filter(|_| !is_skipped);
        test.missing_servers.iter().chain(of_set_up).chain(calls).cloned().collect()
    }

    /// Iterates over the errors that its runner has reported.
    pub(crate) fn failures_outside_tests(&self) -> impl Iterator<Item = Failure> {
        self.errors.iter().map(|error| Failure::new(error, None, false))
    }

    /// Returns the failure of a test that has an identity, if it has had that. The whole program may have several.
    pub(crate) fn failure_of(&self, test: &str, identity: &str) -> Option<Failure> {
        let own = self.test(test)?.failure().cloned();
        let errors = self.failures_outside_tests().filter(|_| test == WHOLE);
        own.into_iter().chain(errors).find(|failure| failure.identity() == identity)
    }

    /// Iterates over its single tests.
    pub(crate) fn single_tests(&self) -> impl Iterator<Item = &TestRun> + Clone {
        self.tests.iter().skip(1)
    }

    /// Returns whether a test has ended the run before the others have had their turn.
    pub(crate) fn is_cut_short(&self) -> bool {
        self.single_tests().filter_map(|test| test.outcome.as_ref()).any(Outcome::is_fatal)
    }
}
