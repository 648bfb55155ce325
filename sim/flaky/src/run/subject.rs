//! The programs that a search runs, with the abilities of their runners.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use harness::low_level::text::excerpt;
use sim_image::text::shell_word;

use crate::{
    exec::{
        program::Program,
        runner::interface::{Abilities, Instrumentation, Selection, Tests},
        target::Target,
    },
    test_id::TestId,
};

/// The simulated time within which a test must end by default. A hang that polls costs real time in proportion.
const DEFAULT_TEST_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) struct Subject {
    pub(crate) program: Program,
    pub(crate) abilities: Abilities,
    /// Whether its runner reports single tests. Otherwise it counts as one.
    pub(crate) has_single_tests: bool,
    /// The simulated time that it may spend without the begin or the end of a test.
    pub(crate) timeout: Duration,
    /// By test, those that the project declares to precede it.
    predecessors: BTreeMap<String, BTreeSet<String>>,
    /// The text before the name of each of its tests, and the name of the one that stands for all of it.
    prefix: String,
    whole_name: String,
}

impl Subject {
    pub(crate) fn new(program: Program, target: &Target, is_only: bool) -> Self {
        let runner = program.runner.as_ref().expect("a search has a fallback");
        let has_single_tests =
            runner.instrument(&program.invocation, &Selection::default()).is_some();
        let abilities = if has_single_tests {
            runner.abilities(&program.invocation)
        } else {
            Abilities::default()
        };

        let label = program.label.clone().filter(|label| label != ".");
        let prefix = label
            .as_ref()
            .filter(|_| !is_only)
            .map(|label| format!("{label}::"))
            .unwrap_or_default();
        let whole_name = match label {
            _ if has_single_tests => format!("{prefix}{}", TestId::Whole.text()),
            Some(label) => label,
            None => excerpt(command_text(target).as_bytes()),
        };

        let default_timeout =
            if abilities.reports_begin { DEFAULT_TEST_TIMEOUT } else { program.job.timeout };
        Self {
            abilities,
            has_single_tests,
            timeout: target.timeout().unwrap_or(default_timeout),
            predecessors: BTreeMap::new(),
            prefix,
            whole_name,
            program,
        }
    }

    /// Takes tests, each with one that must run before it.
    pub(crate) fn declare_order(&mut self, pairs: &[(String, String)]) {
        for (test, predecessor) in pairs {
            self.predecessors.entry(test.clone()).or_default().insert(predecessor.clone());
        }
    }

    /// Adds to a selection the tests that are declared to run before its own.
    pub(crate) fn with_predecessors(&self, selection: &Selection) -> Selection {
        let Tests::Only(selected) = &selection.tests else { return selection.clone() };
        let mut seen: BTreeSet<_> = selected.iter().collect();
        let mut pending: Vec<_> = selected.iter().collect();
        let mut added = Vec::new();
        while let Some(test) = pending.pop() {
            for predecessor in self.predecessors.get(test).into_iter().flatten() {
                if seen.insert(predecessor) {
                    pending.push(predecessor);
                    added.push(predecessor);
                }
            }
        }

        let tests = added.into_iter().rev().chain(selected).cloned().collect();
        Selection { tests: Tests::Only(tests), ..selection.clone() }
    }

    pub(crate) fn instrument(&self, selection: &Selection) -> Option<Instrumentation> {
        let runner = self.program.runner.as_ref()?;
        runner.instrument(&self.program.invocation, &self.with_predecessors(selection))
    }

    /// Returns the name of one of its tests in a report.
    pub(crate) fn full_name(&self, test: &TestId) -> String {
        test.name().map_or_else(|| self.whole_name.clone(), |name| self.prefixed(name))
    }

    /// Marks the name of a single test, or an error, as that of this program.
    pub(crate) fn prefixed(&self, text: &str) -> String {
        format!("{}{text}", self.prefix)
    }
}

pub(crate) fn command_text(target: &Target) -> String {
    let words = target.command.iter().map(|word| shell_word(word.as_ref()));
    Vec::from_iter(target.image.clone().into_iter().chain(words)).join(" ")
}
