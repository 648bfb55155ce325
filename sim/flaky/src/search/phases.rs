//! The steps of a search: the survey, the saved failures, the runs with disturbances, and the verdicts.

use std::{
    path::PathBuf,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use harness::{Date, interrupt};
use sim_image::text::file_name;
use sim_linux::supervision::stall::MAX_DELAY;

use super::{
    lanes::{
        Lane, Source, {self},
    },
    members::{
        Member, {self},
    },
    preparation::{
        Prepared, {self},
    },
    queue::Queue,
    tally::{Purpose, Tally},
    verdicts::Judge,
};
use crate::{
    exec::{
        race::deadline_after,
        runner::{Remarks, interface::Tests},
        target::Target,
    },
    options::{Meter, Options, Phase, Shard},
    plan::{Plan, derive},
    pool,
    report::{Rate, Report},
    run::{
        record::{Record, WHOLE},
        snapshot::Origin,
        watcher::Watcher,
    },
    saved::Saved,
    series::Series,
    values::Values,
};

/// A test must fail this many runs to count as broken. One that fails half of its runs does so once in 256 searches.
const MIN_RUNS_OF_BROKEN: u64 = 8;
/// In a family, one run in this many has its runner's teardown, which can cost more than a test. A family gets about as many times
/// more runs than cold starts would give it, so teardowns are hardly rarer than with those.
const TEARDOWN_INTERVAL: u64 = 8;
/// The runs that a test gets to show a fix, at most. A search without a time limit must end, whatever rate a file claims.
const MAX_FIX_RUNS: u64 = 10_000;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The inputs of a search that can be invalid. They are read before the build, so that a mistake need not wait for that.
pub(crate) struct Inputs {
    date: Option<Date>,
    pub(crate) saved: Vec<(PathBuf, Saved)>,
}

impl Inputs {
    pub(crate) fn read(options: &Options) -> Result<Self, String> {
        if options.max_delay > MAX_DELAY {
            return Err(format!("a delay may last at most {} minutes", MAX_DELAY.as_secs() / 60));
        }
        let date = match options.date {
            Some(date) => Some(date),
            None => Date::from_environment().map_err(|error| error.to_string())?,
        };
        let saved = options.directory.as_deref().map(Saved::read_all).transpose()?;

        let values = Values::of(&options.target);
        let restore =
            |(path, saved): (_, Saved)| (path, saved.with_texts(|text| values.restore(text)));
        Ok(Self { date, saved: saved.into_iter().flatten().map(restore).collect() })
    }
}

/// Searches a suite. After a signal, it returns the results so far.
pub(crate) fn search(
    options: &Options,
    remarks: Remarks<'_>,
    meter: &Meter,
) -> Result<Report, String> {
    let inputs = Inputs::read(options)?;
    let target = preparation::with_command(&options.target, remarks)?;
    let prepared = preparation::prepare(&target, options.directory.as_deref(), remarks)?;

    // This starts an interpreter that the command chooses, so a replay does without it.
    for suite in &prepared.suites {
        if let Some(runner) = &suite.runner {
            runner.warm_up(&suite.programs[0].invocation, remarks);
        }
    }
    search_prepared(options, &inputs, &target, prepared, meter)
}

/// Searches the programs that have been built for a target.
pub(crate) fn search_prepared(
    options: &Options,
    inputs: &Inputs,
    target: &Target,
    prepared: Prepared,
    meter: &Meter,
) -> Result<Report, String> {
    let Prepared { runner, subjects, failures, suites: _suites } = prepared;

    // The default follows the build, which may create a certificate.
    let date = inputs.date.unwrap_or_else(Date::tomorrow);
    let started = Instant::now();
    meter.update(|progress| progress.phase = Phase::Survey);
    let members = &members::survey(subjects, !failures.is_empty(), options, date, meter)?;

    meter.update(|progress| progress.phase = Phase::Search);
    let search = Search {
        options,
        date,
        meter,
        members,
        tally: Mutex::new(Tally::new(members)),
        has_prefix_cache: AtomicBool::new(options.has_prefix_cache),
    };
    let saved = search.replay_saved(&inputs.saved, target);
    search.disturb(started);
    search.disturb_dependent_tests();
    search.retry_failing();
    search.check_fixes(&saved);

    let has_prefix_cache = search.has_prefix_cache.into_inner();
    let mut tally = search.tally.into_inner().unwrap_or_else(PoisonError::into_inner);
    let errors = tally.settle(members);
    let mut report = Report {
        runner,
        command: target.command.clone(),
        date,
        runs: tally.runs,
        starts: tally.starts,
        hash: tally.hash,
        seconds: started.elapsed().as_secs_f64(),
        is_interrupted: false,
        tests: Vec::new(),
        errors: [failures, errors].concat(),
        obstacles: tally.obstacles.clone(),
        not_checked: tally.not_checked.clone(),
    };

    meter.update(|progress| {
        progress.phase = Phase::Experiments;
        progress.suspects = tally.suspects();
    });
    let tally = &tally;
    Judge { options, target, date, meter, members, tally, saved: &saved, has_prefix_cache }
        .complete(&mut report);
    report.is_interrupted = interrupt::received().is_some();
    Ok(report)
}

struct Search<'a> {
    options: &'a Options,
    date: Date,
    meter: &'a Meter,
    members: &'a [Member],
    tally: Mutex<Tally>,
    /// It is turned off once a run from a snapshot has differed from its cold start.
    has_prefix_cache: AtomicBool,
}

impl Search<'_> {
    fn watcher(&self, member: usize, deadline: Option<Instant>) -> Watcher<'_> {
        Watcher { deadline, ..Watcher::new(&self.members[member].subject, self.meter) }
    }

    fn positions(&self) -> Vec<usize> {
        (0..self.members.len()).collect()
    }

    /// Runs the saved failures of these tests, and returns them with the positions of their programs.
    fn replay_saved<'s>(
        &self,
        saved: &'s [(PathBuf, Saved)],
        target: &Target,
    ) -> Vec<(usize, &'s Saved)> {
        let mut own = Vec::new();
        for (path, saved) in saved {
            let has_same_command = saved.target.command == target.command;
            let has_test = |member: &Member| {
                let is_known = if saved.test == WHOLE {
                    has_same_command
                } else {
                    member.survey.names.contains(&saved.test)
                };
                member.subject.program.label == saved.program
                    && is_known
                    && member.is_wanted(&saved.test)
            };

            match self.members.iter().position(has_test) {
                Some(_) if !self.options.wants(saved.cause) => {
                    let gap = format!("{}, whose cause --causes leaves out", file_name(path));
                    lock(&self.tally).note_gap(gap);
                }
                Some(index) => own.push((index, saved)),
                None if self.options.test.is_none() && has_same_command => {
                    let gap =
                        format!("{}, whose test no longer exists; delete it", file_name(path));
                    lock(&self.tally).note_gap(gap);
                }
                None => {}
            }
        }

        pool::map(&own, self.options.jobs, |(index, saved)| {
            let plan = self.members[*index].without_missing_tests(&saved.plan);
            self.run_plan(*index, Purpose::Saved, &plan, self.watcher(*index, None));
        });
        own
    }

    fn sources<'s>(&'s self, options: &'s Options) -> Vec<Source<'s>> {
        let source = |member| Source { options, date: self.date, member };
        self.members.iter().map(source).collect()
    }

    fn disturb(&self, started: Instant) {
        // A long first run must not leave the search without any time.
        let time_left = |limit: Duration| limit.saturating_sub(started.elapsed()).max(limit / 2);
        let deadline = self.options.time_limit().map(time_left).map(deadline_after);

        let lanes = lanes::all(&self.sources(self.options));
        self.run_lanes(&lanes, self.options, deadline, Purpose::Search);
    }

    /// Returns the end of a phase that follows the search. With only a number of seeds, it never comes.
    fn deadline_of_further_runs(&self) -> Instant {
        let time = self.options.time_limit().unwrap_or(Duration::MAX);
        deadline_after(time.min(self.options.experiment_time()) / 2)
    }

    /// Searches the tests that need an earlier one behind all earlier ones. Their runs with stalls have failed for the lack of it.
    fn disturb_dependent_tests(&self) {
        let options = self.options;
        let deadline = self.deadline_of_further_runs();

        let dependent = pool::map(&self.positions(), options.jobs, |index| {
            let member = &self.members[*index];
            let fails_alone = |name: &String| {
                let plan = Plan::baseline(self.date).with_tests(Tests::Only(vec![name.clone()]));
                let run = self.watcher(*index, Some(deadline)).run(&plan);
                !run.is_ok_and(|record| record.test(name).is_some_and(|test| test.has_passed()))
            };

            let candidates = lock(&self.tally).failing_under_all_stalls(*index, member);
            candidates.into_iter().filter(fails_alone).collect::<Vec<_>>()
        });

        let options =
            Options { seeds: options.seeds.map(|seeds| seeds.div_ceil(2)), ..options.clone() };
        let lanes = lanes::behind_earlier_tests(&self.sources(&options), &dependent);
        self.run_lanes(&lanes, &options, Some(deadline), Purpose::Behind);
    }

    /// Gives further runs to the tests that have passed their saved failures. An edit can move a stall, so such a pass shows nothing.
    fn check_fixes(&self, saved: &[(usize, &Saved)]) {
        let deadline = self.deadline_of_further_runs();
        let feasible =
            saved.iter().filter(|(_, saved)| saved.rate.passes_to_refute() <= MAX_FIX_RUNS);

        // Each gets the runs for a verdict before any gets more.
        for runs_for in [Rate::passes_to_refute, Rate::runs_to_repeat] {
            for (member, saved) in feasible.clone() {
                let goal = self.options.shard.share_of(runs_for(saved.rate).min(MAX_FIX_RUNS));
                self.search_saved_test(*member, saved, goal, deadline);
            }
        }
    }

    /// Searches a test for the cause of its saved failure, until it has failed or has `goal` passes.
    fn search_saved_test(&self, member: usize, saved: &Saved, goal: u64, deadline: Instant) {
        let passes_without_failure = || {
            let tally = lock(&self.tally);
            tally
                .test(member, &saved.test)
                .filter(|test| !test.is_suspect())
                .map(|test| test.passes)
        };

        // A run may lack the test's result, as when another test crashes first. So rounds follow for as long as they add passes.
        let mut previous = 0;
        while let Some(passes) = passes_without_failure()
            && previous < passes
            && passes < goal
        {
            previous = passes;
            let stream = format!("fix {} {} {passes}", saved.test, self.options.shard.index);
            let options = Options {
                seeds: Some(goal - passes),
                seed: derive(self.options.seed, &stream),
                shard: Shard { index: 0, count: 1 },
                causes: saved.causes_to_search(),
                ..self.options.clone()
            };
            let lanes = lanes::with_test(&self.sources(&options), member, &saved.test);
            self.run_lanes(&lanes, &options, Some(deadline), Purpose::Fix);
        }
    }

    /// Runs the plans of some lanes until the budget is spent. `purpose` takes the position of a run.
    fn run_lanes(
        &self,
        lanes: &[Lane],
        options: &Options,
        deadline: Option<Instant>,
        purpose: fn(u64) -> Purpose,
    ) {
        let sources = self.sources(options);
        let queue = Mutex::new(Queue::new(lanes, options));
        let has_time = || {
            deadline.is_none_or(|deadline| Instant::now() < deadline)
                && interrupt::received().is_none()
        };

        pool::map(&vec![(); options.jobs], options.jobs, |()| {
            while has_time() {
                let Some(ticket) = lock(&queue).next() else { break };
                let lane = &lanes[ticket.lane];
                let is_shared = lane.families.size(ticket.family) > 1;
                let origin = is_shared.then(Origin::default);

                let began = Instant::now();
                let runs = (ticket.position..).zip(ticket.numbers.clone());
                for (position, number) in runs.take_while(|_| has_time()) {
                    let plan = sources[lane.subject].plan(lane, ticket.lane, ticket.family, number);
                    let has_prefix_cache = self.has_prefix_cache.load(Ordering::Relaxed);
                    let watcher = Watcher {
                        origin: origin.as_ref().filter(|_| has_prefix_cache),
                        skips_teardown: is_shared && !number.is_multiple_of(TEARDOWN_INTERVAL),
                        ..self.watcher(lane.subject, deadline)
                    };
                    self.run_plan(lane.subject, purpose(position), &plan, watcher);
                }
                lock(&queue).charge(&ticket, began.elapsed());
            }
        });
    }

    /// Gives further runs to the tests and the errors that have only failed. One that hangs is costly, so its lanes have had few.
    fn retry_failing(&self) {
        pool::map(&self.positions(), self.options.jobs, |index| {
            let member = &self.members[*index];
            let deadline = deadline_after(self.options.experiment_time() / 2);

            for round in 0..MIN_RUNS_OF_BROKEN {
                let doubtful = lock(&self.tally).doubtful(*index, MIN_RUNS_OF_BROKEN);
                if doubtful.is_empty() || Instant::now() >= deadline {
                    return;
                }

                let needs_all = doubtful.iter().any(|name| name == WHOLE);
                let tests = if needs_all || !member.subject.abilities.selects {
                    member.survey.tests().clone()
                } else {
                    Tests::Only(doubtful)
                };
                let seed = derive(self.options.seed, &format!("retry {round}"));
                let plan = Plan::baseline(self.date).with_tests(tests).all_redrawn(seed, self.date);
                self.run_plan(*index, Purpose::Retry, &plan, self.watcher(*index, Some(deadline)));
            }
        });
    }

    fn run_plan(&self, index: usize, purpose: Purpose, plan: &Plan, watcher: Watcher<'_>) {
        let member = &self.members[index];
        let run = |watcher| {
            let mut runs = Vec::new();
            let result = Series::new(plan, &member.survey.reported).run(watcher, &mut runs);
            if let Err(error) = result {
                lock(&self.tally).note_obstacle(format!("a run has no result: {error}"));
            }
            runs
        };

        // A snapshot must not be the cause of a failure, so each new one must also occur after a cold start.
        let mut runs = run(watcher);
        let new_failures = |runs: &[(Plan, Record)], tally: &Tally| {
            runs.first().map(|(plan, record)| tally.new_failures(index, member, plan, record))
        };
        let is_branch = runs.first().is_some_and(|(_, record)| record.is_branch);
        if is_branch && new_failures(&runs, &lock(&self.tally)).is_some_and(|new| !new.is_empty()) {
            let cold = run(Watcher { origin: None, deadline: None, ..watcher });
            let tally = lock(&self.tally);
            if new_failures(&cold, &tally) != new_failures(&runs, &tally) {
                self.has_prefix_cache.store(false, Ordering::Relaxed);
                runs = cold;
            }
        }

        let mut tally = lock(&self.tally);
        for (plan, record) in &runs {
            tally.add(index, member, purpose, plan, record);
        }
        self.meter.update(|progress| {
            progress.runs = tally.runs;
            progress.suspects = tally.suspects();
        });
    }
}
