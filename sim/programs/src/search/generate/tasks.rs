//! The starts of actions and test commands in a plan.

use std::{ops::RangeInclusive, time::Duration};

use harness::{
    guest::{Task, TaskKind, TestStage},
    policy::plans::{AdminStep, Plan, micros},
};
use sim_engine::{
    explore::swarm::pick,
    input::scenario::{MAX_CHANGES, ScheduledAdminOperation},
    util::{random::Random, sort},
};

use super::{
    draws::{log_uniform, shuffle},
    settings::ProgramSettings,
};

/// The maximum number of starts of an action that sets no interval.
const MAX_DEFAULT_STARTS: u64 = 3;

/// The time from one action of a burst to the next, and that by which an action precedes a request. The start of each means none.
const FOLLOW_MS: RangeInclusive<u64> = 1..=1_024;
const LEAD_MS: RangeInclusive<u64> = 1..=128;

/// The number of starts of test commands beside a workload. Without one, they take the place of its requests.
const TESTS_BESIDE_WORKLOAD: u32 = 10;

/// A task, with the nodes on which it may run.
#[derive(Clone)]
struct Candidate<'a> {
    task: &'a Task,
    nodes: RangeInclusive<u32>,
}

impl Candidate<'_> {
    fn start_at(&self, at_ms: u64, random: &mut Random) -> ScheduledAdminOperation<AdminStep> {
        let node = random.random_range(self.nodes.clone());
        ScheduledAdminOperation { at_ms, kind: AdminStep::Task(self.task.name.clone(), node) }
    }
}

impl ProgramSettings {
    /// Adds the tasks that start at planned times.
    pub(super) fn add_tasks(&self, plan: &mut Plan) {
        let layout = plan.cluster.layout();
        let mut candidates = Vec::new();
        for (index, role) in layout.roles.iter().enumerate() {
            let planned = role.duties.tasks.iter().filter(|task| task.kind.is_planned());
            candidates.extend(
                planned.map(|task| Candidate { task, nodes: layout.topology.initial(index) }),
            );
        }
        if candidates.is_empty() {
            return;
        }

        let random = &mut Random::new(plan.seed, "tasks");
        let load_ms = plan.heal_at_ms;
        let mut actions = Vec::new();
        for candidate in &candidates {
            let TaskKind::Action { interval } = candidate.task.kind else { continue };
            let count = self.draw_action_count(interval, load_ms, random);
            actions.extend(std::iter::repeat_n(candidate, count as usize));
        }
        let mut starts = draw_actions(actions, plan, random);

        candidates.retain(|it| matches!(it.task.kind, TaskKind::Test(_)));
        let count =
            if plan.cluster.checks.has_clients() { TESTS_BESIDE_WORKLOAD } else { self.operations };
        starts.extend(draw_tests(candidates, count, load_ms, random));

        while starts.len() + plan.changes.len() > MAX_CHANGES {
            starts.swap_remove(random.random_range(0..starts.len()));
        }
        plan.changes.extend(starts);
        sort::by_key(&mut plan.changes, |step| step.at_ms);
    }

    fn draw_action_count(
        &self,
        interval: Option<Duration>,
        load_ms: u64,
        random: &mut Random,
    ) -> u64 {
        let max =
            interval.map_or(MAX_DEFAULT_STARTS, |it| (2_000 * load_ms).div_ceil(micros(it).max(1)));

        // The run of `doctor` shows each action, and a seed learns its sites only if it runs.
        random.random_range(
            u64::from(self.is_fault_free || interval.is_none())..=max.min(MAX_CHANGES as u64),
        )
    }
}

/// Draws the times of actions. Half follow the previous one closely, and the others begin with a request if there is one.
fn draw_actions(
    mut actions: Vec<&Candidate<'_>>,
    plan: &Plan,
    random: &mut Random,
) -> Vec<ScheduledAdminOperation<AdminStep>> {
    shuffle(&mut actions, random);
    let last_ms = plan.heal_at_ms - 1;

    let mut starts: Vec<ScheduledAdminOperation<AdminStep>> = Vec::new();
    for action in actions {
        let at_ms = match starts.last() {
            Some(previous) if random.random_bool(0.5) => {
                previous.at_ms + log_uniform(FOLLOW_MS, random) - FOLLOW_MS.start()
            }
            _ if plan.operations.is_empty() => random.random_range(0..=last_ms),
            _ => {
                let request = &plan.operations[random.random_range(0..plan.operations.len())];
                (request.after_us / 1_000)
                    .saturating_sub(log_uniform(LEAD_MS, random) - LEAD_MS.start())
            }
        };
        starts.push(action.start_at(at_ms.min(last_ms), random));
    }
    starts
}

/// Draws the test commands of a run: one singleton driver or many other drivers, and those that run at any time.
fn draw_tests(
    mut tests: Vec<Candidate<'_>>,
    mut count: u32,
    load_ms: u64,
    random: &mut Random,
) -> Vec<ScheduledAdminOperation<AdminStep>> {
    let is_singleton =
        |it: &mut Candidate<'_>| it.task.kind == TaskKind::Test(TestStage::SingletonDriver);
    let singletons = Vec::from_iter(tests.extract_if(.., is_singleton));
    let has_other_drivers = tests.iter().any(|it| it.task.kind.is_driver());

    let mut starts = Vec::new();
    if !singletons.is_empty() && (!has_other_drivers || random.random_bool(0.5)) {
        starts.push(pick(&singletons, random).start_at(0, random));
        tests.retain(|it| !it.task.kind.is_driver());
        count = count.div_ceil(4);
    }

    // Each command gets one start before any gets a second.
    if !tests.is_empty() {
        let first = random.random_range(0..tests.len());
        let mut turns = Vec::from_iter(tests.iter().cycle().skip(first).take(count as usize));

        // A command takes little simulated time, so it overlaps only those that start with it.
        let mut at_ms = 0;
        while !turns.is_empty() {
            if random.random_bool(0.5) {
                at_ms = random.random_range(0..load_ms);
            }
            let test = turns.swap_remove(random.random_range(0..turns.len()));
            starts.push(test.start_at(at_ms, random));
        }
    }
    starts
}
