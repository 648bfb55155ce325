//! The run that measures a cluster: its costs, its sites, its recovery and its wakes.
//!
//! The cluster first idles, serves requests and runs each action. Then each server of a replicated cluster is paused in turn,
//! because any may be the leader, and each role is restarted. Such a step ends when requests succeed again.
//!
//! The work that an action or an outage causes may go on long after that, and on any node. That is its *wake*, which lasts until
//! the logs, the files and the messages show nothing but the sites that they show without it.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use sim_engine::{
    input::fault::FaultKind,
    platform::{role_site::record_wakes, topology::NodeId},
    record::{costs::Costs, tally::Topic},
    util::random::Random,
    world::site_state::Occasion,
};

use super::{Director, NodeRun, tasks::Assignment};
use crate::node::{checks::micros, scenario::Call, task::TaskKind};

/// The counter in which the run reports its longest recovery.
pub const RECOVERY_US: &str = "recovery, in microseconds";

/// The counter in which it reports the mean latency of a request without faults.
pub const LATENCY_US: &str = "latency, in microseconds";

/// The time after which a cluster counts as unable to do without a node.
const MAX_RECOVERY: Duration = Duration::from_secs(15);

/// The number of successes in a row that end a step. A few reads may succeed without a leader.
const SUCCESSES: u32 = 4;

/// Cheap requests go on up to this number and this cost, so that they pass the sites of every operation.
const MAX_CALM_REQUESTS: u64 = 24;
const MAX_CALM_COST: u64 = 4_000;

const IDLE_TIME: Duration = Duration::from_secs(1);
/// The time after which an action is canceled.
const MAX_ACTION_TIME: Duration = Duration::from_secs(2);

/// The silence that ends a wake. It exceeds the common timeout of one second, after which an election begins.
const QUIET_TIME: Duration = Duration::from_millis(1_250);
/// The time after which a wake counts as over. Some programs have a new kind of message or log line all the time.
pub(crate) const MAX_WAKE: Duration = Duration::from_secs(5);

const MIN_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_PAUSED_NODES: usize = 5;

/// The number of servers from which a cluster may have a failover.
const MIN_REPLICAS: usize = 3;

#[derive(Clone)]
enum ProbeStep<'a> {
    Idle,
    Serve,
    Act(Assignment<'a>),
    Pause(NodeId),
    Resume(NodeId),
    Restart(Vec<NodeId>),
    /// The wait for the end of the previous step's wake.
    Settle,
}

pub(super) struct RecoveryProbe<'a> {
    /// The front one has begun, at this time and this cost of the run.
    steps: VecDeque<ProbeStep<'a>>,
    began: Duration,
    cost_before: u64,
    /// The number of its requests.
    requests: u64,
    /// The time since its start of the first of the latest successes, and their number.
    recovery: Duration,
    successes: u32,
    pending: Option<usize>,
    retry_at: Option<Duration>,
    costs: Costs,
    latency: Duration,
    /// The time at which the latest action or outage has begun, and the longest wake of each cause, in microseconds.
    cause_us: u64,
    wakes: BTreeMap<Occasion, u64>,
    random: Random,
}

impl RecoveryProbe<'_> {
    /// Counts the outcome of a request, and returns whether that decides the step.
    fn count(&mut self, has_succeeded: bool, cost: u64, run: &mut NodeRun<'_>) -> bool {
        let now = run.world().elapsed();
        let waited = now - self.began;
        self.requests += 1;
        self.successes = if has_succeeded { self.successes + 1 } else { 0 };

        match self.successes {
            0 => self.retry_at = Some(now + MIN_RETRY_DELAY.max(waited / 8)),
            1 => self.recovery = waited,
            _ => {}
        }

        if matches!(self.steps.front(), Some(ProbeStep::Serve)) {
            let is_costly = self.requests >= SUCCESSES.into() && cost >= MAX_CALM_COST;
            return is_costly || self.requests == MAX_CALM_REQUESTS || waited > MAX_RECOVERY;
        }

        if self.successes == SUCCESSES {
            let tally = &mut run.world_mut().tally;
            let longest_us = tally.count(Topic::Event, RECOVERY_US);
            let further_us = micros(self.recovery).saturating_sub(longest_us);
            tally.add_many(Topic::Event, RECOVERY_US, further_us);
        }
        self.successes == SUCCESSES || waited > MAX_RECOVERY
    }

    /// Returns whether the current wake is over, and then records its length.
    fn has_settled(&mut self, run: &NodeRun<'_>) -> bool {
        let sites = &run.world().sites;
        let length_us = sites.last_unusual_us.saturating_sub(self.cause_us);
        let wait_us = micros(MAX_WAKE).min(length_us + micros(QUIET_TIME));

        let end_us = self.cause_us + wait_us;
        if run.world().at() < end_us {
            self.retry_at = Some(Duration::from_micros(end_us));
            return false;
        }

        if let Some(cause) = sites.wake {
            let longest_us = self.wakes.entry(cause).or_default();
            *longest_us = length_us.min(micros(MAX_WAKE)).max(*longest_us);
        }
        true
    }

    /// Removes the front step, which has taken this time and this cost.
    fn end_step(&mut self, time: Duration, cost: u64) {
        let busy_cost = cost.saturating_sub(self.costs.of_time(micros(time)));
        match self.steps.pop_front() {
            Some(ProbeStep::Idle) => self.costs.idle_second = cost / IDLE_TIME.as_secs(),
            Some(ProbeStep::Serve) => {
                self.costs.request = busy_cost / self.requests;

                // Only the time since the first of the latest successes has no retries.
                if self.successes > 1 {
                    self.latency = (time - self.recovery) / (self.successes - 1);
                }
            }
            Some(ProbeStep::Restart(nodes)) => {
                self.costs.restart = self.costs.restart.max(busy_cost / nodes.len() as u64);
            }
            Some(ProbeStep::Act(_)) => self.costs.action = self.costs.action.max(busy_cost),
            Some(ProbeStep::Pause(_) | ProbeStep::Resume(_) | ProbeStep::Settle) | None => {}
        }
    }
}

impl<'a> Director<'a> {
    pub(super) fn probe_at(&self) -> Option<Duration> {
        match &self.probe {
            Some(probe) => probe.retry_at,
            None => (self.plan.cluster.is_probe && self.start_up.is_none())
                .then(|| Duration::from_millis(self.plan.cluster.warm_up_ms)),
        }
    }

    /// Takes the steps of a probe, as far as they need not wait.
    pub(super) fn continue_probe(&mut self, run: &mut NodeRun<'_>) {
        if !self.plan.cluster.is_probe || !self.is_warm {
            return;
        }
        let mut probe = self.probe.take().unwrap_or_else(|| self.begin_probe(run));

        while !run.is_over() && self.has_step_ended(&mut probe, run) {
            let cost = self.shared.link.cost.get() - probe.cost_before;
            probe.end_step(run.world().elapsed() - probe.began, cost);
            self.begin_probe_step(&mut probe, run);
        }
        self.probe = Some(probe);
    }

    fn probe_steps(&self) -> VecDeque<ProbeStep<'a>> {
        let mut steps = VecDeque::from([ProbeStep::Idle, ProbeStep::Serve]);

        // An action may take another path after an earlier one, with requests between them or without.
        let actions = self.assignments(|kind| matches!(kind, TaskKind::Action { .. }));
        if !actions.is_empty() {
            steps.extend(
                actions.iter().flat_map(|action| [ProbeStep::Act(*action), ProbeStep::Settle]),
            );
            steps.push_back(ProbeStep::Serve);
            steps.extend(actions.repeat(2).into_iter().map(ProbeStep::Act));
            steps.push_back(ProbeStep::Settle);
        }

        let roles = self.layout.tested_roles();
        if roles.iter().any(|nodes| nodes.len() >= MIN_REPLICAS) {
            for node in roles.concat().into_iter().take(MAX_PAUSED_NODES) {
                steps.extend([ProbeStep::Pause(node), ProbeStep::Settle, ProbeStep::Resume(node)]);
            }
        }

        let crashable = roles.into_iter().filter(|nodes| self.layout.may_crash(nodes[0]));
        steps.extend(crashable.flat_map(|nodes| [ProbeStep::Restart(nodes), ProbeStep::Settle]));
        steps
    }

    fn begin_probe(&mut self, run: &mut NodeRun<'_>) -> RecoveryProbe<'a> {
        let mut probe = RecoveryProbe {
            steps: self.probe_steps(),
            began: Duration::ZERO,
            cost_before: 0,
            requests: 0,
            recovery: Duration::ZERO,
            successes: 0,
            pending: None,
            retry_at: None,
            costs: Costs {
                boot: self.shared.link.cost.get(),
                action: 0,
                restart: 0,
                ..Costs::default()
            },
            latency: Duration::ZERO,
            cause_us: 0,
            wakes: BTreeMap::new(),
            random: Random::new(self.plan.seed, "probe"),
        };
        self.begin_probe_step(&mut probe, run);
        probe
    }

    fn begin_probe_step(&mut self, probe: &mut RecoveryProbe<'a>, run: &mut NodeRun<'_>) {
        probe.began = run.world().elapsed();
        probe.cost_before = self.shared.link.cost.get();
        probe.requests = 0;
        probe.successes = 0;
        probe.retry_at = None;

        let step = probe.steps.front().cloned();
        if let Some(step) = step.as_ref().filter(|step| !matches!(step, ProbeStep::Settle)) {
            probe.cause_us = run.world().at();
            run.world_mut().sites.wake = self.cause_of(step);
        }

        match step {
            Some(ProbeStep::Idle) => probe.retry_at = Some(probe.began + IDLE_TIME),
            Some(ProbeStep::Serve | ProbeStep::Settle) => {}
            Some(ProbeStep::Act(assignment)) => {
                probe.retry_at = Some(probe.began + MAX_ACTION_TIME);
                self.start_task(run, assignment, Vec::new(), Some(MAX_ACTION_TIME));
            }
            Some(ProbeStep::Pause(node)) => run.begin_open_fault(FaultKind::Pause(node)),
            Some(ProbeStep::Resume(node)) => run.end_open_fault(&FaultKind::Pause(node)),
            Some(ProbeStep::Restart(nodes)) => {
                let kill = FaultKind::Kill(nodes);
                run.begin_open_fault(kill.clone());
                run.end_open_fault(&kill);
            }
            None => {
                let tally = &mut run.world_mut().tally;
                probe.costs.record(tally);
                record_wakes(&probe.wakes, tally);
                tally.add_many(Topic::Event, LATENCY_US, micros(probe.latency));
                run.end_now();
            }
        }
    }

    /// Returns the cause of the wake that a step begins, if it begins one.
    fn cause_of(&self, step: &ProbeStep<'_>) -> Option<Occasion> {
        let outage_of = |node| self.layout.topology.role_of(node).map(Occasion::Outage);
        match step {
            ProbeStep::Idle | ProbeStep::Serve | ProbeStep::Settle => None,
            ProbeStep::Act(assignment) => self.occasion_of(*assignment),
            ProbeStep::Pause(node) | ProbeStep::Resume(node) => outage_of(*node),
            ProbeStep::Restart(nodes) => outage_of(nodes[0]),
        }
    }

    /// Sends the requests of the front step, one after another. Returns whether that step is over.
    fn has_step_ended(&self, probe: &mut RecoveryProbe<'a>, run: &mut NodeRun<'_>) -> bool {
        let now = run.world().elapsed();
        let is_due = |probe: &RecoveryProbe<'_>| probe.retry_at.is_none_or(|at| at <= now);
        match probe.steps.front() {
            Some(ProbeStep::Idle) => return is_due(probe),
            Some(ProbeStep::Act(_)) => return is_due(probe) || self.tasks.is_idle(),
            Some(ProbeStep::Settle) => return probe.has_settled(run),
            _ => {}
        }

        while !run.is_over() && is_due(probe) {
            probe.retry_at = None;
            match probe.pending.map(|index| &run.history()[index]) {
                Some(operation) if operation.returned.is_none() => break,
                Some(operation) => {
                    probe.pending = None;
                    let cost = self.shared.link.cost.get() - probe.cost_before;
                    if probe.count(operation.outcome.answer().is_some(), cost, run) {
                        return true;
                    }
                }
                None => probe.pending = Some(self.send_probe(probe, run)),
            }
        }
        false
    }

    /// Sends a request to the node that has served the last one, or else to the next that is not paused.
    fn send_probe(&self, probe: &mut RecoveryProbe<'_>, run: &mut NodeRun<'_>) -> usize {
        let hosts = self.layout.entry_hosts();
        let first = run
            .history()
            .last()
            .map_or(0, |last| last.node + u32::from(last.outcome.answer().is_none()));
        let is_paused =
            |node: &u32| matches!(probe.steps.front(), Some(ProbeStep::Pause(it)) if it == node);
        let node = hosts
            .clone()
            .min_by_key(|node| (is_paused(node), *node < first))
            .unwrap_or(hosts.start);

        let unique = run.history().len() as u64 + 1;
        run.invoke_extra(node, Call((self.checks.spec().generate)(&[], &mut probe.random, unique)))
    }
}
