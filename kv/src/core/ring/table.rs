//! The replica table: derives each slot's replicas from the members' tokens.

use std::{collections::BTreeMap, sync::Arc};

use super::{Member, MemberState, NodeSet, Owners, RingValue};
use crate::core::types::{NodeId, Slot};

impl RingValue {
    /// Returns the distinct replica sets, and a table that maps each slot to one of them. Replicas change only at
    /// tokens, so the slots between two tokens share one set.
    pub(super) fn derive(&self) -> (Vec<Arc<Owners>>, Vec<u16>) {
        let of_member = |(place, (id, member)): (usize, (&NodeId, &Member))| {
            let (id, state) = (*id, member.state);
            member.tokens.iter().map(|at| Sitting { at: *at, id, place, state }).collect::<Vec<_>>()
        };
        let mut tokens: Vec<Sitting> =
            self.members.iter().enumerate().flat_map(of_member).collect();
        tokens.sort_unstable_by_key(|token| token.at);
        let is_joint = self.members.values().any(|member| member.state != MemberState::Active);
        // With fewer than R members, a walk can stop once it has found all of them.
        let most = |is: fn(MemberState) -> bool| {
            self.members.values().filter(|member| is(member.state)).count().min(self.replication)
        };
        let most = [most(MemberState::is_old), most(MemberState::is_new)];
        let mut sets: Vec<Arc<Owners>> = Vec::new();
        // Deduplicate the sets by hash, with linear probing on collisions. Hashes are cheaper to compare than sets.
        let mut known: BTreeMap<u64, u16> = BTreeMap::new();
        let mut table = vec![0; usize::from(self.size)];
        let mut from = 0;
        // The ring wraps around: the slots after the last token belong to the first.
        for turn in 0..=tokens.len() {
            let owners = self.owners_from(&tokens, turn % tokens.len(), is_joint, most);
            let mix = |number: u64, id: &NodeId| number.wrapping_mul(0x9e37_79b9) ^ u64::from(id.0);
            let mut number = owners.all.iter().fold(0, mix);
            let set = loop {
                match known.get(&number) {
                    Some(set) if *sets[usize::from(*set)] == owners => break *set,
                    Some(_) => number = number.wrapping_add(1),
                    None => {
                        let set = u16::try_from(sets.len()).expect("fewer sets than slots");
                        sets.push(Arc::new(owners));
                        known.insert(number, set);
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
        tokens: &[Sitting],
        first: usize,
        is_joint: bool,
        [olds, news]: [usize; 2],
    ) -> Owners {
        let walk = |is: fn(MemberState) -> bool, most: usize| {
            let (mut found, mut places) = (Vec::with_capacity(most), NodeSet::default());
            for token in tokens[first..].iter().chain(&tokens[..first]) {
                if found.len() == most {
                    break;
                }
                if is(token.state) && places.insert(token.place) {
                    found.push(token);
                }
            }
            (found, places)
        };
        let (mut all, in_old) = walk(MemberState::is_old, olds);
        let old: NodeSet = (0..all.len()).collect();
        let ids = |all: &[&Sitting]| all.iter().map(|token| token.id).collect();
        if !is_joint {
            return Owners { all: ids(&all), old, new: old };
        }
        let (new, in_new) = walk(MemberState::is_new, news);
        all.extend(new.into_iter().filter(|token| !in_old.contains(token.place)));
        let is_new = |(at, token): (usize, &&Sitting)| in_new.contains(token.place).then_some(at);
        let new = all.iter().enumerate().filter_map(is_new).collect();
        Owners { all: ids(&all), old, new }
    }
}

/// A token with its member.
struct Sitting {
    at: Slot,
    id: NodeId,
    /// The member's index in id order.
    place: usize,
    state: MemberState,
}
