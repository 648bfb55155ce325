//! The first run of a program, without a disturbance. It shows which tests there are, and which of them can be flaky in which way.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use sim_linux::supervision::stall::DelayKind;

use super::{
    plan::{Delays, Plan, Stalls, derive},
    run::{
        activity::{Activity, MIN_IDLE_TIME},
        record::{Outcome, Record, TestRun},
        set_up::SetUp,
        watcher::Watcher,
    },
    series::Series,
};
use crate::{exec::runner::interface::Tests, test_id::TestId};

/// With fewer tests, the one that does least need not show what the runner does by itself.
const MIN_TESTS_FOR_BASELINE: usize = 8;
/// By their order, a runner's threads may or may not wait for each other: at a test's start, at its result, and at its end.
const WAITS_OF_RUNNER: u64 = 3;
/// A test with more system calls, which take seconds, shares no run with the entire suite. The others would get too few runs.
pub(super) const MAX_SHARED_COST: u64 = 100_000;
/// A start with fewer system calls, such as that of Rust or Go, saves too little for the hash seeds and cores that its runs would share.
const MIN_SHARED_START: u64 = 1_000;

pub(super) struct TestProfile {
    pub(super) name: String,
    /// Whether it uses threads, processes, timers or randomness, beyond what its runner does for every test.
    pub(super) is_focused: bool,
    /// Its work, in system calls.
    pub(super) cost: u64,
    pub(super) outcome: Option<Outcome>,
}

/// The reads of the wall clock in a run of the tests that have any of their own.
pub(super) struct ClockProfile {
    pub(super) tests: Tests,
    /// The uptime at which the first begins.
    pub(super) lead: Duration,
    /// By test, the times since its begin.
    pub(super) reads: Vec<(TestId, Vec<Duration>)>,
    pub(super) cost: u64,
}

pub(super) struct Survey {
    /// The runs, with their plans. There are several if a test has ended one.
    pub(super) runs: Vec<(Plan, Record)>,
    /// The names of all tests, also of those that have not run.
    pub(super) names: Vec<String>,
    /// The single tests that have a result, and their names.
    pub(super) reported: Vec<String>,
    pub(super) profiles: Vec<TestProfile>,
    /// By test, also for the whole program.
    activities: BTreeMap<TestId, Activity>,
    /// The same for the time after each test, and before the first.
    set_ups: BTreeMap<TestId, SetUp>,
    /// The work of a run without a test, in system calls.
    pub(super) start_cost: u64,
    /// Whether that start is worth a snapshot.
    pub(super) shares_start: bool,
    pub(super) clock: Option<ClockProfile>,
}

impl Survey {
    /// Runs the tests that `plan` selects. `listed` has the names of a [`Listing`](super::series::Listing), if that was taken.
    pub(super) fn take(
        watcher: Watcher<'_>,
        plan: &Plan,
        listed: &[String],
    ) -> Result<Self, String> {
        let mut runs = Vec::new();
        Series::first(plan, listed).run(watcher, &mut runs)?;

        let first = &runs[0].1;
        let tests = runs.iter().flat_map(|(_, record)| &record.tests);
        let reported: Vec<_> = tests.clone().map(|(name, _)| name.clone()).collect();
        let mut seen = BTreeSet::new();
        let all_listed = runs.iter().flat_map(|(_, record)| &record.listed);
        let all_names = listed.iter().chain(all_listed).chain(&reported);
        let names = all_names.filter(|name| seen.insert(*name)).cloned().collect();

        let has_run = |test: &&TestRun| !matches!(test.outcome, None | Some(Outcome::Skipped));
        let ran: Vec<_> = tests.clone().map(|(_, test)| test).filter(has_run).collect();
        let baseline = baseline_of(&ran).filter(|_| watcher.subject.abilities.reports_begin);
        let profile = |(name, test): &(String, TestRun)| TestProfile {
            name: name.clone(),
            is_focused: baseline.is_none_or(|baseline| exceeds(test.activity, baseline)),
            cost: test.activity.cost,
            outcome: test.outcome.clone(),
        };

        let start_cost = first.facts.cost.saturating_sub(first.cost_of_tests()).max(1);
        let singles = tests.clone().map(|(name, test)| (TestId::single(name), test));
        let with_whole = singles.chain([(TestId::Whole, &first.whole)]);
        Ok(Self {
            names,
            reported,
            profiles: tests.map(profile).collect(),
            activities: with_whole.clone().map(|(id, test)| (id, test.activity)).collect(),
            set_ups: with_whole.map(|(id, test)| (id, test.set_up_after.clone())).collect(),
            start_cost,
            shares_start: watcher.subject.abilities.reports_begin && start_cost >= MIN_SHARED_START,
            clock: None,
            runs,
        })
    }

    /// Returns the tests that its first run has selected.
    pub(super) fn tests(&self) -> &Tests {
        &self.runs[0].0.selection.tests
    }

    /// Returns whether a thread starts, or all wait for a timer, at some time at which no test runs.
    pub(super) fn has_concurrent_set_up(&self) -> bool {
        self.set_ups.values().any(SetUp::is_concurrent)
    }

    /// Gives a plan delays of at most some length, among the moments that its tests have had in their first run.
    pub(super) fn delayed(
        &self,
        plan: &Plan,
        kind: DelayKind,
        max: Duration,
        has_drawn_stalls: bool,
    ) -> Plan {
        let of_test = |(test, activity): (&TestId, &Activity)| (test.clone(), activity.moments());
        let of_set_up = |(test, set_up): (&TestId, &SetUp)| {
            (test.clone(), set_up.moments(derive(plan.threads.into(), test.text())))
        };
        let moments = match &plan.selection.tests {
            _ if plan.disturbs_set_up => self.set_ups.iter().map(of_set_up).collect(),
            Tests::Only(names) => {
                let tests = names.iter().map(|name| TestId::single(name));
                tests.filter_map(|test| self.activities.get_key_value(&test)).map(of_test).collect()
            }
            _ => self.activities.iter().map(of_test).collect(),
        };

        let max_us = max.as_micros() as u64;
        plan.with_stalls(Stalls::Delayed(Delays { kind, max_us, has_drawn_stalls, moments }))
    }

    /// Finds the tests that read the wall clock, and measures when they do so in a run of their own. `is_wanted` restricts them.
    pub(super) fn profile_clock(
        &mut self,
        watcher: Watcher<'_>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<(), String> {
        let abilities = watcher.subject.abilities;
        let (plan, first) = &self.runs[0];
        let can_run =
            |test: &TestRun| test.failure().map_or(test.has_passed(), |failure| !failure.is_fatal);
        let tests = self.runs.iter().flat_map(|(_, record)| &record.tests);
        let ran: Vec<_> = tests.filter(|(_, test)| can_run(test)).collect();

        // A runner may read the clock for each test, to report its duration.
        let counts = ran.iter().map(|(_, test)| test.wall_reads.len());
        let of_runner = counts.min().filter(|_| ran.len() >= MIN_TESTS_FOR_BASELINE).unwrap_or(0);
        let readers = ran.iter().filter(|(name, test)| {
            test.wall_reads.len() > of_runner
                && test.activity.cost <= MAX_SHARED_COST
                && is_wanted(name)
        });
        let readers: Vec<_> = readers.map(|(name, _)| name.clone()).collect();

        // Without a reader among the tests, the boundaries still reach the code that runs before them.
        let is_subset =
            abilities.selects && !readers.is_empty() && readers.len() < first.tests.len();
        let tests = if is_subset { Tests::Only(readers) } else { plan.selection.tests.clone() };
        let own_run = is_subset
            .then(|| watcher.run_until_cancelled(&plan.with_tests(tests.clone())))
            .transpose()?;
        let record = own_run.as_ref().unwrap_or(first);

        let begun =
            record.all_tests().filter(|(id, _)| (*id != TestId::Whole) == abilities.reports_begin);
        self.clock = Some(ClockProfile {
            tests,
            lead: begun.clone().map(|(_, test)| test.uptimes.start).min().unwrap_or_default(),
            reads: begun.map(|(id, test)| (id, test.wall_reads.clone())).collect(),
            cost: record.facts.cost,
        });
        Ok(())
    }
}

/// Returns the least activity of any test, which is that of the runner.
fn baseline_of(tests: &[&TestRun]) -> Option<Activity> {
    let activities = tests.iter().map(|test| test.activity);
    let least = activities.reduce(|least, activity| Activity {
        threads: least.threads.min(activity.threads),
        calls: least.calls.min(activity.calls),
        waits: least.waits.min(activity.waits),
        random_draws: least.random_draws.min(activity.random_draws),
        idle: least.idle.min(activity.idle),
        cost: least.cost.min(activity.cost),
    });
    least.filter(|_| tests.len() >= MIN_TESTS_FOR_BASELINE)
}

fn exceeds(activity: Activity, baseline: Activity) -> bool {
    activity.threads > baseline.threads
        || activity.waits > baseline.waits + WAITS_OF_RUNNER
        || activity.random_draws > baseline.random_draws
        || activity.idle > baseline.idle + MIN_IDLE_TIME
}
