//! The steps of a search: the survey, the saved failures, the runs with disturbances, and the verdicts.

use std::{
    sync::{Mutex, PoisonError, atomic::AtomicBool},
    time::{Duration, Instant},
};

use harness::{Date, interrupt};

use super::{
    inputs::Inputs,
    lanes, members,
    preparation::{self, Prepared},
    regressions,
    searcher::Searcher,
    tally::{Purpose, Tally},
    verdicts::Judge,
};
use crate::{
    exec::{
        runner::{Remarks, interface::Tests},
        target::Target,
    },
    options::{Meter, Options, Phase},
    plan::{Plan, derive},
    pool::{self, deadline_after, lock},
    report::Report,
    test_id::TestId,
};

/// A test must fail this many runs to count as broken. One that fails half of its runs does so once in 256 searches.
const MIN_RUNS_OF_BROKEN: u64 = 8;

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
    let searcher = Searcher {
        options,
        date,
        meter,
        members,
        tally: Mutex::new(Tally::new(members)),
        has_prefix_cache: AtomicBool::new(options.has_prefix_cache),
    };
    let saved = regressions::replay(&searcher, &inputs.saved, target);
    disturb(&searcher, started);
    disturb_dependent_tests(&searcher);
    retry_failing(&searcher);
    regressions::check_fixes(&searcher, &saved);

    let has_prefix_cache = searcher.has_prefix_cache.into_inner();
    let mut tally = searcher.tally.into_inner().unwrap_or_else(PoisonError::into_inner);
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

fn disturb(searcher: &Searcher<'_>, started: Instant) {
    // A long first run must not leave the search without any time.
    let time_left = |limit: Duration| limit.saturating_sub(started.elapsed()).max(limit / 2);
    let deadline = searcher.options.time_limit().map(time_left).map(deadline_after);

    let lanes = lanes::all(&searcher.sources(searcher.options));
    searcher.run_lanes(&lanes, searcher.options, deadline, Purpose::Search);
}

/// Searches the tests that need an earlier one behind all earlier ones. Their runs with stalls have failed for the lack of it.
fn disturb_dependent_tests(searcher: &Searcher<'_>) {
    let options = searcher.options;
    let deadline = searcher.deadline_of_further_runs();

    let dependent = pool::map(&searcher.positions(), options.jobs, |index| {
        let member = &searcher.members[*index];
        let fails_alone = |name: &String| {
            let plan = Plan::baseline(searcher.date).with_tests(Tests::Only(vec![name.clone()]));
            let run = searcher.watcher(*index, Some(deadline)).run(&plan);
            !run.is_ok_and(|record| {
                record.test(&TestId::single(name)).is_some_and(|test| test.has_passed())
            })
        };

        let candidates = lock(&searcher.tally).failing_under_all_stalls(*index, member);
        candidates.into_iter().filter(fails_alone).collect::<Vec<_>>()
    });

    let options =
        Options { seeds: options.seeds.map(|seeds| seeds.div_ceil(2)), ..options.clone() };
    let lanes = lanes::behind_earlier_tests(&searcher.sources(&options), &dependent);
    searcher.run_lanes(&lanes, &options, Some(deadline), Purpose::Behind);
}

/// Gives further runs to the tests and the errors that have only failed. One that hangs is costly, so its lanes have had few.
fn retry_failing(searcher: &Searcher<'_>) {
    pool::map(&searcher.positions(), searcher.options.jobs, |index| {
        let member = &searcher.members[*index];
        let deadline = deadline_after(searcher.options.experiment_time() / 2);

        for round in 0..MIN_RUNS_OF_BROKEN {
            let doubtful = lock(&searcher.tally).doubtful(*index, MIN_RUNS_OF_BROKEN);
            if doubtful.is_empty() || Instant::now() >= deadline {
                return;
            }

            // A failure of the whole program needs all tests.
            let names: Option<Vec<_>> =
                doubtful.iter().map(|test| test.name().map(String::from)).collect();
            let tests = match names.filter(|_| member.subject.abilities.selects) {
                Some(names) => Tests::Only(names),
                None => member.survey.tests().clone(),
            };
            let seed = derive(searcher.options.seed, &format!("retry {round}"));
            let plan =
                Plan::baseline(searcher.date).with_tests(tests).all_redrawn(seed, searcher.date);
            searcher.run_plan(
                *index,
                Purpose::Retry,
                &plan,
                searcher.watcher(*index, Some(deadline)),
            );
        }
    });
}
