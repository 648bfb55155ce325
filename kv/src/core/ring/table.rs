//! The replica table: derives each slot's replicas from the members' tokens.

use std::{collections::BTreeMap, sync::Arc};

use super::{Member, MemberState, NodeSet, Owners, RingValue};
use crate::core::types::{NodeId, Slot};

impl RingValue {
    /// Returns the distinct replica sets, and a table that maps each slot to one of them. Replicas change only at
    /// tokens, so the slots between two tokens share one set.
    pub(super) fn derive(&self) -> (Vec<Arc<Owners>>, Vec<u16>) {
        let of_member = |(member_index, (id, member)): (usize, (&NodeId, &Member))| {
            let (id, state) = (*id, member.state);
            member
                .tokens
                .iter()
                .map(|at| MemberToken { at: *at, id, member_index, state })
                .collect::<Vec<_>>()
        };
        let mut tokens: Vec<MemberToken> =
            self.members.iter().enumerate().flat_map(of_member).collect();
        tokens.sort_unstable_by_key(|token| token.at);
        let is_joint = self.members.values().any(|member| member.state != MemberState::Active);
        // With fewer than R members, a walk can stop once it has found all of them.
        let set_size = |in_set: fn(MemberState) -> bool| {
            self.members
                .values()
                .filter(|member| in_set(member.state))
                .count()
                .min(self.policy.factor())
        };
        let set_size = [set_size(MemberState::is_old), set_size(MemberState::is_new)];
        let mut sets: Vec<Arc<Owners>> = Vec::new();
        // Deduplicate the sets by hash, with linear probing on collisions. Hashes are cheaper to compare than sets.
        let mut set_by_hash: BTreeMap<u64, u16> = BTreeMap::new();
        let mut table = vec![0; usize::from(self.size)];
        let mut from = 0;
        // The ring wraps around: the slots after the last token belong to the first.
        for turn in 0..=tokens.len() {
            let owners = self.owners_from(&tokens, turn % tokens.len(), is_joint, set_size);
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
            let upto = tokens.get(turn).map_or(self.size, |token| token.at.0 + 1);
            table[usize::from(from)..usize::from(upto)].fill(set);
            from = upto;
        }
        (sets, table)
    }

    /// Returns the first R distinct members clockwise from a token, for the old and the new set. The last argument
    /// holds the sizes of the two sets.
    fn owners_from(
        &self,
        tokens: &[MemberToken],
        first: usize,
        is_joint: bool,
        [old_size, new_size]: [usize; 2],
    ) -> Owners {
        let walk = |in_set: fn(MemberState) -> bool, set_size: usize| {
            let (mut found, mut member_indexes) =
                (Vec::with_capacity(set_size), NodeSet::default());
            for token in tokens[first..].iter().chain(&tokens[..first]) {
                if found.len() == set_size {
                    break;
                }
                if in_set(token.state) && member_indexes.insert(token.member_index) {
                    found.push(token);
                }
            }
            (found, member_indexes)
        };
        let (mut all, in_old) = walk(MemberState::is_old, old_size);
        let old: NodeSet = (0..all.len()).collect();
        let ids = |all: &[&MemberToken]| all.iter().map(|token| token.id).collect();
        if !is_joint {
            return Owners { all: ids(&all), old, new: old };
        }
        let (new, in_new) = walk(MemberState::is_new, new_size);
        all.extend(new.into_iter().filter(|token| !in_old.contains(token.member_index)));
        let is_new =
            |(at, token): (usize, &&MemberToken)| in_new.contains(token.member_index).then_some(at);
        let new = all.iter().enumerate().filter_map(is_new).collect();
        Owners { all: ids(&all), old, new }
    }
}

/// A token with its member.
struct MemberToken {
    at: Slot,
    id: NodeId,
    /// The member's index in id order.
    member_index: usize,
    state: MemberState,
}
