//! P26 justified-changes: a command or a failure explains each difference between a ring and the next. Also P24
//! change-capacity, and the balance that a change must leave.
//!
//! A layout is a ring with facts about its slots; `before` and `next` are two consecutive ones. A ring is joint during
//! a change, and extended once it has had zones, weights, a rebalance or raised limits. An order is an operator's
//! command that a node may have accepted. A placement is a member's zone and weight.

use std::sync::Arc;

use kv::core::{
    ring::{
        MemberState::{Active, Evicted, Joining, Leaving},
        Placement,
    },
    types::NodeId,
};
use sim_engine::Violation;

use super::{
    balance::imbalance,
    layout::{Layout, Members},
    reports::false_report,
    session::{Order, Session},
};
use crate::{
    invariants::ownership,
    properties::catalog::Guarantee,
    scenario::runbook::{Command, RunbookEvent},
};

/// A leave or an eviction may wait for one other ring.
const MAX_EPOCHS_PENDING: u64 = 2;

/// Fails with a violation of P26, which states what the ring `next` does.
fn unjustified(next: &Layout, change: String) -> Result<(), Violation> {
    Err(Violation::new("P26", format!("ring {} {change}", next.epoch())))
}

impl Session<'_, '_> {
    /// Checks the rings that were decided since the last call.
    pub(super) fn check_new_rings(&mut self) -> Result<(), Violation> {
        let rings = self.run.cluster.ledger().rings_after(self.newest().ring.epoch());
        for ring in rings.into_values() {
            let before = self.newest();
            let next = Arc::new(Layout::new(ring));
            let states = next.ring.members().iter().map(|(id, it)| format!("{id} {:?}", it.state));
            let states = Vec::from_iter(states).join(", ");
            self.narrate(format!("ring {} has {states}", next.epoch()));

            Guarantee::JustifiedChanges.count_checks(1);
            ownership::check(&next.ring)?;
            for id in &before.members() | &next.members() {
                self.check_member(&before, &next, id)?;
                self.check_capacity(&before, &next, id)?;
            }
            self.check_reconfiguration(&before, &next)?;
            if let Some(share) = imbalance(&before, &next) {
                return unjustified(&next, share);
            }

            for order in &mut self.orders {
                if is_fulfilled(order, &before, &next) {
                    order.is_outstanding = false;
                }
            }
            self.layouts.insert(next.epoch(), next);
        }
        Ok(())
    }

    /// Iterates over the orders that can have led to a ring.
    fn orders_for(&self, next: &Layout) -> impl Iterator<Item = &Order> {
        self.orders.iter().filter(|order| order.epoch + MAX_EPOCHS_PENDING >= next.epoch())
    }

    /// Returns whether an order may have cancelled the change of this ring.
    fn is_cancelled(&self, layout: &Layout) -> bool {
        self.orders.iter().any(|it| it.command == Command::Cancel && it.epoch >= layout.epoch())
    }

    /// Checks that a command or a failure explains the change of a member's state.
    fn check_member(&self, before: &Layout, next: &Layout, id: NodeId) -> Result<(), Violation> {
        let orders = self.orders_for(next).filter(|order| order.members.contains(&id));
        let commands: Vec<Command> = orders.map(|order| order.command).collect();
        let is_eviction_ordered =
            commands.iter().any(|it| matches!(it, Command::Evict(_) | Command::ForceEvict(_)));
        let is_leave_ordered =
            commands.iter().any(|it| matches!(it, Command::Leave(_) | Command::LeaveZone(_)));

        // A state is `None` in a ring that lacks the member.
        let old = before.state(id);
        let new = next.state(id);
        if old.is_none() && new == Some(Joining) {
            return self.check_joiner(before, next, id);
        }

        let is_justified = match (old, new) {
            _ if old == new => true,
            // The change completes.
            (Some(Joining), Some(Active)) | (Some(Leaving | Evicted), None) => {
                !next.ring.is_joint()
            }
            (Some(Active), Some(Leaving)) => {
                // Record that this node's process is expected to leave.
                self.run.cluster.must_leave(next.node_of(id));
                is_leave_ordered && has_members_for_leave(before, next)
            }
            (Some(Active | Leaving), Some(Evicted)) => {
                is_eviction_ordered || self.lost.contains(&id) || self.may_evict(before, next, id)
            }
            // A failure of another node can keep a joiner from learning that it was admitted.
            (Some(Joining), None) => {
                is_eviction_ordered
                    || self.recent_failures() > 0
                    || self.has_exited_on_refusal(before.node_of(id))
                    || self.orders.iter().any(|it| it.command == Command::Cancel)
            }
            // A departure is reversed by a cancellation, or to stand in for a member that has dropped out of the change.
            (Some(Leaving | Evicted), Some(Active)) => {
                self.count(RunbookEvent::Reversal);
                let is_needed = next.staying().len() <= next.ring.replication()
                    && !before.staying().is_subset(&next.staying());
                let has_lost_joiner = !before.members_in(Joining).is_subset(&next.members());
                self.is_cancelled(before) || is_needed || has_lost_joiner
            }
            _ => false,
        };
        if is_justified {
            return Ok(());
        }

        let change =
            format!("takes {id} from {old:?} to {new:?}, which no command or failure explains");
        unjustified(next, change)
    }

    /// Returns whether a joiner has exited because a member refused it. Another member may have proposed its join already,
    /// on an earlier ring.
    fn has_exited_on_refusal(&self, node: u32) -> bool {
        self.hosts[&node].was_refused || self.run.cluster.refusal(node).is_some()
    }

    /// Returns whether the conditions of an automatic eviction hold.
    fn may_evict(&self, before: &Layout, next: &Layout, id: NodeId) -> bool {
        self.count(RunbookEvent::AutomaticEviction);
        let delay = self.run.scenario.cluster.config.evict_after.duration();
        let failed_at = self.hosts[&next.node_of(id)].failed_at;
        let is_overdue = !delay.is_zero() && failed_at.is_some_and(|at| at.elapsed() >= delay);

        // An active member is evicted only if enough members remain, including one in its zone.
        let has_successor =
            before.staying().len() > next.ring.replication() && before.zone_mates(id).len() > 1;
        is_overdue && (before.state(id) == Some(Leaving) || has_successor)
    }

    /// Checks that a joiner gets the place that its options or its predecessor give it.
    fn check_joiner(&self, before: &Layout, next: &Layout, id: NodeId) -> Result<(), Violation> {
        let node = next.node_of(id);
        let placement = next.placement(id);
        if !self.allows_weight(node, placement) || !self.allows_zone(node, placement) {
            return unjustified(next, format!("gives {id} {placement:?}, against its options"));
        }

        // Several members may join at once only if they are a minority of a replica set. One may always join.
        let max_joiners = ((next.ring.replication() - 1) / 2).max(1);
        if next.members_in(Joining).len() > max_joiners {
            return unjustified(next, format!("has more than {max_joiners} joining members"));
        }

        check_moved_slots(before, next, id)
    }

    /// Returns whether a joiner has the weight of its options, or that of an earlier member on its node.
    fn allows_weight(&self, node: u32, placement: &Placement) -> bool {
        if self.run.cluster.options(node).weight.unwrap_or_default() == placement.weight {
            return true;
        }

        self.layouts.values().any(|layout| {
            let earlier = layout.member_on(node);
            earlier.is_some_and(|id| layout.placement(id).weight == placement.weight)
        })
    }

    /// Returns whether a joiner is in its interim zone or its own. If it has both, its own must have members already.
    fn allows_zone(&self, node: u32, placement: &Placement) -> bool {
        let options = self.run.cluster.options(node);
        if placement.zone == options.interim_zone {
            return true;
        }
        if placement.zone != options.zone {
            return false;
        }

        // The joiner may have made its request at the ring before the last, so both rings count.
        let mut last_two = self.layouts.values().rev().take(2);
        let zone_exists = last_two.any(|layout| {
            layout.members().iter().any(|id| layout.placement(*id).zone == options.zone)
        });
        options.interim_zone.is_none() || zone_exists
    }

    /// Checks P24 for a member that gains slots.
    fn check_capacity(&self, before: &Layout, next: &Layout, id: NodeId) -> Result<(), Violation> {
        if self.runbook.max_memory.is_empty() || next.slots_of(id) <= before.slots_of(id) {
            return Ok(());
        }

        // Forced evictions and replacements are exempt. So are changes after several failures, because a node that has
        // just started may not know the limit of one that is down.
        let is_forced =
            self.orders_for(next).any(|it| matches!(it.command, Command::ForceEvict(_)));
        let is_replacement =
            before.state(id).is_none() && before.member_on(next.node_of(id)).is_some();
        if is_forced || is_replacement || self.recent_failures() > 1 {
            return Ok(());
        }

        Guarantee::ChangeCapacity.count_checks(1);
        let percent = self.fill_percent(next, id);
        if percent > 100 {
            let message = format!("ring {} takes {id} to {percent}% of its limit", next.epoch());
            return Err(Violation::new("P24", message));
        }
        Ok(())
    }

    /// Checks that limits, zones and weights change only as a command or the nodes' options describe.
    fn check_reconfiguration(&self, before: &Layout, next: &Layout) -> Result<(), Violation> {
        let is_raised = self.orders_for(next).any(|it| it.command == Command::RaiseLimits);
        if before.ring.limits() != next.ring.limits() && !is_raised {
            return unjustified(next, "changes the limits without a command".into());
        }

        if !before.is_rebalancing() && next.is_rebalancing() {
            return self.check_new_rebalance(before, next);
        }

        // Otherwise only a cancellation changes a placement.
        for id in &before.members() & &next.members() {
            if before.placement(id) != next.placement(id) && !self.is_cancelled(before) {
                return unjustified(next, format!("changes the zone or the weight of {id}"));
            }
        }
        Ok(())
    }

    /// Checks that the nodes' options or a command describe the rebalance that begins with `next`.
    fn check_new_rebalance(&self, before: &Layout, next: &Layout) -> Result<(), Violation> {
        let has_options = |id| {
            let options = self.run.cluster.options(next.node_of(id));
            let placement = next.placement(id);
            placement.zone == options.zone && options.weight.is_none_or(|it| it == placement.weight)
        };
        let kept = &before.members() & &next.members();
        let is_configured = kept.into_iter().all(has_options);

        // The founders apply their options by themselves.
        if is_configured && !before.ring.has_placements() {
            return Ok(());
        }

        let is_applied = |order: &&Order| match order.command {
            Command::Reweigh(_, weight) => {
                order.members.iter().all(|id| next.placement(*id).weight == weight)
            }
            Command::Rebalance => is_configured,
            _ => false,
        };
        let orders = Vec::from_iter(self.orders_for(next).filter(is_applied));
        if orders.is_empty() {
            return unjustified(next, "begins a rebalance that no command describes".into());
        }

        // An order without a reply has no plan to compare.
        if !orders.iter().any(|order| order.plan.is_null() || follows_plan(next, order)) {
            return Err(false_report(format!(
                "ring {} differs from its plan: {}",
                next.epoch(),
                orders[0].plan
            )));
        }
        Ok(())
    }
}

/// Returns whether a leave keeps a member for each replica. It need not if there were too few before, or beside an eviction.
fn has_members_for_leave(before: &Layout, next: &Layout) -> bool {
    let replication = next.ring.replication();
    next.staying().len() >= replication
        || before.members().len() < replication
        || !next.members_in(Evicted).is_empty()
}

/// Checks that a join or a replacement moves data only to the new member, unless other changes overlap it.
fn check_moved_slots(before: &Layout, next: &Layout, id: NodeId) -> Result<(), Violation> {
    let has_same_placement = |other: &NodeId| before.placement(*other) == next.placement(id);
    let predecessor = before.member_on(next.node_of(id)).filter(has_same_placement);
    let departing = &before.members() - &next.staying();
    let has_other_departures = departing != Members::from_iter(predecessor);
    if before.ring.is_joint() || has_other_departures {
        return Ok(());
    }

    let joiners = next.members_in(Joining);
    let moved_slots = next.count_slots(|range| {
        let gainers = &range.new - &range.old;
        !gainers.is_subset(&joiners)
    });
    if moved_slots > 0 {
        let change = format!("moves slots between other members for the join of {id}");
        return unjustified(next, change);
    }
    Ok(())
}

/// Returns whether an order needs no further ring after `next`.
fn is_fulfilled(order: &Order, before: &Layout, next: &Layout) -> bool {
    match order.command {
        Command::Leave(_) | Command::LeaveZone(_) => order.members.is_disjoint(&next.staying()),
        Command::Evict(_) | Command::ForceEvict(_) => {
            order.members.iter().all(|id| next.state(*id).is_none_or(|it| it == Evicted))
        }
        Command::Reweigh(..) | Command::Rebalance => next.is_rebalancing(),
        Command::RaiseLimits => before.ring.limits() != next.ring.limits(),
        Command::Cancel | Command::Upgrade | Command::AcceptLoss(_) | Command::JoinOtherCluster => {
            true
        }
    }
}

/// Returns whether a rebalance moves the slots that the reply to its command announced.
fn follows_plan(layout: &Layout, Order { plan, .. }: &Order) -> bool {
    for (index, id) in layout.members().into_iter().enumerate() {
        let member = &plan["members"][index];
        let old_slots = layout.count_slots(|range| range.old.contains(&id));
        let new_slots = layout.count_slots(|range| range.new.contains(&id));
        let is_as_planned = member["slots_before"] == old_slots
            && member["slots"] == new_slots
            && member["weight"] == layout.placement(id).weight.get();
        if !is_as_planned {
            return false;
        }
    }

    // A slot counts once for each replica that it gains.
    let moved: usize = layout.ranges.iter().map(|it| it.slots * (&it.new - &it.old).len()).sum();
    plan["slots_moved"] == moved
}
