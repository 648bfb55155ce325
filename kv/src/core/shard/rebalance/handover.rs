//! Handover: transfers the slots that this node has lost, or is about to lose, to their replicas.
//!
//! The node sends each replica the slot's digest. If that differs, it offers pages of versions, and sends the records
//! that the replica lacks. Once every replica has confirmed the entire slot and this node no longer owns it, the node
//! drops the records in bounded batches.
//!
//! The next page is offered as soon as a replica confirms the previous one. A page that was lost, or of which the
//! replica lacked records, is offered again in the next round.

use std::collections::{BTreeMap, BTreeSet};

use crate::core::{
    env::{Entry, Env, Note},
    message::{Offer, Range, ShardBody, SlotsAnswer, SlotsRequest, Want},
    record::Version,
    ring::{MemberState, NodeSet, Owners},
    shard::state::{Shard, handovers::Give, pulls::SILENT_ROUNDS},
    types::{Key, NodeId, Slot},
};

impl Shard {
    /// Offers the next few slots to their replicas, and continues dropping the confirmed ones.
    pub(crate) fn give_round(&mut self, env: &mut impl Env) {
        self.gives.offered.values_mut().for_each(|rounds| *rounds += 1);
        if !self.gives.slots.is_empty() {
            let offered = &self.gives.offered;
            let is_due =
                |node: &NodeId| offered.get(node).is_none_or(|rounds| rounds % SILENT_ROUNDS == 0);
            let due: BTreeSet<NodeId> = self.ring.states().keys().filter(is_due).collect();
            self.offer_to(&due, env);
        }
        self.drop_some(env);
    }

    /// Offers the next few slots to those of their replicas that are in `due`.
    fn offer_to(&mut self, due: &BTreeSet<NodeId>, env: &mut impl Env) {
        let mut offers: BTreeMap<NodeId, (usize, Vec<Offer>)> = BTreeMap::new();
        // Slots that wait only for silent members go last, so that they do not starve the others.
        let slots = self.gives.slots.iter();
        let (first, last) = (slots.clone().filter(|it| self.may_go_on(it)), slots);
        let last = last.filter(|it| !self.may_go_on(it));
        for (slot, give) in first.chain(last).take(self.config.bounds.slots_offered) {
            let owners = self.ring.owners(*slot);
            for node in owners.members(self.takers(owners)).filter(|node| due.contains(node)) {
                let (count, offers) = offers.entry(node).or_default();
                let at = owners.position(node);
                let is_among = |set: NodeSet| at.is_some_and(|at| set.contains(at));
                if is_among(give.confirmed) || *count >= self.config.bounds.versions_offered {
                    continue;
                }
                if !is_among(give.differ) {
                    *count += 1;
                    offers.push(Offer::Whole(*slot, self.store.digest(*slot)));
                    continue;
                }
                let after = give.after.get(&node).cloned();
                let (versions, is_last) =
                    self.store.versions(*slot, after.as_ref(), self.config.page);
                if !is_last {
                    env.note(Note::OfferPaged);
                }
                let upto = versions.last().map(|(key, _)| key.clone()).filter(|_| !is_last);
                *count += versions.len();
                offers.push(Offer::Some(Range { slot: *slot, after, upto, versions }));
            }
        }
        for (node, (_, offers)) in offers {
            if offers.is_empty() {
                continue;
            }
            self.gives.offered.entry(node).or_insert(0);
            self.ask_slots(node, SlotsRequest::Offer { offers }, env);
        }
    }

    /// Returns whether a responsive recipient has yet to confirm a slot.
    fn may_go_on(&self, (slot, give): &(&Slot, &Give)) -> bool {
        let owners = self.ring.owners(**slot);
        let has_it =
            |node: &NodeId| owners.position(*node).is_some_and(|at| give.confirmed.contains(at));
        let is_silent =
            |node: &NodeId| self.gives.offered.get(node).is_some_and(|n| *n >= SILENT_ROUNDS);
        owners.members(self.takers(owners)).any(|node| !has_it(&node) && !is_silent(&node))
    }

    /// Answers a peer's offer of slots of which this node is an old or new replica, listing the records that it wants.
    pub(crate) fn offered(
        &mut self,
        from: NodeId,
        shard: u16,
        offers: Vec<Offer>,
        env: &mut impl Env,
    ) {
        let (mut wants, mut is_early): (Vec<Want>, bool) = (Vec::new(), false);
        for offer in offers {
            let slot = offer.slot();
            let is_known = slot.0 < self.ring.size();
            if !is_known || self.ring.owners(slot).position(self.config.node).is_none() {
                continue;
            }
            // A pending pull is about to fetch the same records. The peer offers the slot again later.
            if self.pulls.awaits(slot, self.ring.owners(slot), self.config.node) {
                is_early = true;
                continue;
            }
            wants.push(match offer {
                Offer::Whole(slot, digest) => {
                    let differs = digest != self.store.digest(slot);
                    Want { slot, after: None, upto: None, differs, keys: Vec::new() }
                }
                Offer::Some(range) => self.lacked_of(from, range),
            });
        }
        if !wants.is_empty() || is_early {
            let answer = SlotsAnswer::Wanted { wants };
            self.send(from, ShardBody::SlotsAnswer { shard, answer }, env);
        }
    }

    /// Returns the offered keys that this node lacks or has in an older version.
    fn lacked_of(&self, from: NodeId, range: Range) -> Want {
        let Range { slot, after, upto, versions } = range;
        let is_vouched_for = self.is_handed_over_by(from, slot);
        self.store.fetch(versions.iter().map(|(key, _)| (slot, key.as_bytes())));
        let lacks = |(key, version): &(Key, Version)| {
            self.store.version(key.as_bytes()).is_none_or(|held| held < *version)
                && (is_vouched_for || !self.is_too_late(slot, key, *version))
        };
        let keys = versions.into_iter().filter(lacks).map(|(key, _)| key).collect();
        Want { slot, after, upto, differs: false, keys }
    }

    /// Returns whether `from` is an old replica of the slot on a joint ring. Such a node holds no record that a purged
    /// tombstone deleted, whereas a former replica may.
    pub(crate) fn is_handed_over_by(&self, from: NodeId, slot: Slot) -> bool {
        self.ring.is_joint() && self.ring.owners(slot).is_old(from)
    }

    /// Handles a replica's response to an offer.
    pub(crate) fn wanted(&mut self, from: NodeId, wants: Vec<Want>, env: &mut impl Env) {
        self.gives.offered.remove(&from);
        let (mut goes_on, mut bytes_left) = (false, self.bytes_at_once());
        for Want { slot, after, upto, differs, keys } in wants {
            let mut slots = std::mem::take(&mut self.gives.slots);
            if let Some(give) = slots.get_mut(&slot)
                && give.after.get(&from) == after.as_ref()
            {
                let at = self.ring.owners(slot).position(from);
                // A duplicate response must not trigger another offer.
                if differs {
                    goes_on |= at.is_some_and(|at| give.differ.insert(at));
                } else if !keys.is_empty() {
                    keys.iter().for_each(|_| env.note(Note::RecordHandedOver));
                    self.send_records(from, (slot, &keys), &mut bytes_left, env);
                } else if let Some(upto) = upto {
                    // Otherwise the page was offered before a restart, and responses to our digest would not match its
                    // cursor.
                    if at.is_some_and(|at| give.differ.contains(at)) {
                        goes_on = true;
                        give.after.insert(from, upto);
                    }
                } else if let Some(at) = at {
                    goes_on |= give.confirmed.insert(at);
                    give.after.remove(&from);
                }
                let owners = self.ring.owners(slot);
                let takers = self.takers(owners);
                if give.confirmed.and(takers) == takers {
                    slots.remove(&slot);
                    self.give_up(slot);
                }
            }
            self.gives.slots = slots;
        }
        if goes_on {
            self.offer_to(&BTreeSet::from([from]), env);
        }
        self.tell_if_synced(env);
    }

    /// Returns the replicas that must confirm a handover. While this node is an old replica, those are the new
    /// replicas. Otherwise they are the old and new replicas, since the ring change may be canceled, except for evicted
    /// members.
    fn takers(&self, owners: &Owners) -> NodeSet {
        match owners.is_old(self.config.node) {
            true => owners.new_set(),
            false => {
                let members = self.ring.members();
                let is_there = |node: &NodeId| members[node].state != MemberState::Evicted;
                let all = owners.all().iter().enumerate();
                all.filter(|(_, node)| is_there(node)).map(|(at, _)| at).collect()
            }
        }
    }

    /// Completes a slot's handover, and schedules the slot to be dropped unless this node is still a replica.
    fn give_up(&mut self, slot: Slot) {
        if !self.is_old_owner(slot) {
            self.gives.drops.insert(slot);
        }
    }

    /// Drops a batch of handed-over records, small enough not to delay clients. Nothing adds records to a slot that
    /// this node does not own.
    fn drop_some(&mut self, env: &mut impl Env) {
        let mut room = self.config.bounds.pages.div_ceil(8) * self.config.short_page();
        while let Some(slot) = self.gives.drops.first().copied().filter(|_| room > 0) {
            let keys = self.store.drop_some(slot, room);
            room -= keys.len();
            if self.store.count(slot) == 0 {
                self.gives.drops.remove(&slot);
                env.note(Note::SlotDropped);
            }
            env.persist(Entry::Dropped(slot, keys));
        }
    }
}
