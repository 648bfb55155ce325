//! Runs the plans of a search on the jobs of the pool, and adds their results to the tally.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use harness::{Date, interrupt};

use super::{
    lanes::{Lane, Source},
    members::Member,
    queue::Queue,
    tally::{Purpose, Tally},
};
use crate::{
    options::{Meter, Options},
    plan::Plan,
    pool::{self, deadline_after, lock},
    run::{record::Record, snapshot::Snapshot, watcher::Watcher},
    series::Series,
};

/// In a family, one run in this many has its runner's teardown, which can cost more than a test. A family gets about as many times
/// more runs than cold starts would give it, so teardowns are hardly rarer than with those.
const TEARDOWN_INTERVAL: u64 = 8;

pub(super) struct Searcher<'a> {
    pub(super) options: &'a Options,
    pub(super) date: Date,
    pub(super) meter: &'a Meter,
    pub(super) members: &'a [Member],
    pub(super) tally: Mutex<Tally>,
    /// It is turned off once a run from a snapshot has differed from its cold start.
    pub(super) has_prefix_cache: AtomicBool,
}

impl Searcher<'_> {
    pub(super) fn watcher(&self, member: usize, deadline: Option<Instant>) -> Watcher<'_> {
        Watcher { deadline, ..Watcher::new(&self.members[member].subject, self.meter) }
    }

    pub(super) fn positions(&self) -> Vec<usize> {
        (0..self.members.len()).collect()
    }

    pub(super) fn sources<'s>(&'s self, options: &'s Options) -> Vec<Source<'s>> {
        let source = |member| Source { options, date: self.date, member };
        self.members.iter().map(source).collect()
    }

    /// Returns the end of a phase that follows the search. With only a number of seeds, it never comes.
    pub(super) fn deadline_of_further_runs(&self) -> Instant {
        let time = self.options.time_limit().unwrap_or(Duration::MAX);
        deadline_after(time.min(self.options.experiment_time()) / 2)
    }

    /// Runs the plans of some lanes until the budget is spent. `purpose` takes the position of a run.
    pub(super) fn run_lanes(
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

        pool::run(options.jobs, &|| {
            while has_time() {
                let Some(ticket) = lock(&queue).next() else { break };
                let lane = &lanes[ticket.lane];
                let is_shared = lane.families.size(ticket.family) > 1;
                let snapshot = is_shared.then(Snapshot::default);

                let began = Instant::now();
                let runs = (ticket.position..).zip(ticket.numbers.clone());
                for (position, number) in runs.take_while(|_| has_time()) {
                    let plan = sources[lane.subject].plan(lane, ticket.lane, ticket.family, number);
                    let has_prefix_cache = self.has_prefix_cache.load(Ordering::Relaxed);
                    let watcher = Watcher {
                        snapshot: snapshot.as_ref().filter(|_| has_prefix_cache),
                        skips_teardown: is_shared && !number.is_multiple_of(TEARDOWN_INTERVAL),
                        ..self.watcher(lane.subject, deadline)
                    };
                    self.run_plan(lane.subject, purpose(position), &plan, watcher);
                }
                lock(&queue).charge(&ticket, began.elapsed());
            }
        });
    }

    pub(super) fn run_plan(
        &self,
        index: usize,
        purpose: Purpose,
        plan: &Plan,
        watcher: Watcher<'_>,
    ) {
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
            let cold = run(Watcher { snapshot: None, deadline: None, ..watcher });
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
