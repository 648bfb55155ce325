//! The steps of a search: the survey, the saved failures, the runs with disturbances, and the verdicts.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use harness::{Date, interrupt, low_level::text::count};

use super::{
    lanes::{self, Source},
    options::{Meter, Options, Phase},
    origin::Origin,
    plan::{Plan, derive},
    queue::Queue,
    record::{WHOLE, identity_of},
    report::{Cause, Report, TestReport, Verdict},
    saved::Saved,
    subject::{self, Subject},
    survey::{self, Survey},
    tally::{Tally, TestTally},
    verdicts::{Judge, Member},
    watcher::{Abandoned, Watcher},
};
use crate::{
    exec::{
        parallel,
        race::deadline_after,
        runner::{NO_TEST, Remarks, interface::Tests},
        target::Target,
    },
    supervision::stall::MAX_DELAY,
    text::{excerpt, file_name, unknown},
};

/// An error that lists the names of all tests may have this many.
const MAX_LISTED_NAMES: usize = 10;
/// The lines of its output that the error of a command without tests quotes.
const MAX_QUOTED_LINES: usize = 15;

/// A test must fail this many runs to count as broken. One that fails half of its runs does so once in 256 searches.
const MIN_RUNS_OF_BROKEN: u64 = 8;
/// In a family, one run in this many has its runner's teardown, which can cost more than a test. A family gets about as many times
/// more runs than cold starts would give it, so teardowns are hardly rarer than with those.
const TEARDOWN_INTERVAL: u64 = 8;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Searches a suite. After a signal, it returns the results so far.
pub(crate) fn search(
    options: &Options,
    remarks: Remarks<'_>,
    meter: &Meter,
) -> Result<Report, String> {
    if options.max_delay > MAX_DELAY {
        return Err(format!("a delay may last at most {} minutes", MAX_DELAY.as_secs() / 60));
    }
    let given_date = Date::from_environment().map_err(|error| error.to_string());
    let given_date = options.date.map_or(given_date, |date| Ok(Some(date)))?;
    let saved = options.directory.as_deref().map(Saved::read_all).transpose()?.unwrap_or_default();

    let target = subject::with_command(&options.target, remarks)?;
    let (suite, subjects) = subject::prepare(&target, options.directory.as_deref(), remarks)?;

    // The default follows the build, which may create a certificate.
    let date = given_date.unwrap_or_else(Date::tomorrow);
    let search = Search { options, target: &target, date, meter, started: Instant::now() };
    let mut report = Report {
        runner: suite.runner.as_ref().map_or("command", |runner| runner.name()).into(),
        command: target.command.clone(),
        date,
        runs: 0,
        starts: 0,
        hash: 0,
        seconds: 0.0,
        is_interrupted: false,
        tests: Vec::new(),
        errors: Vec::new(),
        not_checked: Vec::new(),
    };

    meter.update(|progress| progress.phase = Phase::Survey);
    match search.survey(subjects) {
        Ok(members) => search.run(&members, &saved, &mut report),
        Err(Abandoned::Cancelled) => {}
        Err(Abandoned::Error(error)) => return Err(error),
    }
    report.is_interrupted = interrupt::received().is_some();
    Ok(report)
}

/// A pass of the first run alone is no evidence against flakiness, so it must not look like a verdict.
fn note_undisturbed(report: &mut Report, has_no_other_run: bool) {
    let is_undisturbed = |test: &&mut TestReport| {
        test.verdict == Verdict::Passed && (test.rate.runs == 1 || has_no_other_run)
    };
    let undisturbed = Vec::from_iter(report.tests.iter_mut().filter(is_undisturbed));
    if undisturbed.is_empty() {
        return;
    }

    let tests = count(undisturbed.len(), "test");
    report.not_checked.insert(
        0,
        format!(
            "{tests} had no run with a disturbance; raise --time or --seeds, or name fewer tests"
        ),
    );
    for test in undisturbed.into_iter().filter(|_| has_no_other_run) {
        test.verdict = Verdict::NotRun;
    }
}

struct Search<'a> {
    options: &'a Options,
    target: &'a Target,
    date: Date,
    meter: &'a Meter,
    started: Instant,
}

impl Search<'_> {
    fn watcher<'s>(&'s self, subject: &'s Subject, deadline: Option<Instant>) -> Watcher<'s> {
        Watcher { deadline, ..Watcher::new(subject, self.meter) }
    }

    /// Runs each test once, however long that takes, and returns the programs that have a wanted test.
    fn survey(&self, subjects: Vec<Subject>) -> Result<Vec<Member>, Abandoned> {
        let options = self.options;
        let baseline = Plan::baseline(self.date);
        let lists = parallel::map(&subjects, options.jobs, |subject| {
            let needs_list = subject.abilities.lists_separately || options.test.is_some();
            if needs_list {
                survey::list(self.watcher(subject, None), &baseline)
            } else {
                Ok(Vec::new())
            }
        });
        let lists: Vec<_> = lists.into_iter().collect::<Result<_, _>>()?;

        // A program that lists its tests runs only the wanted ones.
        let listed = Vec::from_iter(subjects.iter().zip(&lists));
        let wanted = self.wanted(listed.iter().map(|(subject, names)| (*subject, &names[..])));
        let surveys = parallel::map(
            &Vec::from_iter(listed.iter().zip(&wanted)),
            options.jobs,
            |((subject, names), wanted)| {
                let is_listed = subject.abilities.lists_separately || !names.is_empty();
                let tests = match wanted {
                    _ if is_listed && names.is_empty() && subjects.len() > 1 => return Ok(None),
                    Some(wanted) if is_listed && wanted.is_empty() => return Ok(None),
                    Some(wanted) if is_listed => Tests::Only(wanted.iter().cloned().collect()),
                    _ => Tests::All,
                };
                Survey::take(
                    self.watcher(subject, None),
                    &baseline.with_tests(tests),
                    names.to_vec(),
                )
                .map(Some)
            },
        );

        let mut all_names = Vec::from_iter(
            listed
                .iter()
                .flat_map(|(subject, names)| names.iter().map(|name| subject.full_name(name))),
        );
        let mut members = Vec::new();
        for (mut subject, survey) in subjects.into_iter().zip(surveys) {
            let Some(survey) = survey? else { continue };
            let errors = survey.runs.iter().flat_map(|(_, record)| &record.errors);
            subject.known_errors = errors.map(|error| identity_of(error)).collect();
            all_names.extend(survey.names.iter().map(|name| subject.full_name(name)));
            members.push(Member { subject, survey, wanted: None });
        }

        let wanted =
            self.wanted(members.iter().map(|member| (&member.subject, &member.survey.names[..])));
        for (member, wanted) in members.iter_mut().zip(wanted) {
            member.wanted = wanted;
        }
        self.check_tests(&members, &all_names).map_err(Abandoned::Error)?;
        members.retain(|member| member.wanted.as_ref().is_none_or(|wanted| !wanted.is_empty()));

        if options.causes.contains(&Cause::Clock) {
            for Member { subject, survey, wanted } in &mut members {
                let is_wanted =
                    |name: &str| wanted.as_ref().is_none_or(|wanted| wanted.contains(name));
                survey.profile_clock(self.watcher(subject, None), is_wanted)?;
            }
        }
        Ok(members)
    }

    /// Returns the tests of each program that `--test` names: those with that very name, or else all that contain it.
    fn wanted<'s>(
        &self,
        programs: impl Iterator<Item = (&'s Subject, &'s [String])> + Clone,
    ) -> Vec<Option<BTreeSet<String>>> {
        let Some(pattern) = &self.options.test else { return programs.map(|_| None).collect() };
        let matching = |matches: &dyn Fn(&str, &str) -> bool| {
            Vec::from_iter(programs.clone().map(|(subject, names)| {
                let whole = (!subject.has_single_tests).then_some(WHOLE);
                let names = names.iter().map(String::as_str).chain(whole);
                let names = names.filter(|name| matches(name, &subject.full_name(name)));
                Some(names.map(String::from).collect::<BTreeSet<_>>())
            }))
        };

        let exact = matching(&|name, full_name| name == pattern || full_name == pattern);
        if exact.iter().flatten().any(|names| !names.is_empty()) {
            return exact;
        }
        matching(&|_, full_name| full_name.contains(pattern))
    }

    /// Fails if there is no test to search, with the likeliest cause.
    fn check_tests(&self, members: &[Member], all_names: &[String]) -> Result<(), String> {
        let is_wanted =
            |member: &Member| member.wanted.as_ref().is_none_or(|wanted| !wanted.is_empty());
        if let Some(pattern) = &self.options.test
            && !all_names.is_empty()
            && !members.iter().any(is_wanted)
        {
            let mut names = Vec::from_iter(BTreeSet::from_iter(
                all_names.iter().map(|name| excerpt(name.as_bytes())),
            ));
            names.sort_by_cached_key(|name| {
                strsim::levenshtein(name, pattern)
                    .saturating_sub(name.len().abs_diff(pattern.len()))
            });
            let nearest = names.iter().take(MAX_LISTED_NAMES).map(String::as_str);
            return Err(format!("--test: {}", unknown("test", pattern, nearest)));
        }

        let has_test = |member: &Member| {
            !member.subject.has_single_tests || !member.survey.profiles.is_empty()
        };
        if members.iter().any(|member| is_wanted(member) && has_test(member)) {
            return Ok(());
        }

        let mut message = NO_TEST.to_owned();
        if let Some((_, record)) = members.iter().flat_map(|member| &member.survey.runs).next() {
            let lines = Vec::from_iter(record.errors.first().unwrap_or(&record.output).lines());
            if record.errors.is_empty() {
                message += &format!("; {}", record.ending);
            }
            for line in &lines[lines.len().saturating_sub(MAX_QUOTED_LINES)..] {
                message += &format!("\n  {}", excerpt(line.as_bytes()));
            }
        }
        Err(message)
    }

    fn run(&self, members: &[Member], saved: &[(PathBuf, Saved)], report: &mut Report) {
        let tally = Mutex::new(Tally::default());
        for (index, member) in members.iter().enumerate() {
            for (plan, record) in &member.survey.runs {
                // An error that is set aside must not count against the program.
                let is_counted = |name: &str| {
                    member.is_wanted(name) && (name != WHOLE || record.errors.is_empty())
                };
                lock(&tally).add(index, 0, plan, record, is_counted);
                report.errors.extend(record.errors.iter().cloned());
            }
        }
        report.errors.dedup();

        self.meter.update(|progress| progress.phase = Phase::Search);
        let surveyed = lock(&tally).runs;
        let saved = self.replay_saved(saved, members, &tally);
        self.disturb(members, &tally);
        let is_undisturbed = lock(&tally).runs == surveyed;
        parallel::map(
            &Vec::from_iter(members.iter().enumerate()),
            self.options.jobs,
            |(index, member)| {
                self.retry_failing(*index, member, &tally);
            },
        );

        let tally = tally.into_inner().unwrap_or_else(PoisonError::into_inner);
        report.runs = tally.runs;
        report.starts = tally.starts;
        report.hash = tally.hash;
        report.seconds = self.started.elapsed().as_secs_f64();
        report.not_checked.clone_from(&tally.not_checked);

        self.meter.update(|progress| progress.phase = Phase::Experiments);
        let judge = Judge {
            options: self.options,
            target: self.target,
            date: self.date,
            meter: self.meter,
            members,
            tally: &tally,
            saved: &saved,
        };
        judge.complete(report);
        note_undisturbed(report, is_undisturbed);
    }

    /// Runs the saved failures of these tests, and returns them with the positions of their programs.
    fn replay_saved<'s>(
        &self,
        saved: &'s [(PathBuf, Saved)],
        members: &[Member],
        tally: &Mutex<Tally>,
    ) -> Vec<(usize, &'s Saved)> {
        let mut own = Vec::new();
        for (path, saved) in saved {
            match self.member_of(saved, members) {
                Some(index) => own.push((index, saved)),
                None if self.options.test.is_none()
                    && saved.target.command == self.target.command =>
                {
                    lock(tally).note_gap(format!(
                        "{}, whose test no longer exists; delete it",
                        file_name(path)
                    ));
                }
                None => {}
            }
        }

        parallel::map(&own, self.options.jobs, |(index, saved)| {
            let member = &members[*index];
            let plan = member.without_missing_tests(&saved.plan);
            self.run_plan(*index, member, 0, plan, self.watcher(&member.subject, None), tally);
        });
        own
    }

    /// Gives the tests that have only failed some further runs. One that hangs is costly, so its lanes have had few.
    fn retry_failing(&self, index: usize, member: &Member, tally: &Mutex<Tally>) {
        let deadline = deadline_after(self.options.experiment_time() / 2);
        for round in 0..MIN_RUNS_OF_BROKEN {
            let is_doubtful = |name: &&String| {
                let failures = lock(tally)
                    .test(index, name)
                    .filter(|test| test.passes == 0)
                    .map(TestTally::failures);
                failures.is_some_and(|count| (1..MIN_RUNS_OF_BROKEN).contains(&count))
            };
            let whole = [WHOLE.to_owned()];
            let has_doubtful_whole = whole.iter().any(|name| is_doubtful(&name));
            let doubtful =
                Vec::from_iter(member.survey.reported.iter().filter(is_doubtful).cloned());
            if doubtful.is_empty() && !has_doubtful_whole {
                return;
            }

            let is_selected = member.subject.abilities.selects && !has_doubtful_whole;
            let plan = Plan::baseline(self.date).with_tests(if is_selected {
                Tests::Only(doubtful)
            } else {
                Tests::All
            });
            let plan =
                plan.all_redrawn(derive(self.options.seed, &format!("retry {round}")), self.date);
            let watcher = self.watcher(&member.subject, Some(deadline));
            self.run_plan(index, member, u64::MAX, plan, watcher, tally);
        }
    }

    /// Returns the position of the program that has the test of a saved failure, if that is wanted.
    fn member_of(&self, saved: &Saved, members: &[Member]) -> Option<usize> {
        members.iter().position(|member| {
            let has_test = if saved.test == WHOLE {
                saved.target.command == self.target.command
            } else {
                member.survey.names.contains(&saved.test)
            };
            member.subject.program.label == saved.program
                && has_test
                && member.is_wanted(&saved.test)
        })
    }

    fn run_plan(
        &self,
        index: usize,
        member: &Member,
        position: u64,
        plan: Plan,
        watcher: Watcher<'_>,
        tally: &Mutex<Tally>,
    ) {
        let mut runs = Vec::new();
        let result = survey::run_all(watcher, plan, &member.survey.reported, &mut runs);

        let mut tally = lock(tally);
        for (plan, record) in &runs {
            tally.add(index, position, plan, record, |name| member.is_wanted(name));
        }
        if let Err(Abandoned::Error(error)) = result {
            tally.note_gap(format!("a run has no result: {error}"));
        }
        self.meter.update(|progress| {
            progress.runs = tally.runs;
            progress.suspects = tally.suspects;
        });
    }

    /// Runs the plans of the lanes until the budget is spent.
    fn disturb(&self, members: &[Member], tally: &Mutex<Tally>) {
        let options = self.options;
        let sources = Vec::from_iter(members.iter().map(|member| Source {
            options,
            date: self.date,
            subject: &member.subject,
            survey: &member.survey,
        }));
        let lanes = lanes::all(&sources, &|index, name| members[index].is_wanted(name));
        let queue = Mutex::new(Queue::new(&lanes, options));

        // A long first run must not leave the search without any time.
        let time_left =
            |limit: Duration| limit.saturating_sub(self.started.elapsed()).max(limit / 2);
        let deadline = options.time_limit().map(time_left).map(deadline_after);
        let has_time = || {
            deadline.is_none_or(|deadline| Instant::now() < deadline)
                && interrupt::received().is_none()
        };
        parallel::map(&vec![(); options.jobs], options.jobs, |()| {
            while has_time() {
                let Some(ticket) = lock(&queue).next() else { break };
                let lane = &lanes[ticket.lane];
                let member = &members[lane.subject];
                let is_shared = lane.families.size(ticket.family) > 1;
                let origin = (is_shared && options.has_prefix_cache).then(Origin::default);

                let began = Instant::now();
                let runs = (ticket.position..).zip(ticket.numbers.clone());
                for (position, number) in runs.take_while(|_| has_time()) {
                    let plan = sources[lane.subject].plan(lane, ticket.lane, ticket.family, number);
                    let watcher = Watcher {
                        origin: origin.as_ref(),
                        skips_teardown: is_shared && !number.is_multiple_of(TEARDOWN_INTERVAL),
                        ..self.watcher(&member.subject, deadline)
                    };
                    self.run_plan(lane.subject, member, position, plan, watcher, tally);
                }
                lock(&queue).charge(&ticket, began.elapsed());
            }
        });
    }
}
