//! The verdict on each test, from its tally and the experiments on its failures.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use harness::Date;
use sim_image::text::file_name;

use super::{
    members::Member,
    tally::{Class, Purpose, Sighting, Tally, TestTally},
};
use crate::{
    diagnosis::{Case, Diagnosis, diagnose},
    exec::target::Target,
    options::{Meter, Options},
    plan::Plan,
    pool,
    pool::deadline_after,
    report::{Cause, Finding, Rate, Report, TestReport, Verdict},
    run::{record::Failure, snapshot::Snapshot, watcher::Watcher},
    saved::{Description, Saved},
    test_id::TestId,
    values::Values,
};

/// The time that the experiments on one test get while any is left. With less, none of very many tests would get a cause.
const MIN_SHARE: Duration = Duration::from_secs(20);

const UNTRACEABLE: &str =
    "fails whenever its source lines are traced, so no stall at a line has tested it";
const UNPROVEN_FIX: &str = "has had too few runs to show a fix of its saved failure";

pub(super) struct Judge<'a> {
    pub(super) options: &'a Options,
    pub(super) target: &'a Target,
    pub(super) date: Date,
    pub(super) meter: &'a Meter,
    pub(super) members: &'a [Member],
    pub(super) tally: &'a Tally,
    /// The saved failures of these tests, each with the position of its program.
    pub(super) saved: &'a [(usize, &'a Saved)],
    pub(super) has_prefix_cache: bool,
}

/// A test of the search.
struct Test<'a> {
    member: usize,
    id: TestId,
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
    /// The failure that keeps stalls at lines from a test that needs them.
    untraceable: Option<Failure>,
    remarks: Vec<String>,
    obstacles: Vec<String>,
}

impl Judge<'_> {
    /// Adds the tests to a report, and saves their failures.
    pub(super) fn complete(&self, report: &mut Report) {
        let tests = self.tests();
        let is_suspect = |test: &Test<'_>| test.tally.is_some_and(TestTally::is_suspect);
        let suspects = Vec::from_iter(tests.iter().filter(|test| is_suspect(test)));

        // Each test gets an equal share of the time that is left, so one that is hard to explain cannot starve the others.
        let deadline = deadline_after(self.options.experiment_time());
        let workers = self.options.jobs.min(suspects.len()).max(1);
        let begun = AtomicUsize::new(0);
        let examinations = pool::map(&suspects, workers, |test| {
            let left = suspects.len() - begun.fetch_add(1, Ordering::Relaxed);
            let time_left = deadline.saturating_duration_since(Instant::now());
            let share = (time_left / left.div_ceil(workers) as u32).max(MIN_SHARE.min(time_left));
            let examination = self.examine(test, share, self.options.jobs / workers.min(left));
            self.meter.update(|progress| progress.explained += 1);
            examination
        });

        let mut examinations = examinations.into_iter();
        for test in &tests {
            let examination = if is_suspect(test) { examinations.next() } else { None };
            let test_report = self.report_on(test, examination, report);

            // A runner's own failures are worth a line only if there are any.
            let is_extra =
                test.id == TestId::Whole && self.members[test.member].subject.has_single_tests;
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

            // A later run may have tests that the first has lacked, as after a set-up that has failed only there.
            let surveyed = &member.survey.names;
            let known: BTreeSet<_> = surveyed.iter().map(String::as_str).collect();
            let later = self.tally.names(index).filter(|name| !known.contains(name));
            let singles = surveyed.iter().map(String::as_str).chain(later).map(TestId::single);
            let wanted = singles.filter(|id| member.is_wanted(id));
            tests.extend(wanted.chain([TestId::Whole]).map(|id| Test {
                member: index,
                tally: self.tally.test(index, &id),
                is_focused: id.name().is_some_and(|name| focused.contains(name))
                    || !member.subject.has_single_tests,
                id,
            }));
        }
        tests
    }

    /// Runs the experiments on each distinct failure of a test.
    fn examine(&self, test: &Test<'_>, time: Duration, jobs: usize) -> Examination {
        let tally = test.tally.expect("a suspect has results");
        let deadline = deadline_after(time);

        let mut examination = Examination::default();
        for symptom in &tally.symptoms {
            let mut is_confirmed = false;
            for (class, sighting) in &symptom.sightings {
                if !is_confirmed {
                    let diagnosis = self.diagnose(test, *class, sighting, jobs, deadline);
                    is_confirmed = self.consider(test, sighting, diagnosis, &mut examination);
                }
                examination.failures += if is_confirmed { sighting.count } else { 0 };
            }
        }
        examination
    }

    fn diagnose(
        &self,
        test: &Test<'_>,
        class: Class,
        sighting: &Sighting,
        jobs: usize,
        deadline: Instant,
    ) -> Diagnosis {
        let Member { subject, survey, .. } = &self.members[test.member];
        let snapshot = (survey.shares_start && self.has_prefix_cache).then(Snapshot::default);
        let case = Case {
            watcher: Watcher { snapshot: snapshot.as_ref(), ..Watcher::new(subject, self.meter) },
            survey,
            test: &test.id,
            selectable: test
                .id
                .name()
                .filter(|_| subject.abilities.selects && class != Class::Behind),
            identity: &sighting.failure.identity(),
            failing: &sighting.example.plan,
            passing: test.tally.and_then(TestTally::passing_plan).expect("a suspect has passed"),
            tolerance: self.options.tolerance,
            date: self.date,
            jobs,
            deadline,
        };
        diagnose(case, &sighting.failure)
    }

    /// Adds a diagnosis to an examination, and returns whether its failure counts.
    fn consider(
        &self,
        test: &Test<'_>,
        sighting: &Sighting,
        diagnosis: Diagnosis,
        examination: &mut Examination,
    ) -> bool {
        let name = self.members[test.member].subject.full_name(&test.id);

        // The user's own command fails as the first run does, and a saved failure is a regression test. No limit of the search
        // excuses either.
        let is_required = matches!(sighting.example.purpose, Purpose::Survey | Purpose::Saved);
        match diagnosis {
            Diagnosis::Found(finding, plan) if is_required || self.is_wanted(&finding) => {
                examination.add(*finding, sighting.failure.identity(), *plan);
                return true;
            }
            Diagnosis::Found(..) | Diagnosis::Dismissed(None) => {}
            Diagnosis::Dismissed(Some(remark)) => examination.remarks.push(format!("{name} {remark}")),
            Diagnosis::Untraceable if test.is_focused => {
                examination.untraceable = Some(sighting.failure.clone());
            }
            // Without another thread or a timer, a stall at a line changes nothing.
            Diagnosis::Untraceable => examination.remarks.push(format!("{name} {UNTRACEABLE}")),
            Diagnosis::Unconfirmed => examination.obstacles.push(format!(
                "{name} may depend on the clock, but no time was left to confirm that; raise --shrink-time, or search it alone with --test"
            )),
        }
        false
    }

    /// The short stalls of a race can add up to a wait beyond the limit, and one disturbance can reach another's cause.
    fn is_wanted(&self, finding: &Finding) -> bool {
        let is_within_limit =
            finding.margin_us.is_none_or(|us| Duration::from_micros(us) <= self.options.max_delay);
        is_within_limit && self.options.wants(finding.cause)
    }

    fn report_on(
        &self,
        test: &Test<'_>,
        examination: Option<Examination>,
        whole: &mut Report,
    ) -> TestReport {
        let mut report = TestReport {
            name: self.members[test.member].subject.full_name(&test.id),
            verdict: Verdict::NotRun,
            rate: Rate::default(),
            saved_rate: self.saved_rates(test).next(),
            is_focused: test.is_focused,
            findings: Vec::new(),
            refused: Vec::new(),
        };
        let Some(tally) = test.tally else { return report };

        let failures = match &examination {
            Some(examination) => examination.failures,
            None => tally.failures(),
        };
        let limit = self.limit_of(test, tally, examination.as_ref());
        report.rate = Rate { failures, runs: tally.passes + failures };
        report.verdict = match (tally.passes, failures) {
            (0, 1..) => Verdict::Broken,
            (_, 1..) => Verdict::Flaky,
            _ if limit.is_some() => Verdict::Limited,
            (0, 0) if tally.is_skipped => Verdict::Skipped,
            (1.., 0) if tally.is_disturbed => Verdict::Passed,
            (_, 0) => Verdict::NotRun,
        };

        if let Some(examination) = examination {
            whole.not_checked.extend(examination.remarks);
            whole.obstacles.extend(examination.obstacles);
            for (finding, identity, plan) in examination.findings {
                let not_checked = &mut whole.not_checked;
                let finding = self.save(test, &report, finding, (&identity, plan), not_checked);
                report.findings.push(finding);
            }
        }

        let mut sightings = tally.symptoms.iter().flat_map(|symptom| symptom.sightings.values());
        report.findings.extend(match report.verdict {
            Verdict::Broken => sightings.next().map(|first| {
                Finding::of_failure(Cause::Unknown, "fails in every run", &first.failure)
            }),
            Verdict::Limited => limit,
            _ => None,
        });
        if matches!(report.verdict, Verdict::Flaky | Verdict::Broken | Verdict::Limited) {
            report.refused.clone_from(&tally.refused);
        }
        report
    }

    /// Describes what keeps a test from a pass, even if it has not failed.
    fn limit_of(
        &self,
        test: &Test<'_>,
        tally: &TestTally,
        examination: Option<&Examination>,
    ) -> Option<Finding> {
        let finding = |summary: &str, failure: &Failure| {
            Some(Finding::of_failure(Cause::Unknown, summary, failure))
        };
        let untraceable = examination.and_then(|examination| examination.untraceable.as_ref());
        let lacks_runs =
            |rate: Rate| tally.passes < self.options.shard.share_of(rate.passes_to_refute());

        if let Some(limit) = &tally.limit {
            finding("meets a limit of the simulation", limit)
        } else if let Some(failure) = untraceable {
            finding(&format!("{UNTRACEABLE}; search it with --no-breakpoints"), failure)
        } else if tally.passes == 0 && tally.is_skipped && !tally.refused.is_empty() {
            // With its server, which the host may have, it would run.
            finding("skipped after a refused connection", &Failure::new("", None, false))
        } else if tally.passes > 0 && self.saved_rates(test).any(lacks_runs) {
            let advice = "raise --time or --seeds, or delete its file";
            finding(UNPROVEN_FIX, &Failure::new(advice, None, false))
        } else {
            None
        }
    }

    fn saved_rates(&self, test: &Test<'_>) -> impl Iterator<Item = Rate> {
        let is_own = move |(member, saved): &&(usize, &Saved)| {
            *member == test.member && saved.test == test.id
        };
        self.saved.iter().filter(is_own).map(|(_, saved)| saved.rate)
    }

    fn save(
        &self,
        test: &Test<'_>,
        report: &TestReport,
        finding: Finding,
        (identity, plan): (&str, Plan),
        not_checked: &mut Vec<String>,
    ) -> Finding {
        let Some(directory) = &self.options.directory else { return finding };

        // A short search must not replace the rate of a longer one, with which a fix is compared.
        let saved_rates = self.saved_rates(test);
        let rate =
            saved_rates.chain([report.rate]).max_by_key(|rate| rate.runs).unwrap_or(report.rate);

        // A replay has no first run from which to learn the declared order.
        let subject = &self.members[test.member].subject;
        let plan = plan.with_selection(subject.with_predecessors(&plan.selection));
        let description = Description {
            program: subject.program.label.as_deref(),
            test: &test.id,
            cause: finding.cause,
            summary: &finding.summary,
            identity,
            rate,
        };

        let values = Values::of(self.target);
        let saved =
            Saved::new(&description, self.target, plan).with_texts(|text| values.hide(text));
        match saved.write(directory, &values.hide(&report.name)) {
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
