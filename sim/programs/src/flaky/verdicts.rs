//! The verdict on each test, from its tally and the experiments on its failures.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use harness::Date;

use super::{
    diagnosis::{Case, Diagnosis, diagnose},
    options::{Meter, Options},
    origin::Origin,
    plan::Plan,
    record::WHOLE,
    report::{Cause, Finding, Rate, Report, TestReport, Verdict},
    saved::{Description, Saved},
    subject::Subject,
    survey::Survey,
    tally::{Tally, TestTally},
    watcher::Watcher,
};
use crate::{
    exec::{parallel, race::deadline_after, runner::interface::Tests, target::Target},
    text::file_name,
};

/// The time that the experiments on one test get while any is left. With less, none of very many tests would get a cause.
const MIN_SHARE: Duration = Duration::from_secs(20);

/// A program of the search.
pub(super) struct Member {
    pub(super) subject: Subject,
    pub(super) survey: Survey,
    /// The tests that `--test` names, if it is given.
    pub(super) wanted: Option<BTreeSet<String>>,
}

impl Member {
    pub(super) fn is_wanted(&self, test: &str) -> bool {
        self.wanted.as_ref().is_none_or(|wanted| wanted.contains(test))
    }

    /// Drops the tests of a saved plan that the program no longer has.
    pub(super) fn without_missing_tests(&self, plan: &Plan) -> Plan {
        let Tests::Only(tests) = &plan.selection.tests else { return plan.clone() };
        let names = BTreeSet::from_iter(&self.survey.names);
        let kept = Vec::from_iter(tests.iter().filter(|test| names.contains(test)).cloned());
        plan.with_tests(if kept.is_empty() { Tests::All } else { Tests::Only(kept) })
    }
}

pub(super) struct Judge<'a> {
    pub(super) options: &'a Options,
    pub(super) target: &'a Target,
    pub(super) date: Date,
    pub(super) meter: &'a Meter,
    pub(super) members: &'a [Member],
    pub(super) tally: &'a Tally,
    /// The saved failures of these tests, each with the position of its program.
    pub(super) saved: &'a [(usize, &'a Saved)],
}

/// A test of the search.
#[derive(Clone, Copy)]
struct Test<'a> {
    member: usize,
    name: &'a str,
    tally: Option<&'a TestTally>,
    is_focused: bool,
}

/// The result of the experiments on one test.
#[derive(Default)]
struct Examination {
    /// Each with the identity of its failure, and the plan that repeats that.
    findings: Vec<(Finding, String, Plan)>,
    /// The number of runs whose failures have those causes.
    failures: u64,
    remarks: Vec<String>,
}

impl Judge<'_> {
    /// Adds the tests to a report, and saves their failures.
    pub(super) fn complete(&self, report: &mut Report) {
        let tests = self.tests();
        let is_suspect = |test: &Test<'_>| test.tally.is_some_and(TestTally::is_suspect);
        let suspects = Vec::from_iter(tests.iter().copied().filter(is_suspect));

        // Each test gets an equal share of the time that is left, so one that is hard to explain cannot starve the others.
        let deadline = deadline_after(self.options.experiment_time());
        let workers = self.options.jobs.min(suspects.len()).max(1);
        let begun = AtomicUsize::new(0);
        let examinations = parallel::map(&suspects, workers, |test| {
            let left = suspects.len() - begun.fetch_add(1, Ordering::Relaxed);
            let time_left = deadline.saturating_duration_since(Instant::now());
            let share = (time_left / left.div_ceil(workers) as u32).max(MIN_SHARE.min(time_left));
            let examination = self.examine(*test, share, self.options.jobs / workers.min(left));
            self.meter.update(|progress| progress.explained += 1);
            examination
        });

        let mut examinations = examinations.into_iter();
        for test in tests {
            let examination = if is_suspect(&test) { examinations.next() } else { None };
            let test_report = self.report_on(test, examination, &mut report.not_checked);

            // A runner's own failures are worth a line only if there are any.
            let is_extra = test.name == WHOLE && self.members[test.member].subject.has_single_tests;
            if !is_extra || !test_report.findings.is_empty() {
                report.tests.push(test_report);
            }
        }
    }

    fn tests(&self) -> Vec<Test<'_>> {
        let mut tests = Vec::new();
        for (index, member) in self.members.iter().enumerate() {
            let focused = member.survey.profiles.iter().filter(|profile| profile.is_focused);
            let focused = BTreeSet::from_iter(focused.map(|profile| profile.name.as_str()));

            let names = member.survey.names.iter().map(String::as_str).chain([WHOLE]);
            tests.extend(names.filter(|name| member.is_wanted(name)).map(|name| Test {
                member: index,
                name,
                tally: self.tally.test(index, name),
                is_focused: focused.contains(name) || !member.subject.has_single_tests,
            }));
        }
        tests
    }

    /// Runs the experiments on each distinct failure of a test.
    fn examine(&self, test: Test<'_>, time: Duration, jobs: usize) -> Examination {
        let tally = test.tally.expect("a suspect has results");
        let Member { subject, survey, .. } = &self.members[test.member];
        let shares_start = survey.shares_start && self.options.has_prefix_cache;
        let deadline = deadline_after(time);

        let mut examination = Examination::default();
        for symptom in &tally.symptoms {
            let mut is_confirmed = false;
            for sighting in symptom.sightings.values() {
                if !is_confirmed {
                    let origin = shares_start.then(Origin::default);
                    let case = Case {
                        watcher: Watcher {
                            origin: origin.as_ref(),
                            ..Watcher::new(subject, self.meter)
                        },
                        test: test.name,
                        identity: &sighting.failure.identity(),
                        failing: &sighting.example.plan,
                        passing: tally.passing_plan().expect("a suspect has passed"),
                        date: self.date,
                        jobs,
                        deadline,
                    };
                    is_confirmed = match diagnose(case, &sighting.failure) {
                        Diagnosis::Found(finding, plan) if self.is_wanted(&finding) => {
                            examination.add(*finding, case.identity.into(), *plan);
                            true
                        }
                        Diagnosis::Found(..) => false,
                        Diagnosis::Dismissed(remark) => {
                            examination.remarks.extend(remark.map(|remark| {
                                format!("{} {remark}", subject.full_name(test.name))
                            }));
                            false
                        }
                    };
                }
                examination.failures += if is_confirmed { sighting.count } else { 0 };
            }
        }
        examination
    }

    /// The short stalls of a race can add up to a wait beyond the limit, and one disturbance can reach another's cause.
    fn is_wanted(&self, finding: &Finding) -> bool {
        let is_within_limit =
            finding.margin_us.is_none_or(|us| Duration::from_micros(us) <= self.options.max_delay);
        is_within_limit
            && (finding.cause == Cause::Unknown || self.options.causes.contains(&finding.cause))
    }

    fn report_on(
        &self,
        test: Test<'_>,
        examination: Option<Examination>,
        not_checked: &mut Vec<String>,
    ) -> TestReport {
        let is_own =
            |(member, saved): &&(usize, &Saved)| *member == test.member && saved.test == test.name;
        let mut report = TestReport {
            name: self.members[test.member].subject.full_name(test.name),
            verdict: Verdict::NotRun,
            rate: Rate::default(),
            saved_rate: self.saved.iter().find(is_own).map(|(_, saved)| saved.rate),
            is_focused: test.is_focused,
            findings: Vec::new(),
            refused: Vec::new(),
        };
        let Some(tally) = test.tally else { return report };

        let mut sightings = tally.symptoms.iter().flat_map(|symptom| symptom.sightings.values());
        let failures = match &examination {
            Some(examination) => examination.failures,
            None => tally.failures(),
        };
        report.rate = Rate { failures, runs: tally.passes + failures };
        report.verdict = match (tally.passes, failures) {
            (0, 0) if tally.is_skipped => Verdict::Skipped,
            (0, 0) => Verdict::NotRun,
            (0, _) => Verdict::Broken,
            (_, 0) => Verdict::Passed,
            _ => Verdict::Flaky,
        };

        if let Some(examination) = examination {
            not_checked.extend(examination.remarks);
            for (finding, identity, plan) in examination.findings {
                let finding = self.save(test, &report, finding, (&identity, plan), not_checked);
                report.findings.push(finding);
            }
        } else if let Some(first) = sightings.next() {
            report.findings.push(Finding::of_failure(
                Cause::Unknown,
                "fails in every run here",
                &first.failure,
            ));
            report.refused.clone_from(&tally.refused);
        }
        report
    }

    fn save(
        &self,
        test: Test<'_>,
        report: &TestReport,
        finding: Finding,
        (identity, plan): (&str, Plan),
        not_checked: &mut Vec<String>,
    ) -> Finding {
        let Some(directory) = &self.options.directory else { return finding };

        // A short search must not replace the rate of a longer one, with which a fix is compared.
        let is_own =
            |(member, saved): &&(usize, &Saved)| *member == test.member && saved.test == test.name;
        let saved_rates = self.saved.iter().filter(is_own).map(|(_, saved)| saved.rate);
        let rate =
            saved_rates.chain([report.rate]).max_by_key(|rate| rate.runs).unwrap_or(report.rate);
        let description = Description {
            program: self.members[test.member].subject.program.label.as_deref(),
            test: test.name,
            cause: finding.cause,
            summary: &finding.summary,
            identity,
            rate,
        };

        match Saved::new(&description, self.target, plan).write(directory, &report.name) {
            Ok(path) => Finding { file: Some(path), ..finding },
            Err(error) => {
                not_checked
                    .push(format!("cannot save a failure in {}: {error}", file_name(directory)));
                finding
            }
        }
    }
}

impl Examination {
    /// Keeps one finding for each cause: the first, or the wait with the least margin. One with a cause outranks one without.
    fn add(&mut self, finding: Finding, identity: String, plan: Plan) {
        if finding.cause == Cause::Unknown && !self.findings.is_empty() {
            return;
        }

        let is_worse = |other: &Finding| {
            let has_greater_margin =
                finding.margin_us.is_some_and(|us| other.margin_us.is_none_or(|other| us < other));
            other.cause == Cause::Unknown || other.cause == finding.cause && has_greater_margin
        };
        self.findings.retain(|(other, ..)| !is_worse(other));
        if self.findings.iter().all(|(other, ..)| other.cause != finding.cause) {
            self.findings.push((finding, identity, plan));
        }
    }
}
