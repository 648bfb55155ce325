//! The rounds of a run. In each, a minority may be out, and at its start any of the other nodes may restart.
//!
//! So a node lags, the majority changes, and a node returns to peers that have forgotten all that they did not persist.

use std::ops::Range;

use harness::policy::plans::Outage::{self, GracefulStop, Kill, Partition, Pause, PowerFailure};
use sim_engine::{
    explore::swarm::pick,
    input::{fault::FaultKind, fault_table::FaultName, plan::PlannedFault},
    platform::topology::NodeId,
};

use super::nemesis::{Nemesis, RESTART_US, draw_bystanders};

const LASTING: [Outage; 5] = [PowerFailure, Kill, Partition, Partition, Pause];

const ANY_CRASH: [Outage; 2] = [PowerFailure, Kill];
const ANY_RESTART: [Outage; 3] = [PowerFailure, Kill, GracefulStop];

/// The ways in which the nodes of a run restart. Each run takes one list, because power failures hide what only kills show.
const RESTARTS: [&[Outage]; 5] =
    [&[PowerFailure], &ANY_CRASH, &[Kill], &ANY_RESTART, &[Kill, GracefulStop]];

/// The chances that a round has a lasting outage of a replica, and that of a node without which no request may succeed.
const REPLICA_OUTAGE_SHARE: f64 = 0.8;
const LONE_OUTAGE_SHARE: f64 = 0.3;

/// The chance that two other nodes lose their connections during a pause or a partition.
const RESET_SHARE: f64 = 0.5;

/// The chance that the restarts of a round fall into the wake of an outage that begins or ends with it.
const IN_WAKE_SHARE: f64 = 0.25;

/// The chances that a node crashes again while it recovers, and that a client is paused or cut off.
const RELAPSE_SHARE: f64 = 0.15;
const CLIENT_SHARE: f64 = 0.2;

/// The share of the runs whose final reads follow a restart of all nodes.
const FINAL_RESTART_SHARE: f64 = 0.25;

/// The maximum number of further bits that flip on a failing disk at a restart.
const MAX_FURTHER_FLIPS: u32 = 3;

impl Nemesis<'_> {
    pub(super) fn add_rounds(&mut self) {
        if self.roles.is_empty() {
            return;
        }
        let shape = self.shape;
        let restarts = if self.settings.steering.weights.is_empty() {
            pick(&RESTARTS, &mut self.random)
        } else {
            &ANY_RESTART
        };

        let mut out = Vec::new();
        for round in shape.inner_rounds().iter().filter(|_| self.style.has_outages) {
            out = self.add_round(round, &out, restarts);
            self.add_client_outage(round);
        }

        if self.random.random_bool(FINAL_RESTART_SHARE) {
            self.restart(self.roles.concat(), restarts, shape.load_us() - 2_000);
        }
        self.add_upgrades();
    }

    /// Pairs the flipped bits of a failing disk with restarts, because a server reads most of its files only when it starts.
    pub(super) fn expose_corruption(&mut self, faults: &[PlannedFault]) {
        let mut failing = None;
        for fault in faults {
            let FaultKind::Corruption(node) = fault.kind else { continue };
            failing = Some(node);

            // A restart of all lets the node become the leader.
            let nodes = pick(&[vec![node], self.roles.concat()], &mut self.random);
            self.restart(nodes, &[Kill], fault.at_us);
        }

        // A restart is costly and a flip is not, so each gets some more.
        let Some(node) = failing else { return };
        for fault in self.faults.clone() {
            let is_restart = ANY_RESTART.map(FaultName::from).contains(&fault.kind.fault_name());
            if is_restart && fault.kind.nodes().contains(&node) {
                for _ in 0..self.random.random_range(0..=MAX_FURTHER_FLIPS) {
                    self.add(fault.at_us, 0, FaultKind::Corruption(node));
                }
            }
        }
    }

    /// Adds the faults of a round, and returns the nodes that are out in it.
    fn add_round(
        &mut self,
        round: &Range<u64>,
        returning: &[NodeId],
        restarts: &[Outage],
    ) -> Vec<NodeId> {
        let out = self.add_lasting_outage(round, returning);

        let share =
            pick(if out.is_empty() { &[0.5, 1.0][..] } else { &[0.0, 0.5, 1.0] }, &mut self.random);
        let mut restarted = self.roles.concat();
        restarted.retain(|node| !out.contains(node) && self.random.random_bool(share));
        let has_wake = !out.is_empty() || !returning.is_empty();
        let start_us = round.start + if has_wake { self.draw_delay_into_wake() } else { 0 };
        self.restart(restarted.clone(), restarts, start_us);

        // The steps of a recovery are spread over several orders of magnitude.
        restarted.extend(returning);
        if !restarted.is_empty() && self.random.random_bool(RELAPSE_SHARE) {
            let delay_us = self.random.random_range(0..self.shape.round_us)
                >> self.random.random_range(0..5_u32);
            let node = pick(&restarted, &mut self.random);
            self.restart(vec![node], restarts, round.end.min(start_us + delay_us));
        }
        out
    }

    /// Draws the time by which restarts follow the start of their round, so that some meet an election or a resynchronization.
    fn draw_delay_into_wake(&mut self) -> u64 {
        let wake_us = self.settings.steering.outage_wake_us().min(self.shape.round_us);
        let is_delayed = self.wake_random.random_bool(IN_WAKE_SHARE);
        if is_delayed { self.wake_random.random_range(0..=wake_us) } else { 0 }
    }

    /// May take a minority of a role out for a round, preferably another than in the last, and returns it.
    fn add_lasting_outage(&mut self, round: &Range<u64>, last: &[NodeId]) -> Vec<NodeId> {
        let mut nodes = pick(&self.roles, &mut self.random);
        let share = if self.roles.iter().any(|role| role.len() > 1) {
            REPLICA_OUTAGE_SHARE
        } else {
            LONE_OUTAGE_SHARE
        };
        // A round is only long for the sake of its outage.
        let is_certain = round.end - round.start > self.shape.round_us;
        if !is_certain && !self.random.random_bool(share) {
            return Vec::new();
        }

        let size = self.random.random_range(1..=((nodes.len() - 1) / 2).max(1));
        if nodes.len() >= size + last.len() && self.random.random_bool(0.5) {
            nodes.retain(|node| !last.contains(node));
        }
        while nodes.len() > size {
            nodes.remove(self.random.random_range(0..nodes.len()));
        }

        let Some(outage) = self.draw_fault(&LASTING, nodes[0]) else { return Vec::new() };
        let for_us = self.draw_length(round.end - round.start);
        self.add_outage(outage, nodes.clone(), round.start, for_us);
        if matches!(outage, Partition | Pause) && self.random.random_bool(RESET_SHARE) {
            self.reset_bystanders(nodes[0], round.start..round.start + for_us);
        }
        nodes
    }

    /// Resets the connections between two other nodes late in a node's outage, when requests are waiting for it.
    fn reset_bystanders(&mut self, delayed: NodeId, outage: Range<u64>) {
        let pair = draw_bystanders(delayed, self.settings, self.layout, &mut self.random);
        let Some((one, other)) = pair else { return };

        let at_us = self.random.random_range(outage.start.midpoint(outage.end)..=outage.end);
        self.add(at_us, 0, FaultKind::StreamReset(one, other));
        self.add(at_us, 0, FaultKind::StreamReset(other, one));
    }

    pub(super) fn take_out_one(&mut self, node: NodeId, at_us: u64, for_us: u64) {
        if let Some(outage) = self.draw_fault(&LASTING, node) {
            let for_us = self.draw_length(for_us);
            self.take_out(outage, vec![node], at_us, for_us);
        }
    }

    pub(super) fn restart_one(&mut self, node: NodeId, at_us: u64) {
        self.restart(vec![node], &ANY_RESTART, at_us);
    }

    /// Restarts nodes at once.
    fn restart(&mut self, mut nodes: Vec<NodeId>, restarts: &[Outage], at_us: u64) {
        nodes.retain(|node| self.layout.may_crash(*node));
        let Some(&first) = nodes.first() else { return };
        let Some(outage) =
            self.draw_fault(restarts, first).or_else(|| self.draw_fault(&ANY_RESTART, first))
        else {
            return;
        };

        // A test that turns off the crash of all assumes that some node keeps its memory.
        if nodes.len() > 1 && !self.settings.allows(FaultName::CrashAll) {
            nodes = vec![first];
        }

        let for_us = self.random.random_range(RESTART_US);
        self.add_outage(outage, nodes, at_us, for_us);
    }

    fn add_client_outage(&mut self, round: &Range<u64>) {
        let clients = self.layout.clients();
        if clients.is_empty() || !self.random.random_bool(CLIENT_SHARE) {
            return;
        }

        let client = pick(&clients, &mut self.random);
        if let Some(outage) = self.draw_fault(&[Pause, Partition, Kill], client) {
            let at_us = self.random.random_range(round.clone());
            let for_us = self.draw_length(self.shape.round_us);
            self.add_outage(outage, vec![client], at_us, for_us);
        }
    }

    /// Upgrades the nodes of the roles that have a newer program, one after another.
    fn add_upgrades(&mut self) {
        let mut nodes = Vec::from_iter(1..=self.layout.servers());
        nodes.retain(|node| {
            self.layout
                .role_of(*node)
                .and_then(|role| role.program.as_ref())
                .is_some_and(|it| it.has_upgrade)
        });

        let turn_us = self.shape.load_us() / (nodes.len() as u64 + 1);
        for turn in 0..nodes.len() as u64 {
            let node = nodes.remove(self.random.random_range(0..nodes.len()));
            let at_us = turn * turn_us + self.random.random_range(turn_us / 2..=turn_us);
            self.add(at_us, 0, FaultKind::Upgrade(node));
        }
    }
}
