//! Collects the results of a run into its [`Record`], within bounded memory.

use std::collections::BTreeMap;

use sim_linux::supervision::Event;

use super::{
    blame::{Blame, Circumstances},
    record::{Failure, MAX_MESSAGE_BYTES, Outcome, Record, TestRun, cut},
};
use crate::{exec::Ending, test_id::TestId};

/// The limits of one run: its tests, the bytes of a name, its errors, and the refused calls that one test lists.
const MAX_TESTS: usize = 200_000;
const MAX_NAME_BYTES: usize = 4 << 10;
const MAX_ERRORS: usize = 20;
const MAX_REFUSALS: usize = 4;
/// After the first few failures of a run, a message keeps only its start.
const MAX_FULL_MESSAGES: usize = 1_000;
const MAX_SHORT_MESSAGE_BYTES: usize = 200;

pub(super) struct Recorder {
    pub(super) record: Record,
    /// By name, the position of each single test in the record.
    positions: BTreeMap<String, usize>,
    failures: usize,
}

fn note_refusal(refusals: &mut Vec<String>, refusal: &String) {
    if refusals.len() < MAX_REFUSALS && !refusals.contains(refusal) {
        refusals.push(refusal.clone());
    }
}

impl Recorder {
    pub(super) fn new() -> Self {
        Self { record: Record::empty(), positions: BTreeMap::new(), failures: 0 }
    }

    /// Returns the test with a name, unless there are too many. A new one starts as `first`.
    pub(super) fn add_test(&mut self, name: &str, first: TestRun) -> Option<TestId> {
        let name = cut(name, MAX_NAME_BYTES);
        if !self.positions.contains_key(&name) {
            if self.record.tests.len() >= MAX_TESTS {
                let limit = format!("a program may have at most {MAX_TESTS} tests; name fewer");
                self.record.whole.outcome =
                    Some(Outcome::Limited(Failure::new(&limit, None, false)));
                return None;
            }

            self.positions.insert(name.clone(), self.record.tests.len());
            self.record.tests.push((name.clone(), first));
        }
        Some(TestId::Single(name))
    }

    /// The test must have been added.
    pub(super) fn test_mut(&mut self, test: &TestId) -> &mut TestRun {
        match test.name() {
            Some(name) => &mut self.record.tests[self.positions[name]].1,
            None => &mut self.record.whole,
        }
    }

    /// Returns the number of single tests that have been added up to one, with that.
    pub(super) fn tests_up_to(&self, test: &TestId) -> usize {
        test.name().map_or(0, |name| self.positions[name] + 1)
    }

    pub(super) fn has_result(&self, name: &str) -> bool {
        let position = self.positions.get(name);
        position.is_some_and(|position| self.record.tests[*position].1.outcome.is_some())
    }

    /// Returns whether the runner has reported a failed test, or an error.
    pub(super) fn has_failure(&self) -> bool {
        self.failures > 0 || !self.record.errors.is_empty()
    }

    pub(super) fn note_listed(&mut self, name: &str) {
        if self.record.listed.len() < MAX_TESTS {
            self.record.listed.push(cut(name, MAX_NAME_BYTES));
        }
    }

    pub(super) fn note_order(&mut self, name: &str, predecessor: &str) {
        if self.record.declared_order.len() < MAX_TESTS {
            let pair = (cut(name, MAX_NAME_BYTES), cut(predecessor, MAX_NAME_BYTES));
            self.record.declared_order.push(pair);
        }
    }

    /// Notes what the simulator has refused while some tests run.
    pub(super) fn note_event(&mut self, event: &Event, running: &[TestId]) {
        match event {
            Event::Gap(gap) => {
                for test in running {
                    note_refusal(&mut self.test_mut(test).refused, gap);
                }
            }
            Event::Refusal(refusal) => {
                let mut owners: Vec<_> = singles_of(running).collect();
                if owners.is_empty() {
                    owners.push(&TestId::Whole);
                }
                for test in owners {
                    note_refusal(&mut self.test_mut(test).missing_servers, refusal);
                }
            }
            Event::Retraction(text) => {
                for test in running.iter().chain([&TestId::Whole]) {
                    self.test_mut(test).missing_servers.retain(|refusal| refusal != text);
                }
            }
            Event::Limit(limit) => _ = self.record.limit.get_or_insert_with(|| limit.clone()),
            Event::Stdout(_)
            | Event::Stderr(_)
            | Event::Report(_)
            | Event::Call(_)
            | Event::Core(_) => {}
        }
    }

    /// Counts the failure of a test, and returns its outcome.
    pub(super) fn failed(&mut self, message: &str, place: Option<&str>, is_fatal: bool) -> Outcome {
        self.failures += 1;
        let is_short = self.failures > MAX_FULL_MESSAGES;
        let max_bytes = if is_short { MAX_SHORT_MESSAGE_BYTES } else { MAX_MESSAGE_BYTES };

        let place = place.map(|place| cut(place, MAX_SHORT_MESSAGE_BYTES));
        let mut failure = Failure::new(message, place, is_fatal);
        failure.message = cut(&failure.message, max_bytes);
        self.excused(Outcome::Failed(failure))
    }

    /// Returns whether the outcome counts. A test may have several, as for its body and for its clean-up. The first failure stands.
    pub(super) fn note_outcome(&mut self, test: &TestId, outcome: Outcome) -> bool {
        let test = self.test_mut(test);
        let counts = !test.has_problem();
        if counts {
            test.outcome = Some(outcome);
        }
        counts
    }

    /// Notes a failure that the runner gives to no test.
    pub(super) fn note_error(&mut self, error: Failure) {
        match self.excused(Outcome::Failed(error)) {
            Outcome::Failed(error) => {
                let errors = &mut self.record.errors;
                if errors.len() < MAX_ERRORS && !errors.contains(&error) {
                    errors.push(error);
                }
            }
            limited => self.record.whole.outcome = Some(limited),
        }
    }

    /// Gives the ending of the run to the tests that were running, or else to the whole program. `output` is the end of that.
    pub(super) fn note_ending(
        &mut self,
        ending: &Ending,
        output: &str,
        running: &[TestId],
        has_single_tests: bool,
    ) {
        let circumstances = Circumstances {
            ending,
            output,
            running_tests: singles_of(running).count(),
            has_failed_test: self.record.has_problem(),
            has_error: !self.record.errors.is_empty(),
            has_single_tests,
        };
        match circumstances.blame() {
            Blame::Tests(outcome) => {
                for test in singles_of(running) {
                    self.test_mut(test).outcome = Some(self.excused(outcome.clone()));
                }
            }
            Blame::Program(outcome) => _ = self.note_outcome(&TestId::Whole, self.excused(outcome)),
            Blame::Explained => {}
        }
    }

    /// Blames a failure on the limit that has preceded it, if one has.
    fn excused(&self, outcome: Outcome) -> Outcome {
        match (outcome, &self.record.limit) {
            (Outcome::Failed(failure), Some(limit)) => {
                let message = format!("{limit}\n{}", failure.message);
                Outcome::Limited(Failure::new(&message, None, failure.is_fatal))
            }
            (outcome, _) => outcome,
        }
    }
}

fn singles_of(tests: &[TestId]) -> impl Iterator<Item = &TestId> {
    tests.iter().filter(|test| **test != TestId::Whole)
}
