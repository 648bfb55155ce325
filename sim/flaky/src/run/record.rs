//! The record of one run, and of each test in it.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use console::strip_ansi_codes;
use sim_image::text::masked;

use super::{activity::Activity, set_up::SetUp};
use crate::{
    exec::{Ending, job::Facts},
    report::Period,
    test_id::TestId,
};

/// The size of a message, and of the end of an output.
pub(crate) const MAX_MESSAGE_BYTES: usize = 4 << 10;

/// Returns the start of a text.
pub(crate) fn cut(text: &str, max_bytes: usize) -> String {
    text[..text.floor_char_boundary(max_bytes)].into()
}

#[derive(Clone, Debug, PartialEq)]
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
    pub(crate) outcome: Option<Outcome>,
    /// The uptimes at which it has begun and ended. Without the runner's report of its begin, both are those of its result.
    pub(crate) uptimes: Range<Duration>,
    /// The wall clock at the first of those.
    pub(crate) wall_start: Duration,
    pub(crate) activity: Activity,
    /// The time between its end and the next test, or the end of the run. For the whole program, that before the first test.
    pub(crate) set_up_after: SetUp,
    /// The times since its begin at which it has read the wall clock.
    pub(crate) wall_reads: Vec<Duration>,
    /// The calls that the simulator has refused meanwhile.
    pub(crate) refused: Vec<String>,
    /// The connections that have found no server meanwhile. The whole program has those outside any test.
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
    pub(crate) whole: TestRun,
    /// The single tests with their names, in the order of their first events.
    pub(crate) tests: Vec<(String, TestRun)>,
    pub(crate) listed: Vec<String>,
    /// Each test that the project declares to follow another, with that one.
    pub(crate) declared_order: Vec<(String, String)>,
    /// The failures that its runner gives to no test.
    pub(crate) errors: Vec<Failure>,
    /// The sum of the summaries in an ordinary output, if that has any. The packages of a workspace and children each have their own.
    pub(super) summed_passes: Option<i64>,
    /// The first limit of ours that has made a call fail.
    pub(super) limit: Option<String>,
    /// The end of its output.
    pub(crate) output: String,
    pub(crate) facts: Facts,
    /// Whether it has gone on from the snapshot of another run.
    pub(crate) is_branch: bool,
    /// Whether a signal or the end of the time has stopped it. It has the results up to there.
    pub(crate) is_cancelled: bool,
    /// In an explained run, the timeline of the explained test.
    pub(crate) timeline: Vec<Period>,
}

impl Record {
    /// Returns that of a run that has not started.
    pub(super) fn empty() -> Self {
        Self {
            whole: TestRun::default(),
            tests: Vec::new(),
            listed: Vec::new(),
            declared_order: Vec::new(),
            errors: Vec::new(),
            summed_passes: None,
            limit: None,
            output: String::new(),
            facts: Facts::of_ending(Ending::Exited(0)),
            is_branch: false,
            is_cancelled: false,
            timeline: Vec::new(),
        }
    }

    pub(crate) fn test(&self, test: &TestId) -> Option<&TestRun> {
        let Some(wanted) = test.name() else { return Some(&self.whole) };
        self.tests.iter().find(|(name, _)| name == wanted).map(|(_, test)| test)
    }

    /// Iterates over the whole program, and then its single tests.
    pub(crate) fn all_tests(&self) -> impl Iterator<Item = (TestId, &TestRun)> + Clone {
        let singles = self.tests.iter().map(|(name, test)| (TestId::single(name), test));
        [(TestId::Whole, &self.whole)].into_iter().chain(singles)
    }

    /// Returns the work of its single tests, in system calls.
    pub(crate) fn cost_of_tests(&self) -> u64 {
        self.tests.iter().map(|(_, test)| test.activity.cost).sum()
    }

    /// Returns the refusals that may explain the outcome of a test. One may skip itself for the lack of a server, but not of a call.
    pub(crate) fn refusals_of(&self, test: &TestRun) -> Vec<String> {
        let of_set_up = self.whole.missing_servers.iter();
        let of_set_up = of_set_up.filter(|server| !test.missing_servers.contains(server));
        let is_skipped = matches!(test.outcome, Some(Outcome::Skipped));
        let calls = test.refused.iter().filter(|_| !is_skipped);
        test.missing_servers.iter().chain(of_set_up).chain(calls).cloned().collect()
    }

    /// Iterates over the failures of a test. The whole program may have several.
    pub(crate) fn failures_of(
        &self,
        test: &TestId,
    ) -> impl Iterator<Item = &Failure> + Clone + use<'_> {
        let errors = if *test == TestId::Whole { &self.errors[..] } else { &[] };
        self.test(test).and_then(TestRun::failure).into_iter().chain(errors)
    }

    /// Returns the failure of a test that has an identity, if it has had that.
    pub(crate) fn failure_of(&self, test: &TestId, identity: &str) -> Option<&Failure> {
        self.failures_of(test).find(|failure| failure.identity() == identity)
    }

    /// Returns whether it has the failures of another run, or some of them, and no other.
    pub(crate) fn repeats(&self, original: &Self) -> bool {
        self.facts.ending == original.facts.ending
            && self.limit == original.limit
            && self.identities().is_subset(&original.identities())
    }

    fn identities(&self) -> BTreeSet<(TestId, String)> {
        let own = self.all_tests().filter_map(|(id, test)| Some((id, test.failure()?.identity())));
        own.chain(self.errors.iter().map(|error| (TestId::Whole, error.identity()))).collect()
    }

    /// Returns whether a test, or the whole program, has failed or met a limit.
    pub(crate) fn has_problem(&self) -> bool {
        self.whole.has_problem() || self.tests.iter().any(|(_, test)| test.has_problem())
    }

    /// Returns whether its runner has named a failed test or assertion.
    pub(crate) fn names_failure(&self) -> bool {
        !self.errors.is_empty() || self.tests.iter().any(|(_, test)| test.has_problem())
    }

    /// Returns the limit of ours that has ended it, or has made a call fail before its end. A failure of the command is then no finding.
    pub(crate) fn excuse(&self) -> Option<String> {
        match &self.facts.ending {
            ending @ Ending::Exceeded(_) => Some(ending.to_string()),
            _ => self.limit.clone(),
        }
    }

    /// Returns whether its ordinary output shows that no test has run. One of an unknown format does not. Most runners exit with 0
    /// if a filter matches nothing.
    pub(crate) fn lacks_tests(&self) -> bool {
        self.summed_passes == Some(0)
    }

    /// Returns whether a test has ended the run before the others have had their turn.
    pub(crate) fn is_cut_short(&self) -> bool {
        self.tests.iter().filter_map(|(_, test)| test.outcome.as_ref()).any(Outcome::is_fatal)
    }
}
