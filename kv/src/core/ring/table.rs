//! The replica table: derives each slot's replicas from the members' tokens and zones.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    NodeSet, Owners,
    ranges::ReplicaTable,
    value::RingValue,
    zones::{Rule, Side},
};
use crate::core::types::{NodeId, Slot};

impl RingValue {
    /// Returns the distinct replica sets, and a table that maps each slot to one of them. Replicas change only at
    /// tokens, so the slots between two tokens share one set.
    pub(super) fn derive(&self) -> ReplicaTable {
        let old = TokenRing::new(self, Side::Old);
        let new = self.is_joint().then(|| TokenRing::new(self, Side::New));

        let tokens = old.tokens.iter().chain(new.iter().flat_map(|new| &new.tokens));
        // The ring wraps around: the slots after the last token belong to the first.
        let mut ends = Vec::from_iter(tokens.map(|(at, _)| at.0).chain([self.size - 1]));
        ends.sort_unstable();
        ends.dedup();

        let mut sets: Vec<Arc<Owners>> = Vec::new();
        // Deduplicate the sets by hash, with linear probing on collisions. Hashes are cheaper to compare than sets.
        let mut set_by_hash: BTreeMap<u64, u16> = BTreeMap::new();
        let mut table = Vec::with_capacity(usize::from(self.size));

        for &end in &ends {
            let owners = owners_of(Slot(end), &old, new.as_ref());
            let mix = |hash: u64, id: &NodeId| hash.wrapping_mul(0x9e37_79b9) ^ u64::from(id.0);
            let mut hash = owners.all.iter().fold(0, mix);
            let set = loop {
                match set_by_hash.get(&hash) {
                    Some(set) if *sets[usize::from(*set)] == owners => break *set,
                    Some(_) => hash = hash.wrapping_add(1),
                    None => {
                        let set = u16::try_from(sets.len()).expect("fewer sets than slots");
                        sets.push(Arc::new(owners));
                        set_by_hash.insert(hash, set);
                        break set;
                    }
                }
            };

            table.resize(usize::from(end) + 1, set);
        }
        ReplicaTable { sets, table, range_ends: ends }
    }
}

/// Returns the replicas of a slot. A joint ring has a `new` side.
fn owners_of(slot: Slot, old: &TokenRing, new: Option<&TokenRing>) -> Owners {
    let mut all = old.replicas(slot);
    let old: NodeSet = (0..all.len()).collect();
    let Some(new) = new else { return Owners { all, old, new: old } };

    // The new replicas that are not old ones go to the end of the list.
    let position = |id| {
        all.iter().position(|known| *known == id).unwrap_or_else(|| {
            all.push(id);
            all.len() - 1
        })
    };
    let new = new.replicas(slot).into_iter().map(position).collect();
    Owners { all, old, new }
}

/// The tokens on one side of a ring.
struct TokenRing {
    ids: Vec<NodeId>,
    /// In ring order, each with the index of its member.
    tokens: Vec<(Slot, usize)>,
    rule: Rule,
}

impl TokenRing {
    fn new(ring: &RingValue, side: Side) -> Self {
        let seats = ring.seats(side);
        let mut tokens = Vec::new();
        for (member, seat) in seats.clone().enumerate() {
            tokens.extend(seat.tokens.iter().map(|at| (*at, member)));
        }
        tokens.sort_unstable();

        let rule = Rule::new(seats.clone().map(|seat| seat.placement), ring.policy.factor());
        Self { ids: seats.map(|seat| seat.id).collect(), tokens, rule }
    }

    /// Returns the replicas of a slot, by rank and then in ring order.
    fn replicas(&self, slot: Slot) -> Vec<NodeId> {
        let (before, after) =
            self.tokens.split_at(self.tokens.partition_point(|(at, _)| *at < slot));
        let mut picks = Vec::with_capacity(self.rule.replicas());
        self.rule.select(after.iter().chain(before).map(|(_, member)| *member), &mut picks);
        picks.sort_by_key(|pick| pick.rank);
        picks.iter().map(|pick| self.ids[pick.member]).collect()
    }
}
