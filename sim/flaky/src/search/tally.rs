//! The results of each test in all runs, and the failures that are worth an experiment.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::members::Member;
use crate::{
    exec::runner::interface::Tests,
    plan::{Delays, Plan, Stalls},
    report::Rate,
    run::record::{Failure, Outcome, Record, TestRun},
    test_id::TestId,
};

/// The number of distinct failures that are kept for one test. Its further ones count toward the last.
const MAX_SYMPTOMS: usize = 3;
/// The number of gaps, and of obstacles, that are kept.
const MAX_NOTES: usize = 64;

/// The reason for a run. A number is its position among the runs with that reason.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    Survey,
    Saved,
    Search(u64),
    /// It searches tests behind the earlier ones that they need.
    Behind(u64),
    Retry,
    /// It gives a test with a saved failure the runs that show a fix.
    Fix(u64),
}

/// A class of plans. The earlier ones give the simpler explanations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    Plain,
    Delayed,
    Drawn,
    /// It has stalls, and its test cannot run alone.
    Behind,
    /// Its clock makes steps that no real one would, so its failure counts only once another plan has confirmed it.
    Stepped,
}

impl Class {
    fn of(plan: &Plan, purpose: Purpose) -> Self {
        match plan.stalls {
            _ if matches!(purpose, Purpose::Behind(_)) => Self::Behind,
            _ if !plan.clock.steps.is_empty() => Self::Stepped,
            Stalls::None => Self::Plain,
            Stalls::Drawn | Stalls::Delayed(Delays { has_drawn_stalls: true, .. }) => Self::Drawn,
            Stalls::Delayed(_) | Stalls::Listed(_) => Self::Delayed,
        }
    }
}

/// The earliest of some runs. The earliest is the same with any number of jobs.
#[derive(Clone)]
pub(super) struct Example {
    pub(super) purpose: Purpose,
    pub(super) plan: Arc<Plan>,
}

impl Example {
    fn keep_if_earlier(&self, kept: &mut Option<Self>) {
        if kept.as_ref().is_none_or(|kept| self.purpose < kept.purpose) {
            *kept = Some(self.clone());
        }
    }
}

pub(super) struct Sighting {
    pub(super) example: Example,
    pub(super) failure: Failure,
    pub(super) count: u64,
}

/// The runs in which a test has had one failure.
pub(super) struct Symptom {
    pub(super) identity: String,
    pub(super) sightings: BTreeMap<Class, Sighting>,
}

#[derive(Default)]
pub(super) struct TestTally {
    pub(super) passes: u64,
    pub(super) is_skipped: bool,
    /// Whether it has passed a run that the search has drawn. Without one, nothing speaks against flakiness.
    pub(super) is_disturbed: bool,
    /// By class, a run that it has passed.
    passing: BTreeMap<Class, Example>,
    pub(super) symptoms: Vec<Symptom>,
    /// Its results in the runs of the search that have stalls.
    stalled: Rate,
    /// A run of the entire suite that lacks it, although it has failed the first one.
    absence: Option<Example>,
    /// The limit of ours that has ended one of its runs.
    pub(super) limit: Option<Failure>,
    /// The calls and the connections that the simulator has refused in a run that it has not passed.
    pub(super) refused: Vec<String>,
}

impl TestTally {
    /// Returns the simplest plan that it has passed.
    pub(super) fn passing_plan(&self) -> Option<&Plan> {
        self.passing.values().next().map(|example| &*example.plan)
    }

    pub(super) fn failures(&self) -> u64 {
        self.symptoms
            .iter()
            .flat_map(|symptom| symptom.sightings.values())
            .map(|sighting| sighting.count)
            .sum()
    }

    pub(super) fn is_suspect(&self) -> bool {
        self.passes > 0 && !self.symptoms.is_empty()
    }

    fn knows(&self, identity: &str) -> bool {
        self.symptoms.len() == MAX_SYMPTOMS
            || self.symptoms.iter().any(|symptom| symptom.identity == identity)
    }

    fn add_passes(&mut self, count: u64, class: Class, example: &Example) {
        self.passes += count;
        let mut kept = self.passing.remove(&class);
        example.keep_if_earlier(&mut kept);
        self.passing.extend(kept.map(|kept| (class, kept)));
    }

    fn add_failures(&mut self, count: u64, failure: &Failure, class: Class, example: &Example) {
        let identity = failure.identity();
        if !self.knows(&identity) {
            self.symptoms.push(Symptom { identity: identity.clone(), sightings: BTreeMap::new() });
        }

        let position = self.symptoms.iter().position(|symptom| symptom.identity == identity);
        let sightings = &mut self.symptoms[position.unwrap_or(MAX_SYMPTOMS - 1)].sightings;
        let first = || Sighting { example: example.clone(), failure: failure.clone(), count: 0 };
        let sighting = sightings.entry(class).or_insert_with(first);
        if position.is_some() && example.purpose < sighting.example.purpose {
            *sighting = Sighting { count: sighting.count, ..first() };
        }
        sighting.count += count;
    }

    fn add(&mut self, outcome: &Outcome, class: Class, example: &Example) {
        match outcome {
            Outcome::Skipped => self.is_skipped = true,
            Outcome::Passed => self.add_passes(1, class, example),
            Outcome::Failed(failure) => self.add_failures(1, failure, class, example),
            Outcome::Limited(limit) => _ = self.limit.get_or_insert_with(|| limit.clone()),
        }

        let has_failed = matches!(outcome, Outcome::Failed(_));
        if has_failed || matches!(outcome, Outcome::Passed) {
            self.is_disturbed |= !has_failed && example.purpose > Purpose::Saved;
            if matches!(example.purpose, Purpose::Search(_)) && example.plan.stalls != Stalls::None
            {
                self.stalled.runs += 1;
                self.stalled.failures += u64::from(has_failed);
            }
        }
    }
}

/// An error outside any test that the first run has had. It must not hide a new one, so it is counted apart.
struct FirstError {
    failure: Failure,
    example: Example,
    /// The number of runs of the entire suite that have had it, and one that has not.
    count: u64,
    absence: Option<Example>,
}

#[derive(Default)]
struct ProgramTally {
    tests: BTreeMap<TestId, TestTally>,
    first_errors: Vec<FirstError>,
    /// The number of its runs that have had all its tests, and have reached their end.
    entire_runs: u64,
}

impl ProgramTally {
    /// Returns the outcome of a test. That of the whole program is its first error that the survey has not had, if there is one.
    fn outcome_of(&self, id: &TestId, test: &TestRun, record: &Record) -> Option<Outcome> {
        let is_first = |error: &Failure| {
            self.first_errors.iter().any(|first| first.failure.identity() == error.identity())
        };
        let errors = record.errors.iter().filter(|_| *id == TestId::Whole);
        let mut new_errors = errors.filter(|error| !is_first(error));
        new_errors.next().cloned().map(Outcome::Failed).or_else(|| test.outcome.clone())
    }

    /// Counts a run that shows by its lack of a failure that this is not constant.
    fn add_entire_run(&mut self, member: &Member, example: &Example, record: &Record) {
        self.entire_runs += 1;
        for first in &mut self.first_errors {
            if record.failure_of(&TestId::Whole, &first.failure.identity()).is_some() {
                first.count += 1;
            } else {
                example.keep_if_earlier(&mut first.absence);
            }
        }

        // A report of JUnit has a case for a failed set-up, in place of the tests of its class.
        if !member.subject.abilities.selects {
            let failing = self.tests.iter_mut().filter(|(_, tally)| !tally.symptoms.is_empty());
            for (_, tally) in failing.filter(|(test, _)| record.test(test).is_none()) {
                example.keep_if_earlier(&mut tally.absence);
            }
        }
    }

    /// Turns each failure that some runs lack into that of a flaky test. Returns the errors that all runs have.
    fn settle(&mut self, member: &Member) -> Vec<String> {
        if !member.subject.abilities.selects {
            let plan = Arc::new(member.survey.runs[0].0.clone());
            let first = Example { purpose: Purpose::Survey, plan };
            for (test, tally) in self.tests.iter_mut().filter(|(_, tally)| tally.passes == 0) {
                let is_new =
                    matches!(test, TestId::Single(name) if !member.survey.reported.contains(name));
                let absence = if is_new { Some(first.clone()) } else { tally.absence.take() };
                if let Some(absence) = absence.filter(|_| !tally.symptoms.is_empty()) {
                    let count = self.entire_runs.saturating_sub(tally.failures()).max(1);
                    tally.add_passes(count, Class::Plain, &absence);
                }
            }
        }

        let mut constant = Vec::new();
        for FirstError { failure, example, count, absence } in self.first_errors.drain(..) {
            let Some(absence) = absence else {
                constant.push(member.subject.prefixed(&failure.message));
                continue;
            };

            // The runs with that error have counted as passes so far.
            let whole = self.tests.entry(TestId::Whole).or_default();
            whole.passes = whole.passes.saturating_sub(count).max(1);
            whole.passing = [(Class::Plain, absence)].into();
            whole.add_failures(count.max(1), &failure, Class::Plain, &example);
        }
        constant
    }
}

#[derive(Default)]
pub(super) struct Tally {
    programs: Vec<ProgramTally>,
    pub(super) runs: u64,
    /// The number of those runs that have had a cold start.
    pub(super) starts: u64,
    /// The sum of their hashes, which does not depend on their order.
    pub(super) hash: u32,
    pub(super) not_checked: Vec<String>,
    pub(super) obstacles: Vec<String>,
}

fn note(notes: &mut Vec<String>, text: String) {
    if notes.len() < MAX_NOTES && !notes.contains(&text) {
        notes.push(text);
    }
}

impl Tally {
    /// Starts with the first runs of some programs.
    pub(super) fn new(members: &[Member]) -> Self {
        let mut tally = Self::default();
        for (index, member) in members.iter().enumerate() {
            let mut program = ProgramTally::default();
            let mut identities = BTreeSet::new();
            for (plan, record) in &member.survey.runs {
                let example = Example { purpose: Purpose::Survey, plan: Arc::new(plan.clone()) };
                let errors = record.errors.iter().cloned();
                for failure in errors.filter(|error| identities.insert(error.identity())) {
                    let example = example.clone();
                    program.first_errors.push(FirstError {
                        failure,
                        example,
                        count: 0,
                        absence: None,
                    });
                }
            }

            tally.programs.push(program);
            for (plan, record) in &member.survey.runs {
                tally.add(index, member, Purpose::Survey, plan, record);
            }
        }
        tally
    }

    pub(super) fn test(&self, program: usize, test: &TestId) -> Option<&TestTally> {
        self.programs[program].tests.get(test)
    }

    /// Iterates over the single tests of a program that have had a result.
    pub(super) fn names(&self, program: usize) -> impl Iterator<Item = &str> {
        self.programs[program].tests.keys().filter_map(TestId::name)
    }

    /// Returns the number of tests that have both passed and failed.
    pub(super) fn suspects(&self) -> usize {
        let tests = self.programs.iter().flat_map(|program| program.tests.values());
        tests.filter(|test| test.is_suspect()).count()
    }

    pub(super) fn note_gap(&mut self, gap: String) {
        note(&mut self.not_checked, gap);
    }

    pub(super) fn note_obstacle(&mut self, obstacle: String) {
        note(&mut self.obstacles, obstacle);
    }

    /// Returns the tests and the identities of those failures of a run that no run so far has had.
    pub(super) fn new_failures(
        &self,
        index: usize,
        member: &Member,
        plan: &Plan,
        record: &Record,
    ) -> Vec<(TestId, String)> {
        let program = &self.programs[index];
        let new_failure = |(id, test): (TestId, &TestRun)| {
            let Outcome::Failed(failure) = program.outcome_of(&id, test, record)? else {
                return None;
            };
            let identity = failure.identity();
            let is_known = program.tests.get(&id).is_some_and(|tally| tally.knows(&identity));
            (!is_known && member.counts(&id, plan)).then_some((id, identity))
        };
        record.all_tests().filter_map(new_failure).collect()
    }

    /// Returns the tests that have failed each of fewer than `min_runs` runs. The whole program also stands for the errors of the first run.
    pub(super) fn doubtful(&self, index: usize, min_runs: u64) -> Vec<TestId> {
        let program = &self.programs[index];
        let is_doubtful = |test: &TestTally| {
            test.passes == 0 && test.absence.is_none() && (1..min_runs).contains(&test.failures())
        };
        let tests = program.tests.iter().filter(|(_, test)| is_doubtful(test));

        let mut errors = program.first_errors.iter();
        let has_doubtful_error =
            errors.any(|error| error.absence.is_none() && error.count < min_runs);
        tests
            .map(|(test, _)| test.clone())
            .chain(has_doubtful_error.then_some(TestId::Whole))
            .collect()
    }

    /// Returns the tests that have passed the first run, and have failed all their runs with stalls, which lack most other tests.
    pub(super) fn failing_under_all_stalls(&self, index: usize, member: &Member) -> Vec<String> {
        let has_only_failed = |name: &str| {
            let stalled = self
                .test(index, &TestId::single(name))
                .map(|test| test.stalled)
                .unwrap_or_default();
            stalled.runs > 0 && stalled.failures == stalled.runs
        };
        let profiles = member.survey.profiles.iter().filter(|_| member.subject.abilities.selects);
        let passed = profiles.filter(|test| matches!(test.outcome, Some(Outcome::Passed)));
        passed.map(|test| test.name.clone()).filter(|name| has_only_failed(name)).collect()
    }

    /// Adds a run of the program at an index.
    pub(super) fn add(
        &mut self,
        index: usize,
        member: &Member,
        purpose: Purpose,
        plan: &Plan,
        record: &Record,
    ) {
        self.runs += 1;
        self.starts += u64::from(!record.is_branch);
        self.hash = self.hash.wrapping_add(record.facts.hash as u32);
        for gap in &record.facts.not_checked {
            self.note_gap(gap.clone());
        }

        // An error of the first run has no test beside which its refusals could stand.
        if purpose == Purpose::Survey && !record.errors.is_empty() {
            for refusal in &record.whole.missing_servers {
                self.note_gap(refusal.clone());
            }
        }

        let class = Class::of(plan, purpose);
        let example = Example { purpose, plan: Arc::new(plan.clone()) };
        let program = &mut self.programs[index];
        for (id, test) in record.all_tests().filter(|(id, _)| member.counts(id, plan)) {
            if let Some(outcome) = program.outcome_of(&id, test, record) {
                let tally = program.tests.entry(id).or_default();
                tally.add(&outcome, class, &example);
                if tally.refused.is_empty() && !matches!(outcome, Outcome::Passed) {
                    tally.refused = record.refusals_of(test);
                }
            }
        }

        let tests = &plan.selection.tests;
        let has_all_tests = *tests == Tests::All || tests == member.survey.tests();
        if has_all_tests && record.whole.has_passed() {
            program.add_entire_run(member, &example, record);
        }
    }

    /// Ends the counting, and returns the errors outside any test that every run has had.
    pub(super) fn settle(&mut self, members: &[Member]) -> Vec<String> {
        let programs = self.programs.iter_mut().zip(members);
        programs.flat_map(|(program, member)| program.settle(member)).collect()
    }
}

#[cfg(test)]
mod tests {
    use harness::Date;

    use super::*;

    /// The experiments may dismiss a failure, and the test must not pass on the strength of that run.
    #[test]
    fn tally_counts_only_a_pass_as_a_disturbed_run() {
        let plan = Arc::new(Plan::baseline(Date::tomorrow()));
        let example = Example { purpose: Purpose::Search(1), plan };
        let mut tally = TestTally::default();

        tally.add(&Outcome::Failed(Failure::new("traced", None, false)), Class::Drawn, &example);
        assert!(!tally.is_disturbed);
        tally.add(&Outcome::Passed, Class::Drawn, &example);
        assert!(tally.is_disturbed);
    }
}
