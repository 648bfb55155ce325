//! The kinds of action that a setup enables, and what counts as an effect of each.
//!
//! Each enabled kind must have an effect in some state, or the model claims a fault or a mechanism that it never
//! exercises. The model's `reached` is the set of the kinds that have had one.

use kv::{
    core::env::{Request, ShardTimer, TopologyTimer},
    node::Alarm,
};

use super::{Action, Budget, ClusterModel, KEY, ModelState, PlannedRequest};
use crate::coverage::assertion_name;

/// A kind of action. Its discriminant is its number in `reached`. The kinds from `Hedge` on are timers.
#[derive(Clone, Copy)]
enum ActionKind {
    Request,
    Delivery,
    Loss,
    Duplicate,
    Crash,
    PowerFailure,
    /// The next ring is decided.
    Decision,
    /// A node learns of a ring.
    Installation,
    /// An operator requests a ring change.
    Change,
    Hedge,
    /// A timeout while messages are in flight.
    EarlyTimeout,
    /// A timeout on an empty network.
    IdleTimeout,
    /// Anti-entropy before all requests are complete.
    EarlySync,
    /// Anti-entropy after all requests are complete.
    FinalSync,
    Pull,
    Collect,
    Hint,
    Expire,
    Propose,
}

impl ClusterModel {
    /// Returns the assertions for the enabled kinds of action that have not had an effect so far.
    pub(crate) fn unreached_actions(&self) -> Vec<&'static str> {
        use ActionKind as Kind;

        let setup = &self.setup;
        let Budget {
            losses,
            doubles,
            crashes,
            hedges,
            timeouts,
            syncs,
            proposals,
            pulls,
            collects,
        } = setup.budget;
        let requests = || setup.plans.iter().flatten();
        let loses_records = crashes > 0 && requests().any(|it| self.may_be_lost_with_power(it));

        // Each row has a kind, its name in the report, and whether this setup enables it.
        let kinds = [
            (Kind::Request, "client request", requests().next().is_some()),
            (Kind::Delivery, "message delivery", setup.clocks.len() > 1),
            (Kind::Loss, "message loss", losses > 0),
            (Kind::Duplicate, "message duplication", doubles > 0),
            (Kind::Crash, "crash", crashes > 0),
            (Kind::PowerFailure, "power failure", loses_records),
            (Kind::Decision, "decision of the last ring", self.rings.len() > 1),
            (Kind::Installation, "ring installation", self.rings.len() > 1),
            (Kind::Change, "ring change request", !setup.changes.is_empty()),
            (Kind::Hedge, "Hedge timer", hedges > 0),
            (Kind::EarlyTimeout, "early Timeout timer", timeouts > 0),
            (Kind::IdleTimeout, "Timeout timer on an empty network", setup.max_hints > 0),
            (Kind::EarlySync, "early Sync timer", syncs > 0),
            (Kind::FinalSync, "final Sync timer", setup.converges),
            (Kind::Pull, "Pull timer", pulls > 0),
            (Kind::Collect, "Collect timer", collects > 0),
            (Kind::Hint, "Hint timer", setup.max_hints > 0),
            (Kind::Expire, "Expire timer", requests().any(PlannedRequest::has_expiry_time)),
            (Kind::Propose, "Propose timer", proposals > 0),
        ];

        let mut unreached = Vec::new();
        for (kind, name, is_enabled) in kinds {
            if is_enabled && !self.reached.contains(kind as usize) {
                unreached.push(assertion_name(name));
            }
        }
        unreached
    }

    /// Returns whether a request can leave a record that is not durable on a node that may crash. That takes a replica
    /// that coordinates a write and waits for its peers, because any acknowledgement follows an fsync.
    fn may_be_lost_with_power(&self, PlannedRequest { node, request }: &PlannedRequest) -> bool {
        let ring = &self.rings[0];
        let frail = &self.setup.frail;
        let is_majority_write =
            matches!(request, Request::Put { level, .. } if level.is_majority());
        let is_replica = ring.owners(ring.slot_of(KEY)).position(*node).is_some();
        let may_crash = frail.is_empty() || frail.contains(node);
        is_majority_write && is_replica && may_crash
    }

    /// Records a step if it is the first of its kind with an effect.
    pub(super) fn cover(&self, before: &ModelState, action: &Action, after: &ModelState) {
        if let Some(kind) = self.kind_of(before, action)
            && !self.reached.contains(kind as usize)
            && self.has_effect(before, action, after)
        {
            self.reached.insert(kind as usize);
        }
    }

    /// Returns the kind of an action in this state, or `None` for the timers that no setup enables.
    fn kind_of(&self, world: &ModelState, action: &Action) -> Option<ActionKind> {
        Some(match action {
            Action::Ask(_) => ActionKind::Request,
            Action::Deliver(_) => ActionKind::Delivery,
            Action::Lose(_) => ActionKind::Loss,
            Action::Double(_) => ActionKind::Duplicate,
            Action::Crash(_) => ActionKind::Crash,
            Action::LosePower(_) => ActionKind::PowerFailure,
            Action::Decide => ActionKind::Decision,
            Action::Learn(..) => ActionKind::Installation,
            Action::Change(_) => ActionKind::Change,
            Action::Fire(_, Alarm::Shard(_, timer)) => match timer {
                ShardTimer::Hedge => ActionKind::Hedge,
                ShardTimer::Timeout if world.network.is_empty() => ActionKind::IdleTimeout,
                ShardTimer::Timeout => ActionKind::EarlyTimeout,
                ShardTimer::Sync if self.is_served(world) => ActionKind::FinalSync,
                ShardTimer::Sync => ActionKind::EarlySync,
                ShardTimer::Pull => ActionKind::Pull,
                ShardTimer::Collect => ActionKind::Collect,
                ShardTimer::Hint => ActionKind::Hint,
                ShardTimer::Expire => ActionKind::Expire,
                ShardTimer::Probe => return None,
            },
            Action::Fire(_, Alarm::Topology(TopologyTimer::Propose)) => ActionKind::Propose,
            Action::Fire(
                _,
                Alarm::Topology(_) | Alarm::Detector | Alarm::Registers | Alarm::Batches,
            ) => return None,
        })
    }

    /// Returns whether the step from `before` to `after` did what its action is meant to exercise.
    fn has_effect(&self, before: &ModelState, action: &Action, after: &ModelState) -> bool {
        match action {
            Action::Ask(_) | Action::Change(_) => has_output(before, after),
            // A loss counts only if the delivery would have had an effect.
            Action::Deliver(envelope) | Action::Lose(envelope) => {
                self.on_arrival(before, envelope).has_effect()
            }
            // The duplicate must survive pruning, and still matter after the original has arrived.
            Action::Double(envelope) => {
                after.network.contains(envelope) && self.on_arrival(after, envelope).has_effect()
            }
            Action::Crash(_) | Action::Learn(..) => before.nodes != after.nodes,
            Action::LosePower(_) => changes_record(before, after),
            Action::Decide => after.decided == self.rings.len(),
            // Even an idle timer changes its node, which counts the tick. So only a visible result counts.
            Action::Fire(node, _) => {
                let changes_hints =
                    before.node(*node).shard.hints() != after.node(*node).shard.hints();
                has_output(before, after) || changes_record(before, after) || changes_hints
            }
        }
    }
}

/// Returns whether a step changed a client or sent a new message.
fn has_output(before: &ModelState, after: &ModelState) -> bool {
    before.clients != after.clients
        || after.network.iter().any(|envelope| !before.network.contains(envelope))
}

/// Returns whether a step changed any node's record of the key.
fn changes_record(before: &ModelState, after: &ModelState) -> bool {
    before.held().ne(after.held())
}
