//! The saved failures of earlier searches: their replay, and the runs that show a fix.

use std::{path::PathBuf, time::Instant};

use sim_image::text::file_name;

use super::{lanes, members::Member, searcher::Searcher, tally::Purpose};
use crate::{
    exec::target::Target,
    options::{Options, Shard},
    plan::derive,
    pool::{self, lock},
    report::Rate,
    saved::Saved,
    test_id::TestId,
};

/// The runs that a test gets to show a fix, at most. A search without a time limit must end, whatever rate a file claims.
const MAX_FIX_RUNS: u64 = 10_000;

/// Runs the saved failures of these tests, and returns them with the positions of their programs.
pub(super) fn replay<'s>(
    searcher: &Searcher<'_>,
    saved: &'s [(PathBuf, Saved)],
    target: &Target,
) -> Vec<(usize, &'s Saved)> {
    let mut own = Vec::new();
    for (path, saved) in saved {
        let has_same_command = saved.target.command == target.command;
        let has_test = |member: &Member| {
            let is_known = match &saved.test {
                TestId::Whole => has_same_command,
                TestId::Single(name) => member.survey.names.contains(name),
            };
            member.subject.program.label == saved.program
                && is_known
                && member.is_wanted(&saved.test)
        };

        match searcher.members.iter().position(has_test) {
            Some(_) if !searcher.options.wants(saved.cause) => {
                let gap = format!("{}, whose cause --causes leaves out", file_name(path));
                lock(&searcher.tally).note_gap(gap);
            }
            Some(index) => own.push((index, saved)),
            None if searcher.options.test.is_none() && has_same_command => {
                let gap = format!("{}, whose test no longer exists; delete it", file_name(path));
                lock(&searcher.tally).note_gap(gap);
            }
            None => {}
        }
    }

    pool::map(&own, searcher.options.jobs, |(index, saved)| {
        let plan = searcher.members[*index].without_missing_tests(&saved.plan);
        searcher.run_plan(*index, Purpose::Saved, &plan, searcher.watcher(*index, None));
    });
    own
}

/// Gives further runs to the tests that have passed their saved failures. An edit can move a stall, so such a pass shows nothing.
pub(super) fn check_fixes(searcher: &Searcher<'_>, saved: &[(usize, &Saved)]) {
    let deadline = searcher.deadline_of_further_runs();
    let feasible = saved.iter().filter(|(_, saved)| saved.rate.passes_to_refute() <= MAX_FIX_RUNS);

    // Each gets the runs for a verdict before any gets more.
    for runs_for in [Rate::passes_to_refute, Rate::runs_to_repeat] {
        for (member, saved) in feasible.clone() {
            let goal = searcher.options.shard.share_of(runs_for(saved.rate).min(MAX_FIX_RUNS));
            search_saved_test(searcher, *member, saved, goal, deadline);
        }
    }
}

/// Searches a test for the cause of its saved failure, until it has failed or has `goal` passes.
fn search_saved_test(
    searcher: &Searcher<'_>,
    member: usize,
    saved: &Saved,
    goal: u64,
    deadline: Instant,
) {
    let passes_without_failure = || {
        let tally = lock(&searcher.tally);
        tally.test(member, &saved.test).filter(|test| !test.is_suspect()).map(|test| test.passes)
    };

    // A run may lack the test's result, as when another test crashes first. So rounds follow for as long as they add passes.
    let mut previous = 0;
    while let Some(passes) = passes_without_failure()
        && previous < passes
        && passes < goal
    {
        previous = passes;
        let stream = format!("fix {} {} {passes}", saved.test.text(), searcher.options.shard.index);
        let options = Options {
            seeds: Some(goal - passes),
            seed: derive(searcher.options.seed, &stream),
            shard: Shard { index: 0, count: 1 },
            causes: saved.causes_to_search(),
            ..searcher.options.clone()
        };
        let lanes = lanes::with_test(&searcher.sources(&options), member, &saved.test);
        searcher.run_lanes(&lanes, &options, Some(deadline), Purpose::Fix);
    }
}
