//! Succession: an acceptor's check that a proposed ring may follow its own.

use std::collections::BTreeMap;

use super::{Member, Ring, features::Feature, zones::Side};
use crate::core::types::NodeId;

impl Ring {
    /// Returns whether `next` is a legal successor of this ring.
    pub fn may_be_followed_by(&self, next: &Ring) -> bool {
        let ours = &self.value;
        let theirs = &next.value;

        // Enabling a feature or raising the limits changes nothing else, so the acceptor computes that ring itself.
        if !self.has_conditional_writes() && next.has_conditional_writes() {
            return self.upgraded().as_ref() == Some(next);
        }
        if ours.limits != theirs.limits {
            return self
                .with_raised_limits(theirs.limits)
                .is_ok_and(|it| it.as_ref() == Some(next));
        }

        // Any other successor has the next epoch of this cluster, reuses no member id, and remembers the cancelled
        // joins.
        let same_cluster = (ours.cluster, ours.size) == (theirs.cluster, theirs.size)
            && [ours.policy, ours.policy.with(Feature::Sections)].contains(&theirs.policy);
        let is_reused = |id: &NodeId| !ours.members.contains_key(id) && *id < ours.next_id;
        if !same_cluster
            || theirs.epoch.0 != ours.epoch.0 + 1
            || theirs.next_id < ours.next_id
            || theirs.members.keys().any(is_reused)
            || theirs.given_up != self.cancelled_joins_with(&theirs.members)
        {
            return false;
        }

        // Replicas change only by way of a joint ring. Quorums then overlap from each ring to the next.
        let same_old = next.settles_like(self, Side::Old);
        match (self.is_joint(), next.is_joint()) {
            // Without a joint ring, no slot may move.
            (false, false) => {
                ours.sections == theirs.sections && self.differs_in_addresses_from(next)
            }
            // A change begins, or is amended. The old sets stay, since only they are sure to have the data.
            (_, true) => same_old,
            // A change is cancelled, or completes.
            (true, false) => same_old || next.settles_like(self, Side::New),
        }
    }

    /// Returns whether two rings have the same members, and differ in at least one address.
    fn differs_in_addresses_from(&self, next: &Ring) -> bool {
        let blank = |member: &Member| Member {
            address: String::new(),
            client: String::new(),
            ..member.clone()
        };
        let without_addresses = |ring: &Ring| -> BTreeMap<NodeId, Member> {
            ring.members().iter().map(|(id, member)| (*id, blank(member))).collect()
        };
        self.members() != next.members() && without_addresses(self) == without_addresses(next)
    }

    /// Returns whether two rings are the same on one side. It copies nothing, because every member runs it on every
    /// proposal.
    fn settles_like(&self, other: &Ring, side: Side) -> bool {
        let [ours, theirs] = [self, other].map(|ring| {
            let members = ring.members().values().filter(move |member| member.state.is_on(side));
            members.zip(ring.value.seats(side)).map(
                |(Member { address, client, instance, .. }, seat)| {
                    // Many client addresses are empty, and `None` compares faster than an empty string.
                    (seat, address, Some(client).filter(|client| !client.is_empty()), instance)
                },
            )
        });
        ours.eq(theirs)
    }
}
