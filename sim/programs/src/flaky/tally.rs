//! The results of each test in all runs, and the failures that are worth an experiment.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    plan::{Delays, Plan, Stalls},
    record::{Failure, Outcome, Record},
};

/// The number of distinct failures that are kept for one test. Its further ones count toward the last.
const MAX_SYMPTOMS: usize = 3;
const MAX_NOT_CHECKED: usize = 64;

/// A class of plans. The earlier ones give the simpler explanations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    Plain,
    Delayed,
    Drawn,
    /// Its clock makes steps that no real one would, so its failure counts only once another plan has confirmed it.
    Stepped,
}

impl Class {
    fn of(plan: &Plan) -> Self {
        match plan.stalls {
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
    position: u64,
    pub(super) plan: Arc<Plan>,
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
    /// By class, a run that it has passed.
    passing: BTreeMap<Class, Example>,
    pub(super) symptoms: Vec<Symptom>,
    /// The calls that the simulator has refused in a run that it has failed.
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

    fn add_failure(&mut self, failure: &Failure, class: Class, example: Example) {
        let identity = failure.identity();
        let is_known = |symptom: &Symptom| symptom.identity == identity;
        if !self.symptoms.iter().any(is_known) && self.symptoms.len() < MAX_SYMPTOMS {
            self.symptoms.push(Symptom { identity: identity.clone(), sightings: BTreeMap::new() });
        }

        let position = self.symptoms.iter().position(is_known);
        let sightings = &mut self.symptoms[position.unwrap_or(MAX_SYMPTOMS - 1)].sightings;
        let first = || Sighting { example: example.clone(), failure: failure.clone(), count: 0 };
        let sighting = sightings.entry(class).or_insert_with(first);
        if position.is_some() && example.position < sighting.example.position {
            *sighting = Sighting { count: sighting.count, ..first() };
        }
        sighting.count += 1;
    }
}

#[derive(Default)]
pub(super) struct Tally {
    /// By the position of its program, and by its name.
    tests: BTreeMap<usize, BTreeMap<String, TestTally>>,
    pub(super) runs: u64,
    /// The number of those runs that have had a cold start.
    pub(super) starts: u64,
    /// The sum of their hashes, which does not depend on their order.
    pub(super) hash: u32,
    /// The number of tests that have both passed and failed.
    pub(super) suspects: usize,
    pub(super) not_checked: Vec<String>,
}

impl Tally {
    pub(super) fn test(&self, subject: usize, name: &str) -> Option<&TestTally> {
        self.tests.get(&subject)?.get(name)
    }

    pub(super) fn note_gap(&mut self, gap: String) {
        if self.not_checked.len() < MAX_NOT_CHECKED && !self.not_checked.contains(&gap) {
            self.not_checked.push(gap);
        }
    }

    /// Adds a run of a program. Only the tests that `is_counted` accepts count.
    pub(super) fn add(
        &mut self,
        subject: usize,
        position: u64,
        plan: &Plan,
        record: &Record,
        is_counted: impl Fn(&str) -> bool,
    ) {
        self.runs += 1;
        self.starts += u64::from(!record.is_branch);
        self.hash = self.hash.wrapping_add(record.hash as u32);
        for gap in &record.not_checked {
            self.note_gap(gap.clone());
        }

        let class = Class::of(plan);
        let example = Example { position, plan: Arc::new(plan.clone()) };
        let tests = self.tests.entry(subject).or_default();
        for test in record.tests.iter().filter(|test| is_counted(&test.name)) {
            let tally = tests.entry(test.name.clone()).or_default();
            let was_suspect = tally.is_suspect();
            match &test.outcome {
                None => {}
                Some(Outcome::Skipped) => tally.is_skipped = true,
                Some(Outcome::Passed) => {
                    tally.passes += 1;
                    if tally.passing.get(&class).is_none_or(|earlier| position < earlier.position) {
                        tally.passing.insert(class, example.clone());
                    }
                }
                Some(Outcome::Failed(failure)) => {
                    tally.add_failure(failure, class, example.clone());
                    if tally.refused.is_empty() {
                        tally.refused.clone_from(&test.refused);
                    }
                }
            }
            self.suspects += usize::from(tally.is_suspect() && !was_suspect);
        }
    }
}
