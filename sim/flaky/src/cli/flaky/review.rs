//! A report, and the team's decisions on it: which of its failures are known or tolerated, and so whether the command fails.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use harness::{Conclusion, interrupt::Signal};

use super::known::KnownTests;
use crate::{Cause, Finding, Report, TestReport, Verdict};

/// The verdict on a test, after the user's excuses. Outputs list them in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Status {
    /// It is flaky, and has no excuse.
    New,
    Broken,
    Limited,
    NotRun,
    Known,
    Tolerated,
    Passed,
    Skipped,
}

impl Status {
    pub(super) const ALL: [Self; 8] = [
        Self::New,
        Self::Broken,
        Self::Limited,
        Self::NotRun,
        Self::Known,
        Self::Tolerated,
        Self::Passed,
        Self::Skipped,
    ];

    pub(super) fn label(self) -> &'static str {
        match self {
            Self::New => "flaky",
            Self::Broken => "broken",
            Self::Limited => "limited",
            Self::NotRun => "not run",
            Self::Known => "known",
            Self::Tolerated => "tolerated",
            Self::Passed => "passed",
            Self::Skipped => "skipped",
        }
    }
}

/// Returns the line by which the file of known tests names an error.
fn name_of_error(error: &str) -> &str {
    error.trim().lines().next().unwrap_or_default().trim_end()
}

pub(super) struct Review<'a> {
    pub(super) report: &'a Report,
    /// The status of each test of the report.
    statuses: Vec<Status>,
    /// The errors that fail the command, and those that are known.
    pub(super) new_errors: Vec<&'a str>,
    pub(super) known_errors: Vec<&'a str>,
    pub(super) known_file: PathBuf,
    /// The known tests that the suite does not have.
    pub(super) missing_known: Vec<String>,
    /// The known tests that have passed every run.
    pub(super) passed_known: Vec<&'a str>,
    pub(super) tolerance: Option<Duration>,
    /// Whether the user has chosen the tests, and so wants the rate of each.
    pub(super) is_selection: bool,
    /// Whether it is one of several shards. Another may have disturbed the tests that it has not.
    pub(super) is_shard: bool,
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
        let errors = report.errors.iter().map(String::as_str);
        let tests = report.tests.iter().map(|test| test.name.as_str());
        let names: BTreeSet<_> = tests.chain(errors.clone().map(name_of_error)).collect();
        let matches = known.compare(&names);
        let is_known = |test: &TestReport| matches.names.contains(&test.name);
        let (known_errors, new_errors) =
            errors.partition(|error| matches.names.contains(name_of_error(error)));

        let statuses = report.tests.iter().map(|test| match test.verdict {
            Verdict::Flaky | Verdict::Broken | Verdict::Limited if is_known(test) => Status::Known,
            Verdict::Flaky if is_tolerated(test, tolerance) => Status::Tolerated,
            Verdict::Flaky => Status::New,
            Verdict::Broken => Status::Broken,
            Verdict::Limited => Status::Limited,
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
            new_errors,
            known_errors,
            known_file: known.path.clone(),
            passed_known: passed_known.collect(),
            missing_known: if has_all_tests { matches.missing } else { Vec::new() },
            tolerance,
            is_selection,
            is_shard: false,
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

    /// Returns the lines with which the file of known tests would excuse all that can be excused.
    pub(super) fn names_to_excuse(&self) -> Vec<&'a str> {
        let tests =
            [Status::New, Status::Broken, Status::Limited].map(|status| self.names_with(status));
        let errors = self.new_errors.iter().map(|error| name_of_error(error));
        tests.into_iter().flatten().chain(errors).collect()
    }

    /// Returns the verdict of the command, given only a test with this status.
    pub(super) fn effect_of(&self, status: Status) -> Conclusion {
        match status {
            Status::New | Status::Broken => Conclusion::Failed,
            Status::NotRun if self.is_shard => Conclusion::Passed,
            Status::Limited | Status::NotRun => Conclusion::NoVerdict,
            Status::Known | Status::Tolerated | Status::Passed | Status::Skipped => {
                Conclusion::Passed
            }
        }
    }

    pub(super) fn conclusion(&self) -> Conclusion {
        let has = |effect| self.statuses.iter().any(|status| self.effect_of(*status) == effect);
        let has_failure = has(Conclusion::Failed) || !self.new_errors.is_empty();

        // A suite whose tests are all skipped, or hidden by a known error, has checked nothing.
        let has_run = |status: &Status| !matches!(status, Status::Skipped | Status::NotRun);
        let has_result = self.statuses.iter().any(has_run);
        let is_complete = self.report.is_complete() && has_result && !has(Conclusion::NoVerdict);
        Conclusion::of(has_failure, is_complete, self.signal)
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
