//! Who dies for good, and when. A scenario counts on the members that it has. But peers evict who seems dead to them,
//! and then the others may not be able to do without one more. So a death waits until they are.

use kv::core::{
    ring::{Change, Member, MemberState, NodeSet, Ring},
    types::NodeId,
};

use super::{LOOK_EVERY_US, StoreOperator};

/// A death that waits for so long after all was healed is left out, in microseconds.
const WAITS_US: u64 = 10_000_000;

impl StoreOperator {
    /// Those whose time has come.
    pub(super) fn dead_now(&mut self, now: u64) -> Vec<NodeId> {
        let mut dead = Vec::new();
        for (at, node) in std::mem::take(&mut self.deaths) {
            if at > now {
                self.deaths.push((at, node));
            } else if self.can_do_without(node) {
                self.died.insert(node);
                dead.push(node);
            } else if now < self.heal_at_us + WAITS_US {
                self.deaths.push((at, node));
                let later = now + self.patience_us + LOOK_EVERY_US;
                self.because_of(node, |at| *at = later.max(*at));
            } else {
                self.because_of(node, |at| *at = u64::MAX);
                self.wanted.retain(|wanted| wanted.at < u64::MAX);
            }
        }
        dead
    }

    /// Whether the others have to serve without those who are cut off: not where they could have done so at first, and
    /// peers have evicted so many since that slots are left without majorities of their owners.
    pub(super) fn must_serve_without(&self, cut_off: &[u32]) -> bool {
        let is_there = |node: &NodeId| !cut_off.contains(&node.0) && !self.died.contains(node);
        let have_majorities = |ring: &Ring| {
            ring.owner_sets().all(|owners| {
                let has_one =
                    |set: NodeSet| owners.members(set).filter(is_there).count() * 2 > set.len();
                has_one(owners.old()) && has_one(owners.new_set())
            })
        };
        have_majorities(&self.newest) || !have_majorities(&self.first)
    }

    /// Whether a majority of the members is left without this one. Who is still joining does not count.
    pub(super) fn can_do_without(&self, node: NodeId) -> bool {
        let is_active = |member: &Member| member.state == MemberState::Active;
        let members = self.newest.members();
        if !members.get(&node).is_some_and(is_active) {
            return true;
        }
        let active = members.iter().filter(|(_, member)| is_active(member));
        let left = active.clone().filter(|(id, _)| **id != node && !self.died.contains(id));
        left.count() * 2 > active.count()
    }

    /// Changes when something is asked for that is wanted only because a node dies: that it is evicted, and that a process
    /// joins in its place.
    fn because_of(&mut self, node: NodeId, change: impl Fn(&mut u64)) {
        let address = self.newest.members().get(&node).map(|member| &member.address);
        for wanted in &mut self.wanted {
            let is_it = match &wanted.change {
                Change::Evict(of) => *of == node && wanted.is_dead,
                Change::Join(joiner) => Some(&joiner.address) == address,
                Change::Leave(_) | Change::Cancel(_) | Change::Client(..) => false,
            };
            if is_it {
                change(&mut wanted.at);
            }
        }
    }
}
