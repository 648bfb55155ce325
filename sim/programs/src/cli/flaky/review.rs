//! A report, and the team's decisions on it: which of its flaky tests are known or tolerated, and so whether the command fails.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use harness::interrupt::Signal;
use serde::Serialize;

use super::known::KnownTests;
use crate::flaky::{Cause, Finding, Report, TestReport, Verdict};

/// The verdict on a test, with three kinds of flaky tests. Outputs list them in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Status {
    /// It is flaky, and fails the command.
    New,
    Known,
    Tolerated,
    Broken,
    Passed,
    Skipped,
    NotRun,
}

impl Status {
    pub(super) const ALL: [Self; 7] = [
        Self::New,
        Self::Known,
        Self::Tolerated,
        Self::Broken,
        Self::Passed,
        Self::Skipped,
        Self::NotRun,
    ];

    pub(super) fn label(self) -> &'static str {
        match self {
            Self::New => "flaky",
            Self::Known => "known",
            Self::Tolerated => "tolerated",
            Self::Broken => "broken",
            Self::Passed => "passed",
            Self::Skipped => "skipped",
            Self::NotRun => "not run",
        }
    }
}

/// The verdict on the suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Conclusion {
    Passed,
    Failed,
    Interrupted,
    /// No test has passed a run.
    NoVerdict,
}

pub(super) struct Review<'a> {
    pub(super) report: &'a Report,
    /// The status of each test of the report.
    statuses: Vec<Status>,
    pub(super) known_file: PathBuf,
    /// The known tests that the suite does not have.
    pub(super) missing_known: Vec<String>,
    /// The known tests that have passed every run.
    pub(super) passed_known: Vec<&'a str>,
    pub(super) tolerance: Option<Duration>,
    /// Whether the user has chosen the tests, and so wants the rate of each.
    pub(super) is_selection: bool,
    pub(super) signal: Option<Signal>,
    /// The file of the page, once it is written.
    pub(super) page: Option<&'a Path>,
}

impl<'a> Review<'a> {
    pub(super) fn new(
        report: &'a Report,
        known: &KnownTests,
        tolerance: Option<Duration>,
        is_selection: bool,
    ) -> Self {
        let names = BTreeSet::from_iter(report.tests.iter().map(|test| test.name.as_str()));
        let matches = known.compare(&names);
        let is_known = |test: &TestReport| matches.names.contains(&test.name);

        let statuses = report.tests.iter().map(|test| match test.verdict {
            Verdict::Flaky if is_known(test) => Status::Known,
            Verdict::Flaky if is_tolerated(test, tolerance) => Status::Tolerated,
            Verdict::Flaky => Status::New,
            Verdict::Broken => Status::Broken,
            Verdict::Passed => Status::Passed,
            Verdict::Skipped => Status::Skipped,
            Verdict::NotRun => Status::NotRun,
        });
        let passed = report.tests.iter().filter(|test| test.verdict == Verdict::Passed);
        let passed_known = passed.filter(|test| is_known(test)).map(|test| test.name.as_str());

        // Otherwise the report may lack tests that exist.
        let has_all_tests = !is_selection && !report.is_interrupted;
        Self {
            report,
            statuses: statuses.collect(),
            known_file: known.path.clone(),
            passed_known: passed_known.collect(),
            missing_known: if has_all_tests { matches.missing } else { Vec::new() },
            tolerance,
            is_selection,
            signal: None,
            page: None,
        }
    }

    pub(super) fn tests(&self) -> impl Iterator<Item = (&'a TestReport, Status)> {
        self.report.tests.iter().zip(self.statuses.iter().copied())
    }

    pub(super) fn tests_with(&self, wanted: Status) -> impl Iterator<Item = &'a TestReport> {
        self.tests().filter(move |(_, status)| *status == wanted).map(|(test, _)| test)
    }

    pub(super) fn names_with(&self, status: Status) -> Vec<&'a str> {
        self.tests_with(status).map(|test| test.name.as_str()).collect()
    }

    pub(super) fn conclusion(&self) -> Conclusion {
        let has_passed =
            |test: &TestReport| matches!(test.verdict, Verdict::Passed | Verdict::Flaky);
        if self.statuses.contains(&Status::New) {
            Conclusion::Failed
        } else if self.report.is_interrupted {
            Conclusion::Interrupted
        } else if self.report.tests.iter().any(has_passed) {
            Conclusion::Passed
        } else {
            Conclusion::NoVerdict
        }
    }

    pub(super) fn exit_code(&self) -> u8 {
        match self.conclusion() {
            Conclusion::Passed => 0,
            Conclusion::Failed => 1,
            Conclusion::NoVerdict => 2,
            Conclusion::Interrupted => self.signal.map_or(2, Signal::exit_code),
        }
    }
}

/// Returns whether a test fails only in waits with enough margin.
fn is_tolerated(test: &TestReport, tolerance: Option<Duration>) -> bool {
    let Some(tolerance) = tolerance else { return false };

    // Until its bisection has ended, a margin is only an upper bound.
    let has_margin = |finding: &Finding| {
        let margin = finding.margin_us.filter(|_| finding.cause == Cause::Wait && finding.is_done);
        margin.is_some_and(|margin| Duration::from_micros(margin) >= tolerance)
    };
    !test.findings.is_empty() && test.findings.iter().all(has_margin)
}
