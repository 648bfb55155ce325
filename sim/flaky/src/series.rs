//! The further runs of a plan, for the tests that a crash or a failed fixture has kept from their turn.

use std::{borrow::Cow, collections::BTreeSet};

use super::{
    plan::Plan,
    run::{record::Record, watcher::Watcher},
};
use crate::{exec::runner::interface::Tests, run::record::Failure};

/// The number of times that the first series of a program divides its tests. If every run crashes, each costs two more.
const MAX_SPLITS: usize = 8;

/// The tests of a program, as far as its runner can list them.
#[derive(Default)]
pub(super) struct Listing {
    pub(super) names: Vec<String>,
    pub(super) declared_order: Vec<(String, String)>,
    errors: Vec<Failure>,
    /// Whether its run has passed. Only then does the lack of a name show that the program has no test.
    pub(super) has_succeeded: bool,
}

impl Listing {
    pub(super) fn take(watcher: Watcher<'_>, baseline: &Plan) -> Result<Self, String> {
        if !watcher.subject.abilities.selects {
            return Ok(Self::default());
        }

        let record = watcher.run_until_cancelled(&baseline.with_tests(Tests::List))?;
        let has_succeeded = record.facts.ending.is_success() && record.errors.is_empty();
        Ok(Self {
            names: record.listed,
            declared_order: record.declared_order,
            errors: record.errors,
            has_succeeded,
        })
    }
}

/// The runs of one plan.
pub(super) struct Series<'a> {
    plan: &'a Plan,
    /// Its tests, as far as they are known.
    known: Cow<'a, [String]>,
    /// Whether no earlier series has shown which tests the program has, and which of them can run.
    is_first: bool,
    /// The tests that have a result, or that get no further run.
    done: BTreeSet<String>,
    /// The selections that wait for their runs. The last is next.
    pending: Vec<Tests>,
    splits: usize,
}

impl<'a> Series<'a> {
    /// `names` has the tests of the program that have had a result.
    pub(super) fn new(plan: &'a Plan, names: &'a [String]) -> Self {
        let known = match &plan.selection.tests {
            Tests::Only(selected) => selected,
            _ => names,
        };
        let pending = vec![plan.selection.tests.clone()];
        Self {
            plan,
            known: known.into(),
            is_first: false,
            done: BTreeSet::new(),
            pending,
            splits: 0,
        }
    }

    /// Returns the first series of a program. `listed` has the names of a [`Listing`], if that was taken.
    pub(super) fn first(plan: &'a Plan, listed: &'a [String]) -> Self {
        Self { is_first: true, ..Self::new(plan, listed) }
    }

    /// Makes its runs. One that is cancelled is the last, and has its results so far.
    pub(super) fn run(
        mut self,
        mut watcher: Watcher<'_>,
        runs: &mut Vec<(Plan, Record)>,
    ) -> Result<(), String> {
        while let Some(tests) = self.pending.pop() {
            let plan = self.plan.with_tests(tests);
            let mut record = watcher.run_until_cancelled(&plan)?;
            if watcher.is_cancelled() {
                self.pending.clear();
            } else if watcher.subject.abilities.selects {
                self.follow(watcher, &plan.selection.tests, &mut record)?;
            }
            runs.push((plan, record));

            // A further run has other tests, and must not evict the snapshot of the plan's family.
            watcher.snapshot = None;
        }
        Ok(())
    }

    /// Decides which runs follow that of some tests.
    fn follow(
        &mut self,
        watcher: Watcher<'_>,
        tests: &Tests,
        record: &mut Record,
    ) -> Result<(), String> {
        let done_before = self.done.len();
        let results = record.tests.iter().filter(|(_, test)| test.outcome.is_some());
        self.done.extend(results.map(|(name, _)| name.clone()));
        let has_progress = self.done.len() > done_before;

        let has_error = record.whole.has_problem() || !record.errors.is_empty();
        if !has_error && !record.has_problem() {
            return Ok(());
        }

        let may_have_crashed = has_error && !record.facts.ending.is_success();
        self.learn_tests(watcher, may_have_crashed, record)?;
        let mut rest = self.rest();

        // Only the first run may go without progress, as after a crash in an import, so that the series ends.
        if has_progress || may_have_crashed && *tests == Tests::All {
            if !rest.is_empty() {
                self.pending.push(Tests::Only(rest));
            } else if self.known.is_empty() && record.is_cut_short() {
                self.pending.push(Tests::Except(self.done.iter().cloned().collect()));
            }
        } else if may_have_crashed && self.is_first && rest.len() > 1 && self.splits < MAX_SPLITS {
            // Some of them need a hook that crashes, and would keep the others from their turn.
            self.splits += 1;
            let second = rest.split_off(rest.len() / 2);
            self.pending.extend([Tests::Only(second), Tests::Only(rest)]);
        } else {
            self.done.extend(rest);
        }
        Ok(())
    }

    /// Adds the tests that a failing run has not reached, or that it is the first to show.
    fn learn_tests(
        &mut self,
        watcher: Watcher<'_>,
        may_have_crashed: bool,
        record: &mut Record,
    ) -> Result<(), String> {
        if !self.is_first || self.plan.selection.tests != Tests::All {
            return Ok(());
        }

        // A runner that lists each file as it loads that has not reached the later ones.
        if self.known.is_empty() && (may_have_crashed || record.is_cut_short()) {
            let listing = Listing::take(watcher, self.plan)?;
            self.known = listing.names.into();

            // A file that cannot be imported has no test, so no further run will load it.
            let is_new = |error: &Failure| !record.errors.contains(error);
            let errors: Vec<_> = listing.errors.into_iter().filter(is_new).collect();
            record.errors.extend(errors);
        }

        // A hook may declare tests that no earlier run has reached.
        let earlier: BTreeSet<_> = self.known.iter().cloned().collect();
        let later = record.listed.iter().filter(|name| !earlier.contains(*name));
        self.known.to_mut().extend(later.cloned());
        Ok(())
    }

    /// Returns the tests that are not done, and wait for no run.
    fn rest(&self) -> Vec<String> {
        let mut waiting = BTreeSet::new();
        for tests in &self.pending {
            if let Tests::Only(names) = tests {
                waiting.extend(names);
            }
        }
        let is_left = |name: &&String| !self.done.contains(*name) && !waiting.contains(name);
        self.known.iter().filter(is_left).cloned().collect()
    }
}
