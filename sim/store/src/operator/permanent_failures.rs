//! Scheduling of permanent failures. A scenario assumes its planned members, but peers may evict a live node, after
//! which the cluster may not tolerate another loss. A failure is therefore postponed until it does.

use std::collections::BTreeMap;

use kv::core::{
    ring::{Change, Member, MemberState, Ring},
    types::NodeId,
};
use sim_engine::low_level::world::World;

use super::{POLL_INTERVAL_US, StoreOperator};
use crate::system::{
    Store,
    journal_view::{OnDisk, newest},
};

/// A failure that is still postponed this long after the faults heal is skipped, in microseconds.
const MAX_POSTPONEMENT_US: u64 = 10_000_000;
/// The time that marks a pending change for removal.
const NEVER: u64 = u64::MAX;

impl StoreOperator {
    /// Returns the nodes that fail now, and postpones the failures that the cluster cannot tolerate yet.
    pub(super) fn take_due_failures(&mut self, now: u64) -> Vec<NodeId> {
        let mut dead = Vec::new();
        for death in std::mem::take(&mut self.deaths) {
            let node = death.node;
            if death.at > now {
                self.deaths.push(death);
            } else if self.tolerates_loss_of(node) {
                self.died.insert(node);
                dead.push(node);
            } else if now < self.heal_at_us + MAX_POSTPONEMENT_US {
                // The failure waits for the next poll, and the changes that depend on it move back with it.
                self.deaths.push(death);
                let later = now + self.eviction_wait_us + POLL_INTERVAL_US;
                self.reschedule_dependents(node, |at| at.max(later));
            } else {
                // The failure is skipped, and with it the changes that depend on it.
                self.reschedule_dependents(node, |_| NEVER);
                self.pending.retain(|pending| pending.at != NEVER);
            }
        }
        dead
    }

    /// Returns whether the other nodes must serve without the cut-off ones. They are excused only if ring changes have
    /// cost some slot the reachable majority that it had on the initial ring.
    pub(super) fn must_serve_without(&self, cut_off: &[u32]) -> bool {
        self.has_majorities(&self.newest, cut_off) || !self.has_majorities(&self.first, cut_off)
    }

    /// Returns whether a majority of each slot's old replicas, and of its new ones, is alive and not cut off.
    fn has_majorities(&self, ring: &Ring, cut_off: &[u32]) -> bool {
        let is_reachable = |node: &NodeId| !cut_off.contains(&node.0) && !self.died.contains(node);
        for owners in ring.owner_sets() {
            for set in [owners.old(), owners.new_set()] {
                let reachable = owners.members(set).filter(is_reachable).count();
                if reachable * 2 <= set.len() {
                    return false;
                }
            }
        }
        true
    }

    /// Returns whether a majority of the active members survives the loss of this node. Joiners do not count.
    pub(super) fn tolerates_loss_of(&self, node: NodeId) -> bool {
        let is_active = |member: &Member| member.state == MemberState::Active;
        let members = self.newest.members();
        if !members.get(&node).is_some_and(is_active) {
            return true;
        }

        let active = members.iter().filter(|(_, member)| is_active(member));
        let survivors = active.clone().filter(|(id, _)| **id != node && !self.died.contains(id));
        survivors.count() * 2 > active.count()
    }

    /// Reschedules the changes that depend on a node's death: its eviction, and the join of its replacement.
    /// `new_time` maps the time of each to its new one.
    fn reschedule_dependents(&mut self, node: NodeId, new_time: impl Fn(u64) -> u64) {
        let address = self.newest.members().get(&node).map(|member| &member.address);
        for pending in &mut self.pending {
            let is_dependent = match &pending.change {
                Change::Evict(evicted) => *evicted == node && pending.is_dead,
                Change::Join(joiner) => Some(&joiner.address) == address,
                Change::Leave(_) | Change::Cancel(_) | Change::Client(..) => false,
            };
            if is_dependent {
                pending.at = new_time(pending.at);
            }
        }
    }

    /// Records the contents of a disk that is permanently lost.
    pub(super) fn note_lost_disk(&mut self, world: &World<Store>, id: NodeId) {
        if let Some(disk) = on_disk(world, id) {
            self.disks_lost.insert(id, disk);
        }
    }

    /// Returns the contents of each permanently lost disk, and of the disks of stranded nodes: former members that
    /// can no longer reach the cluster.
    pub fn disks_lost(&self, world: &World<Store>) -> BTreeMap<NodeId, OnDisk> {
        let mut disks = self.disks_lost.clone();
        for node in self.stranded(&world.hosts) {
            if let Some(disk) = on_disk(world, node) {
                disks.insert(node, disk);
            }
        }
        disks
    }
}

/// Returns the durable versions on a node's disk.
fn on_disk(world: &World<Store>, id: NodeId) -> Option<OnDisk> {
    let records = newest(&world.hosts.durable_entries(id.0)?);
    Some(records.into_iter().map(|(key, record)| (key, record.version)).collect())
}
