//! The measurement of a cluster's recovery, from which the rounds of its runs get their length.
//!
//! Each server of a replicated cluster is paused in turn, because any may be the leader. Then each role is restarted. A step
//! ends when requests succeed again.

use std::{collections::VecDeque, time::Duration};

use super::{Director, NodeRun};
use crate::{
    input::{fault::FaultKind, plan::PlannedKind},
    node::{checks::micros, layout::Layout, scenario::Call},
    platform::topology::NodeId,
    record::tally::Topic,
    util::random::Random,
};

/// The counter in which the run reports its longest recovery.
pub(crate) const RECOVERY_US: &str = "recovery, in microseconds";

/// The time after which a cluster counts as unable to do without a node.
const MAX_RECOVERY: Duration = Duration::from_secs(15);

/// The number of successes in a row that end a step. A few reads may succeed without a leader.
const SUCCESSES: u32 = 4;

const MIN_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_PAUSED_NODES: usize = 5;

/// The number of servers from which a cluster may have a failover.
const MIN_REPLICAS: usize = 3;

#[derive(Clone)]
enum ProbeStep {
    Pause(NodeId),
    Resume(NodeId),
    Restart(Vec<NodeId>),
}

fn steps_of(layout: &Layout<'_>) -> VecDeque<ProbeStep> {
    let roles = layout.tested_roles();
    let mut steps = VecDeque::new();
    if roles.iter().any(|nodes| nodes.len() >= MIN_REPLICAS) {
        for node in roles.concat().into_iter().take(MAX_PAUSED_NODES) {
            steps.extend([ProbeStep::Pause(node), ProbeStep::Resume(node)]);
        }
    }

    steps.extend(
        roles.into_iter().filter(|nodes| layout.may_crash(nodes[0])).map(ProbeStep::Restart),
    );
    steps
}

/// Returns whether a cluster has a node that the probe would pause or restart.
pub(crate) fn has_steps(layout: &Layout<'_>) -> bool {
    !steps_of(layout).is_empty()
}

pub(super) struct RecoveryProbe {
    /// The front one has begun.
    steps: VecDeque<ProbeStep>,
    began: Duration,
    /// The time since then of the first of the latest successes, and their number.
    recovery: Duration,
    successes: u32,
    pending: Option<usize>,
    retry_at: Option<Duration>,
    random: Random,
}

impl RecoveryProbe {
    fn begin_step(&mut self, run: &mut NodeRun<'_>) {
        self.began = run.world().elapsed();
        self.successes = 0;

        match self.steps.front().cloned() {
            Some(ProbeStep::Pause(node)) => run.begin_open_fault(FaultKind::Pause(node).into()),
            Some(ProbeStep::Resume(node)) => run.end_open_fault(&FaultKind::Pause(node).into()),
            Some(ProbeStep::Restart(nodes)) => {
                let kill = PlannedKind::Kill(nodes);
                run.begin_open_fault(kill.clone());
                run.end_open_fault(&kill);
            }
            None => run.end_now(),
        }
    }

    /// Counts the outcome of a request, and moves to the next step if this one is decided.
    fn count(&mut self, has_succeeded: bool, run: &mut NodeRun<'_>) {
        let now = run.world().elapsed();
        let waited = now - self.began;
        self.successes = if has_succeeded { self.successes + 1 } else { 0 };

        match self.successes {
            0 => self.retry_at = Some(now + MIN_RETRY_DELAY.max(waited / 8)),
            1 => self.recovery = waited,
            SUCCESSES => {
                let tally = &mut run.world_mut().tally;
                let longest_us = tally.count(Topic::Event, RECOVERY_US);
                tally.add_many(
                    Topic::Event,
                    RECOVERY_US,
                    micros(self.recovery).saturating_sub(longest_us),
                );
            }
            _ => {}
        }

        if self.successes == SUCCESSES || waited > MAX_RECOVERY {
            self.steps.pop_front();
            self.begin_step(run);
        }
    }
}

impl Director<'_> {
    pub(super) fn probe_at(&self) -> Option<Duration> {
        match &self.probe {
            Some(probe) => probe.retry_at,
            None => (self.plan.cluster.is_probe && self.start_up.is_none())
                .then(|| Duration::from_millis(self.plan.cluster.warm_up_ms)),
        }
    }

    /// Sends the next request of a probe, once the last has ended.
    pub(super) fn continue_probe(&mut self, run: &mut NodeRun<'_>) {
        if !self.plan.cluster.is_probe || !self.is_warm {
            return;
        }
        let mut probe = self.probe.take().unwrap_or_else(|| self.begin_probe(run));

        while !run.is_over() && probe.retry_at.is_none_or(|at| at <= run.world().elapsed()) {
            probe.retry_at = None;
            match probe.pending.map(|index| &run.history()[index]) {
                Some(operation) if operation.returned.is_none() => break,
                Some(operation) => {
                    probe.pending = None;
                    probe.count(operation.outcome.answer().is_some(), run);
                }
                None => probe.pending = Some(self.send_probe(&mut probe, run)),
            }
        }
        self.probe = Some(probe);
    }

    fn begin_probe(&self, run: &mut NodeRun<'_>) -> RecoveryProbe {
        let mut probe = RecoveryProbe {
            steps: steps_of(&self.layout),
            began: Duration::ZERO,
            recovery: Duration::ZERO,
            successes: 0,
            pending: None,
            retry_at: None,
            random: Random::new(self.plan.seed, "probe"),
        };
        probe.begin_step(run);
        probe
    }

    /// Sends a request to the node that has served the last one, or else to the next that is not paused.
    fn send_probe(&self, probe: &mut RecoveryProbe, run: &mut NodeRun<'_>) -> usize {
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
