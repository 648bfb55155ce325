//! The actions that are enabled in a state, and their cost to the fault budget.
//!
//! The *budget* limits how often each fault or optional timer occurs. A state is *served* once all clients have
//! completed their plans. A model that checks convergence then runs the *final passes* of anti-entropy, without
//! faults. The state's `rounds` counts those that have started.

use std::fmt;

use kv::{
    core::{
        env::{ShardTimer, TopologyTimer},
        types::NodeId,
    },
    node::Alarm,
};

use super::{Action, ClusterModel, Envelope, Hashed, ModelState, is_handover_message};
use crate::actor::{ONLY_SHARD, node_at};

/// Formats the action as a step of a witness. Stored witnesses depend on this wording.
impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = |Envelope { from, to, message }: &Envelope| {
            format!("{} from {from} to {to}", message.body.name())
        };

        match self {
            Self::Ask(client) => write!(f, "submit the next request of client {}", client + 1),
            Self::Deliver(envelope) => write!(f, "deliver {}", named(envelope)),
            Self::Lose(envelope) => write!(f, "lose {}", named(envelope)),
            Self::Double(envelope) => write!(f, "duplicate {}", named(envelope)),
            Self::Fire(node, timer) => write!(f, "fire {} at {node}", timer.name()),
            Self::Crash(node) => write!(f, "crash {node}"),
            Self::LosePower(node) => write!(f, "cut the power of {node}"),
            Self::Decide => write!(f, "decide the next ring"),
            Self::Learn(node, ring) => write!(f, "install ring {} at {node}", ring + 1),
            Self::Change(change) => write!(f, "request ring change {}", change + 1),
        }
    }
}

impl ClusterModel {
    /// Adds the delivery of each message in flight, and its loss and duplication while the budget lasts.
    pub(super) fn message_actions(&self, world: &ModelState, actions: &mut Vec<Action>) {
        for (at, envelope) in world.network.iter().enumerate() {
            // Equal messages are adjacent, and lead to the same states.
            let is_copy = at > 0 && world.network[at - 1] == *envelope;
            if is_copy || !self.can_arrive(world, envelope) {
                continue;
            }

            actions.push(Action::Deliver(envelope.clone()));
            if world.allows_faults() && world.budget.losses > 0 {
                actions.push(Action::Lose(envelope.clone()));
            }
            if world.allows_faults() && world.budget.doubles > 0 {
                actions.push(Action::Double(envelope.clone()));
            }
        }
    }

    /// Adds a crash and a power failure for each node that may still have one.
    pub(super) fn crash_actions(&self, world: &ModelState, actions: &mut Vec<Action>) {
        if !world.allows_faults() {
            return;
        }

        let nodes = (0..world.nodes.len()).map(node_at);
        for node in nodes.filter(|node| self.may_crash(world, *node)) {
            actions.push(Action::Crash(node));
            // A power failure differs from a crash only if some records are not durable.
            let has_unsynced_records = world.node(node).safe.is_some();
            if has_unsynced_records {
                actions.push(Action::LosePower(node));
            }
        }
    }

    /// Returns whether a node may still crash. If the setup lists `frail` nodes, only those may.
    pub(super) fn may_crash(&self, world: &ModelState, node: NodeId) -> bool {
        let frail = &self.setup.frail;
        world.budget.crashes > 0 && (frail.is_empty() || frail.contains(&node))
    }

    /// Returns whether a node may run another round of pulls and handover offers.
    fn may_run_transfer_round(&self, world: &ModelState, node: NodeId) -> bool {
        // A setup may restrict these rounds to one node.
        let Some(only_node) = self.setup.patient else { return true };
        if node != only_node {
            return false;
        }

        // That node waits until no message of a handover is in flight.
        world.network.iter().all(|envelope| !is_handover_message(&envelope.message.body))
    }

    /// Adds the armed timers that may fire, and the next of the final anti-entropy passes.
    pub(super) fn timer_actions(&self, world: &ModelState, actions: &mut Vec<Action>) {
        for (at, timers) in world.timers.iter().enumerate() {
            let node = node_at(at);
            for &timer in timers {
                if self.may_fire(world, node, timer) {
                    actions.push(Action::Fire(node, timer));
                }
            }
        }

        // The final passes run one at a time: each node in turn starts as many as it has peers.
        if world.network.is_empty() && self.is_served(world) && world.rounds < self.rounds() {
            let peers = self.setup.clocks.len() - 1;
            let node = node_at(world.rounds / peers);
            actions.push(Action::Fire(node, Alarm::Shard(ONLY_SHARD, ShardTimer::Sync)));
        }
    }

    /// Returns whether a timer may fire: at any time while the budget lasts, and some whenever the network is empty.
    fn may_fire(&self, world: &ModelState, node: NodeId, timer: Alarm) -> bool {
        let budget = &world.budget;
        let is_network_empty = world.network.is_empty();
        let has_requests = || {
            let shard = &world.node(node).shard;
            // A trailing put has been answered, but may still become a hint for a silent replica.
            let (_stored_hints, trailing_puts) = shard.hints();
            shard.in_flight() > 0 || trailing_puts > 0
        };

        match timer {
            Alarm::Shard(_, timer) => match timer {
                ShardTimer::Hedge => budget.hedges > 0 && has_requests(),
                ShardTimer::Timeout => (budget.timeouts > 0 || is_network_empty) && has_requests(),
                ShardTimer::Sync => budget.syncs > 0 && !self.is_served(world),
                ShardTimer::Pull => budget.pulls > 0 && self.may_run_transfer_round(world, node),
                ShardTimer::Collect => budget.collects > 0,
                // Models run without the clock guard.
                ShardTimer::Probe => false,
                ShardTimer::Hint => is_network_empty,
                ShardTimer::Expire => true,
            },
            Alarm::Topology(timer) => match timer {
                TopologyTimer::Propose => budget.proposals > 0,
                // `Action::Learn` and `Action::Decide` stand for fetches and reports, and models have no
                // pauses after which to confirm a ring.
                TopologyTimer::Fetch | TopologyTimer::Confirm | TopologyTimer::Report => false,
            },
            Alarm::Detector | Alarm::Registers | Alarm::Batches => false,
        }
    }

    /// Adds the operator's remaining requests, the decision of the next ring, and the rings that nodes can learn.
    pub(super) fn ring_actions(&self, world: &ModelState, actions: &mut Vec<Action>) {
        for (change, was_requested) in world.changes.iter().enumerate() {
            if !was_requested {
                actions.push(Action::Change(change));
            }
        }

        if world.decided < self.rings.len() && self.may_decide(world) {
            actions.push(Action::Decide);
        }

        // A node may skip rings, so it can learn any newer one that is decided.
        for (at, node) in world.nodes.iter().enumerate() {
            let id = node_at(at);
            if !self.setup.dead.contains(&id) {
                let epoch = node.topology.ring().epoch();
                let newer = (0..world.decided).filter(|ring| self.rings[*ring].epoch() > epoch);
                actions.extend(newer.map(|ring| Action::Learn(id, ring)));
            }
        }
    }

    /// Returns whether the next ring may be decided. A joint ring becomes final only after all required nodes have
    /// reported.
    fn may_decide(&self, world: &ModelState) -> bool {
        let last_decided = world.decided - 1;
        let last = &self.rings[last_decided];
        self.reporters[last_decided].iter().all(|node| {
            let topology = &world.node(*node).topology;
            topology.ring().epoch() == last.epoch() && topology.has_synced(*node)
        })
    }

    /// Returns whether a message can be delivered. One from a later epoch is delayed until its receiver has learned of
    /// the ring. That stands for the real behavior, in which it is dropped and resent, and applies only if the receiver
    /// really ignores it.
    fn can_arrive(&self, world: &ModelState, envelope: &Hashed<Envelope>) -> bool {
        let receiver = world.node(envelope.to);
        if self.rings.len() == 1 || envelope.message.epoch <= receiver.shard.epoch() {
            return true;
        }

        let reaction = self.on_arrival(world, envelope);
        let is_ignored = reaction.is_silent && reaction.is_same_shard;
        !is_ignored
    }

    /// Charges an action to the fault budget.
    pub(super) fn spend(&self, world: &mut ModelState, action: &Action) {
        let is_network_empty = world.network.is_empty();
        let is_served = self.is_served(world);
        let budget = &mut world.budget;

        match action {
            Action::Ask(_)
            | Action::Deliver(_)
            | Action::Decide
            | Action::Learn(..)
            | Action::Change(_) => {}
            Action::Lose(_) => budget.losses -= 1,
            Action::Double(_) => budget.doubles -= 1,
            Action::Crash(_) | Action::LosePower(_) => budget.crashes -= 1,
            Action::Fire(_, Alarm::Shard(_, timer)) => match timer {
                ShardTimer::Hedge => budget.hedges -= 1,
                // On an empty network no response can arrive, so a timeout is not a fault.
                ShardTimer::Timeout if !is_network_empty => budget.timeouts -= 1,
                // A final pass is counted, but costs nothing.
                ShardTimer::Sync if is_served => world.rounds += 1,
                ShardTimer::Sync => budget.syncs -= 1,
                ShardTimer::Pull => budget.pulls -= 1,
                ShardTimer::Collect => budget.collects -= 1,
                ShardTimer::Timeout | ShardTimer::Probe | ShardTimer::Hint | ShardTimer::Expire => {
                }
            },
            Action::Fire(_, Alarm::Topology(TopologyTimer::Propose)) => budget.proposals -= 1,
            Action::Fire(
                _,
                Alarm::Topology(_) | Alarm::Detector | Alarm::Registers | Alarm::Batches,
            ) => {}
        }
    }
}
