//! The runs of the experiments on one failure.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use harness::Date;

use crate::{
    plan::{Plan, derive},
    report::Cause,
    run::{
        record::{Failure, Record, TestRun},
        watcher::{Abandoned, Watcher},
    },
    survey::Survey,
    test_id::TestId,
};

/// One failure of one test.
#[derive(Clone, Copy)]
pub(crate) struct Case<'a> {
    pub(crate) watcher: Watcher<'a>,
    pub(crate) survey: &'a Survey,
    pub(crate) test: &'a TestId,
    /// The name by which a run can have only this test. There is none if it needs an earlier one.
    pub(crate) selectable: Option<&'a str>,
    pub(crate) identity: &'a str,
    pub(crate) failing: &'a Plan,
    pub(crate) passing: &'a Plan,
    pub(crate) tolerance: Option<Duration>,
    pub(crate) date: Date,
    pub(crate) jobs: usize,
    pub(crate) deadline: Instant,
}

/// The condition under which a test fails.
pub(super) struct Condition {
    pub(super) cause: Cause,
    pub(super) summary: String,
    pub(super) margin_us: Option<u64>,
    pub(super) other_tests: Vec<String>,
}

impl Condition {
    pub(super) fn new(cause: Cause, summary: impl Into<String>) -> Self {
        Self { cause, summary: summary.into(), margin_us: None, other_tests: Vec::new() }
    }
}

pub(super) struct Lab<'a> {
    pub(super) case: Case<'a>,
    /// The simplest plan so far that has the failure, and its run.
    pub(super) plan: Plan,
    pub(super) record: Record,
    /// Whether no limit has kept the stalls from shrinking further.
    pub(super) is_shrunk: bool,
    draws: u64,
    /// Whether a run has been abandoned. From then on, the lack of a failure proves nothing.
    is_cut_short: AtomicBool,
}

impl Case<'_> {
    /// Returns this failure as a run has had it, if it has.
    pub(super) fn failed_in(&self, record: &Record) -> Option<Failure> {
        record.failure_of(self.test, self.identity).cloned()
    }

    /// Returns the test whose begin a run can see: this one, or else the whole program.
    pub(super) fn timed_test(&self) -> &TestId {
        if self.watcher.subject.abilities.reports_begin { self.test } else { &TestId::Whole }
    }

    pub(super) fn run(&self, plan: &Plan) -> Result<Record, Abandoned> {
        Watcher { deadline: Some(self.deadline), ..self.watcher }.run(plan)
    }
}

impl<'a> Lab<'a> {
    pub(super) fn new(case: Case<'a>, plan: Plan, record: Record) -> Self {
        assert!(case.failed_in(&record).is_some(), "the experiments start from a failing run");
        Self { case, plan, record, is_shrunk: true, draws: 0, is_cut_short: AtomicBool::new(false) }
    }

    /// Returns the failing run of the test.
    pub(super) fn victim(&self) -> &TestRun {
        self.record.test(self.case.test).expect("only a failing run is adopted")
    }

    pub(super) fn is_cut_short(&self) -> bool {
        self.is_cut_short.load(Ordering::Relaxed)
    }

    pub(super) fn run(&self, plan: &Plan) -> Option<Record> {
        match self.case.run(plan) {
            Ok(record) => Some(record),
            Err(Abandoned::Cancelled) => {
                self.is_cut_short.store(true, Ordering::Relaxed);
                None
            }
            Err(Abandoned::Error(_)) => None,
        }
    }

    /// Returns the run of a plan, if it has the failure.
    pub(super) fn failing_run(&self, plan: &Plan) -> Option<Record> {
        self.run(plan).filter(|record| self.case.failed_in(record).is_some())
    }

    pub(super) fn fails(&self, plan: &Plan) -> bool {
        *plan == self.plan || self.failing_run(plan).is_some()
    }

    /// Adopts a plan if it has the failure, and returns whether it has.
    pub(super) fn adopt(&mut self, plan: Plan) -> bool {
        if plan == self.plan {
            return true;
        }

        let Some(record) = self.failing_run(&plan) else { return false };
        self.plan = plan;
        self.record = record;
        true
    }

    /// Returns a seed that no earlier experiment has had.
    pub(super) fn draw_seed(&mut self) -> u64 {
        self.draws += 1;
        derive(self.draws, self.case.test.text())
    }

    /// Draws all streams of a plan again.
    pub(super) fn redrawn(&mut self, plan: &Plan) -> Plan {
        plan.all_redrawn(self.draw_seed(), self.case.date)
    }

    /// Returns whether a plan has the failure with each of some other draws of its streams.
    pub(super) fn always_fails(&mut self, plan: &Plan, draws: usize) -> bool {
        (0..draws).all(|_| {
            let redrawn = self.redrawn(plan);
            self.fails(&redrawn)
        })
    }
}
