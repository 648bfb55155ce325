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
    env::{Counter, Entry, Env},
    message::{Offer, Range, ShardBody, SlotsAnswer, SlotsRequest, Want},
    record::Version,
    ring::{MemberState, NodeSet, Owners},
    shard::state::{Shard, handovers::Handover, pulls::SILENT_ROUNDS},
    types::{Key, NodeId, Slot},
};

impl Shard {
    /// Offers the next few slots to their replicas, and continues dropping the confirmed ones.
    pub(crate) fn handover_round(&mut self, env: &mut impl Env) {
        for rounds in self.handovers.offered.values_mut() {
            *rounds += 1;
        }

        // A node with an unanswered offer gets another only every few rounds, in case that offer was lost.
        if !self.handovers.slots.is_empty() {
            let outstanding = &self.handovers.offered;
            let is_due = |node: &NodeId| {
                outstanding.get(node).is_none_or(|rounds| rounds % SILENT_ROUNDS == 0)
            };
            let due: BTreeSet<NodeId> = self.ring.states().keys().filter(is_due).collect();
            self.offer_to(&due, env);
        }

        self.drop_batch(env);
    }

    /// Offers the next few slots to those of their replicas that are in `due`.
    fn offer_to(&mut self, due: &BTreeSet<NodeId>, env: &mut impl Env) {
        let mut offers: BTreeMap<NodeId, (usize, Vec<Offer>)> = BTreeMap::new();

        // Slots that wait only for silent members go last, so that they do not starve the others.
        let slots = self.handovers.slots.iter();
        let first = slots.clone().filter(|entry| self.can_progress(entry));
        let last = slots.filter(|entry| !self.can_progress(entry));
        for (slot, handover) in first.chain(last).take(self.config.bounds.slots_offered) {
            let owners = self.ring.owners(*slot);
            for node in owners.members(self.recipients(owners)).filter(|node| due.contains(node)) {
                let (count, offers) = offers.entry(node).or_default();
                let at = owners.position(node);
                let is_among = |set: NodeSet| at.is_some_and(|at| set.contains(at));
                if is_among(handover.confirmed) || *count >= self.config.bounds.versions_offered {
                    continue;
                }

                // Offer the digest first. After a pull it is nearly always equal, and no versions need to be listed.
                if !is_among(handover.differ) {
                    *count += 1;
                    offers.push(Offer::Whole(*slot, self.store.digest(*slot)));
                    continue;
                }

                // The digests differ, so offer the page after the last one that this replica has confirmed.
                let after = handover.after.get(&node).cloned();
                let (versions, is_last) =
                    self.store.versions(*slot, after.as_ref(), self.config.page);
                if !is_last {
                    env.note(Counter::OfferPaged);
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
            self.handovers.offered.entry(node).or_insert(0);
            self.send_slots_request(node, SlotsRequest::Offer { offers }, env);
        }
    }

    /// Returns whether a responsive recipient has yet to confirm a slot.
    fn can_progress(&self, (slot, handover): &(&Slot, &Handover)) -> bool {
        let owners = self.ring.owners(**slot);
        let has_confirmed = |node: &NodeId| {
            owners.position(*node).is_some_and(|at| handover.confirmed.contains(at))
        };
        let is_silent =
            |node: &NodeId| self.handovers.offered.get(node).is_some_and(|n| *n >= SILENT_ROUNDS);
        owners
            .members(self.recipients(owners))
            .any(|node| !has_confirmed(&node) && !is_silent(&node))
    }

    /// Answers a peer's offer of slots of which this node is an old or new replica, listing the records that it wants.
    pub(crate) fn on_offer(
        &mut self,
        from: NodeId,
        shard: u16,
        offers: Vec<Offer>,
        env: &mut impl Env,
    ) {
        let mut wants: Vec<Want> = Vec::new();
        let mut is_early = false;
        for offer in offers {
            let slot = offer.slot();
            let is_known = slot.0 < self.ring.size();
            if !is_known || self.ring.owners(slot).position(self.config.node).is_none() {
                continue;
            }

            // A pending pull is about to fetch the same records. The peer offers the slot again later.
            if self.pulls.is_pending(slot, self.ring.owners(slot), self.config.node) {
                is_early = true;
                continue;
            }

            wants.push(match offer {
                Offer::Whole(slot, digest) => {
                    let differs = digest != self.store.digest(slot);
                    Want { slot, after: None, upto: None, differs, keys: Vec::new() }
                }
                Offer::Some(range) => self.wanted_from_offer(from, range),
            });
        }

        // Even an empty response shows the peer that this node is not silent.
        if !wants.is_empty() || is_early {
            let answer = SlotsAnswer::Wanted { wants };
            self.send(from, ShardBody::SlotsAnswer { shard, answer }, env);
        }
    }

    /// Returns the offered keys that this node lacks or has in an older version.
    fn wanted_from_offer(&self, from: NodeId, range: Range) -> Want {
        let Range { slot, after, upto, versions } = range;
        let is_vouched_for = self.is_handed_over_by(from, slot);
        self.store.prefetch(versions.iter().map(|(key, _)| (slot, key.as_bytes())));

        // A record that a purged tombstone may have deleted is wanted only from a node that can vouch for it.
        let lacks = |(key, version): &(Key, Version)| {
            self.store.version(key.as_bytes()).is_none_or(|held| held < *version)
                && (is_vouched_for || !self.may_be_purged(slot, key, *version))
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
    pub(crate) fn on_offer_response(&mut self, from: NodeId, wants: Vec<Want>, env: &mut impl Env) {
        self.handovers.offered.remove(&from);
        let mut has_progressed = false;
        let mut bytes_left = self.max_bytes_per_response();

        for Want { slot, after, upto, differs, keys } in wants {
            // A response counts only if it is for the page at which this replica's cursor stands.
            let mut slots = std::mem::take(&mut self.handovers.slots);
            if let Some(handover) = slots.get_mut(&slot)
                && handover.after.get(&from) == after.as_ref()
            {
                let at = self.ring.owners(slot).position(from);

                // A duplicate response must not trigger another offer.
                if differs {
                    has_progressed |= at.is_some_and(|at| handover.differ.insert(at));
                } else if !keys.is_empty() {
                    // Sending the records confirms nothing. The page is offered again, until the replica lacks none.
                    for _ in &keys {
                        env.note(Counter::RecordHandedOver);
                    }
                    self.send_records(from, (slot, &keys), &mut bytes_left, env);
                } else if let Some(upto) = upto {
                    // The replica has the entire page, so its cursor advances. The exception is a page that was offered
                    // before a restart: responses to our digest would not match that cursor.
                    if at.is_some_and(|at| handover.differ.contains(at)) {
                        has_progressed = true;
                        handover.after.insert(from, upto);
                    }
                } else if let Some(at) = at {
                    // The digests are equal, or the replica has the last page.
                    has_progressed |= handover.confirmed.insert(at);
                    handover.after.remove(&from);
                }

                // This node may hold the only copy of a write at ONE, so it keeps the slot until every recipient has
                // all of it.
                let owners = self.ring.owners(slot);
                let recipients = self.recipients(owners);
                if handover.confirmed.and(recipients) == recipients {
                    slots.remove(&slot);
                    self.finish_handover(slot);
                }
            }
            self.handovers.slots = slots;
        }

        if has_progressed {
            self.offer_to(&BTreeSet::from([from]), env);
        }
        self.report_if_synced(env);
    }

    /// Returns the replicas that must confirm a handover. While this node is an old replica, those are the new
    /// replicas. Otherwise they are the old and new replicas, since the ring change may be canceled, except for evicted
    /// members.
    fn recipients(&self, owners: &Owners) -> NodeSet {
        if owners.is_old(self.config.node) {
            owners.new_set()
        } else {
            let members = self.ring.members();
            let is_not_evicted = |node: &NodeId| members[node].state != MemberState::Evicted;
            let all = owners.all().iter().enumerate();
            all.filter(|(_, node)| is_not_evicted(node)).map(|(at, _)| at).collect()
        }
    }

    /// Completes a slot's handover, and schedules the slot to be dropped unless this node is still a replica.
    fn finish_handover(&mut self, slot: Slot) {
        if !self.is_old_owner(slot) {
            self.handovers.drops.insert(slot);
        }
    }

    /// Drops a batch of handed-over records, small enough not to delay clients. Nothing adds records to a slot that
    /// this node does not own.
    fn drop_batch(&mut self, env: &mut impl Env) {
        let mut budget = self.config.bounds.pages.div_ceil(8) * self.config.short_page();
        while let Some(slot) = self.handovers.drops.first().copied().filter(|_| budget > 0) {
            let keys = self.store.drop_some(slot, budget);
            budget -= keys.len();

            if self.store.count(slot) == 0 {
                self.handovers.drops.remove(&slot);
                env.note(Counter::SlotDropped);
            }
            env.persist(Entry::Dropped(slot, keys));
        }
    }
}
