//! Tombstone GC: purges a tombstone once every replica of its slot has it.
//!
//! Tombstones cannot be kept forever, but purging them by age alone lets a replica that missed the delete resurrect the
//! value. So a tombstone older than `gc_grace` is purged by agreement, in two steps. The slot's first replica queries
//! whether the others hold the tombstone or something newer. If all do, it purges the tombstone and instructs them to.
//! A replica that is down blocks GC of its slots for as long as it is down.
//!
//! The deleted value may still arrive, in a delayed message, from a former replica or from a backup. So a purge
//! advances the slot's *GC horizon* past the tombstone, in the same journal entry. The replica then rejects any record
//! at or below the horizon for a key that it does not hold, unless a replica returned that record to a request sent
//! after the purge; no replica holds a value that a purged tombstone deleted. Thus every replica always has the
//! tombstone, something newer, or a horizon above it. A new replica gets one of these from its pull (`pull.rs`).
//!
//! Nothing is purged on a joint ring, whose new replicas are still being filled.
//!
//! The effort follows the backlog. While rounds purge a good share of the records that they read, each is twice the
//! size of the last, up to a limit, and starts when the last one ends. The other replicas' replies pace them.

use std::collections::{BTreeMap, BTreeSet};

use crate::core::{
    env::{Counter, Entry, Env, ShardTimer},
    message::{ShardBody, SlotsAnswer, SlotsRequest},
    record::Version,
    shard::state::{
        Shard,
        bounds::{MAX_EFFORT, MAX_ROUND_BYTES},
        tombstone_gc::{GcCandidates, Round},
    },
    time::{Micros, Timestamp},
    types::{Key, NodeId, Slot},
};

/// A slot and some of its tombstones.
type SlotTombstones = (Slot, Vec<(Key, Version)>);

/// The ticks after which a round is abandoned, if every replica that has not responded appears to be down.
pub(crate) const ABANDON_AFTER_TICKS: u32 = 8;
/// The number of passes over all slots per `gc_grace`.
const PASSES_PER_GRACE: u64 = 16;
/// There is a backlog while a round purges at least one in this many of the records that it reads.
const BACKLOG_RATIO: usize = 16;

/// The delay between rounds that need no other owner, while there is a backlog.
pub(crate) const BACKLOG_DELAY: Micros = Micros(1_000);

impl Shard {
    /// Returns whether a purged tombstone may have deleted a record: the key is absent, and the version is at or below
    /// the GC horizon.
    pub(crate) fn may_be_purged(&self, slot: Slot, key: &Key, version: Version) -> bool {
        version.timestamp <= self.gc.horizon(slot) && self.store.version(key.as_bytes()).is_none()
    }

    /// Handles the GC timer: waits for the current round, abandons it, or begins the next one.
    pub(crate) fn gc_tick(&mut self, env: &mut impl Env) {
        if let Some(round) = &mut self.gc.round {
            round.waited += 1;
        }

        let is_abandoned =
            self.gc.round.as_ref().is_some_and(|round| self.should_abandon_round(round));
        let after = if fires!(ABANDON_AFTER_TICKS, is_abandoned) {
            // A replica is down, so these slots can wait for the next pass. The remaining slots may have other
            // replicas.
            self.gc.round = None;
            self.gc.effort = 0;
            if self.gc.next.is_some() { self.config.pull_every } else { self.gc_pass_interval() }
        } else if self.gc.round.is_some() || self.begin_gc_round(env) {
            if fires!(BACKLOG_DELAY, self.has_gc_backlog()) {
                self.config.pull_every.min(BACKLOG_DELAY)
            } else {
                self.config.pull_every
            }
        } else {
            self.gc_pass_interval()
        };

        probe!(self.assert_gc_round_ends());
        env.set_timer(ShardTimer::Collect, after);
    }

    /// Asserts that a tick has left no overdue round. Queries are not resent, so one lost message would stop GC.
    fn assert_gc_round_ends(&self) {
        let ticks = self.gc.round.as_ref().map_or(0, |round| round.waited);
        let waited = u64::from(ticks) * self.config.pull_every.0;
        assert!(
            ticks < ABANDON_AFTER_TICKS || waited < 2 * self.config.request_timeout.0,
            "a GC round is stuck: it has waited for {ticks} ticks"
        );
    }

    /// Whether the next round should start without delay.
    fn has_gc_backlog(&self) -> bool {
        self.gc.effort > 0 && self.gc.round.is_none() && self.gc.next.is_some()
    }

    /// Returns whether to abandon a round. A replica that appears to be up gets more time, since it may be distant or
    /// have a busy disk.
    fn should_abandon_round(&self, round: &Round) -> bool {
        let waited = u64::from(round.waited) * self.config.pull_every.0;
        let is_awaited = |(slot, candidates): (&Slot, &GcCandidates)| {
            let owners = self.ring.owners(*slot).all().iter().enumerate();
            let mut missing = owners.filter(|(at, _)| !candidates.answered.contains(*at));
            missing.any(|(_, owner)| *owner != self.config.node && !self.silent.contains(owner))
        };
        round.waited >= ABANDON_AFTER_TICKS
            && (waited >= 2 * self.config.request_timeout.0 || !round.slots.iter().any(is_awaited))
    }

    /// Returns the interval between passes over all slots.
    fn gc_pass_interval(&self) -> Micros {
        Micros(self.config.gc_grace.0 / PASSES_PER_GRACE).max(self.config.sync_every)
    }

    /// Requests that the other replicas confirm the next batch of tombstones. Returns false if the pass is over, or if
    /// GC cannot run now.
    fn begin_gc_round(&mut self, env: &mut impl Env) -> bool {
        // On a joint ring, the old replicas vouch for the records that they send to new ones, which is sound only while
        // nothing is purged. An untrusted clock cannot decide what is old enough.
        if self.ring.is_joint() || !self.is_clock_trusted(env) {
            return false;
        }

        let (slots, read) = self.next_gc_candidates(self.clock.time(env));
        if slots.is_empty() {
            self.gc.effort = 0;
            return self.gc.next.is_some();
        }

        // The round's id keeps a late response to an earlier round from confirming these tombstones.
        self.gc.rounds += 1;
        let number = self.round_id(self.gc.rounds);
        self.send_gc_queries(number, &slots, env);
        self.gc.round = Some(Round { number, slots, waited: 0, read, purged: 0 });

        // A slot without other replicas needs no confirmation.
        self.purge_confirmed(env);
        true
    }

    /// Advances through the slots by one round. Returns the tombstones that are due, and the number of records read.
    fn next_gc_candidates(&mut self, now: Timestamp) -> (BTreeMap<Slot, GcCandidates>, usize) {
        let base = self.config.bounds.pages.div_ceil(4) * self.config.short_page();
        let size = base << self.gc.effort;
        let mut slots = BTreeMap::new();
        let mut budget = size;
        let mut bytes = 0;

        // Resume where the last round has stopped. `gc.next` stays empty if this round reaches the last slot.
        let (from, mut after) = self.gc.next.take().unwrap_or((Slot(0), None));
        for slot in self.store.slots_with_tombstones().into_iter().filter(|slot| *slot >= from) {
            if !self.drives_gc(slot) {
                continue;
            }

            let after = after.take().filter(|_| slot == from);
            if budget == 0 || bytes >= knob!(MAX_ROUND_BYTES) {
                self.gc.next = Some((slot, after));
                break;
            }

            // Every record that is read counts toward the budget, even if it is not a tombstone or not yet due.
            let (found, mut upto) = self.store.tombstones(slot, after.as_ref(), budget);
            budget -= self.store.count(slot).min(budget);
            let is_due =
                |(_, version): &(Key, Version)| version.timestamp.plus(self.config.gc_grace) <= now;
            let mut tombstones = Vec::new();
            for (key, version) in found.into_iter().filter(is_due) {
                bytes += key.as_bytes().len();
                tombstones.push((key.clone(), version));
                if bytes >= knob!(MAX_ROUND_BYTES) {
                    upto = Some(key);
                    break;
                }
            }
            if !tombstones.is_empty() {
                slots.insert(slot, GcCandidates { tombstones, answered: Default::default() });
            }

            // The slot has more records, so the next round continues in it.
            if upto.is_some() {
                self.gc.next = Some((slot, upto));
                break;
            }
        }
        (slots, size - budget)
    }

    /// Returns whether this node drives GC for a slot, which is the first replica's job. It skips the slot while
    /// another replica appears to be down, because that replica would stall the round for all other slots.
    fn drives_gc(&self, slot: Slot) -> bool {
        let Some((first, other_owners)) = self.ring.owners(slot).all().split_first() else {
            return false;
        };
        *first == self.config.node && !other_owners.iter().any(|owner| self.silent.contains(owner))
    }

    fn send_gc_queries(
        &self,
        round: u64,
        slots: &BTreeMap<Slot, GcCandidates>,
        env: &mut impl Env,
    ) {
        let mut per_owner: BTreeMap<NodeId, Vec<SlotTombstones>> = BTreeMap::new();
        for (slot, candidates) in slots {
            for owner in self.other_owners(*slot) {
                per_owner.entry(owner).or_default().push((*slot, candidates.tombstones.clone()));
            }
        }
        for (owner, slots) in per_owner {
            self.send_slots_request(owner, SlotsRequest::Tombstones { round, slots }, env);
        }
    }

    fn other_owners(&self, slot: Slot) -> Vec<NodeId> {
        let all = self.ring.owners(slot).all().iter().copied();
        all.filter(|owner| *owner != self.config.node).collect()
    }

    /// Answers a GC query with the tombstones that this replica lacks.
    pub(crate) fn on_gc_query(
        &mut self,
        from: NodeId,
        shard: u16,
        round: u64,
        mut slots: Vec<SlotTombstones>,
        env: &mut impl Env,
    ) {
        slots.retain(|(slot, _)| self.shares_final(*slot, from));

        // A confirmation promises that this replica never returns the value again. So a value that has expired must
        // become its tombstone first.
        for (key, version) in slots.iter().flat_map(|(_, tombstones)| tombstones) {
            self.expire_now(key, *version, env);
        }

        let lacks = |slot: Slot, key: &Key, version: Version| match self.store.get(key) {
            // An expired value and its tombstone have one version, and this replica's clock may be behind.
            Some(stored) if stored.version == version => !stored.is_gone(env.now()),
            Some(stored) => stored.version < version,
            // An absent key counts as the tombstone only if the horizon already rejects the deleted value.
            None => !self.may_be_purged(slot, key, version),
        };

        let mut slots_with_purges = Vec::new();
        let slots: Vec<(Slot, Vec<Key>)> = slots
            .into_iter()
            .map(|(slot, tombstones)| {
                let is_purged =
                    |(key, version): &(Key, Version)| self.may_be_purged(slot, key, *version);
                if tombstones.iter().any(is_purged) {
                    slots_with_purges.push(slot);
                }
                let lacking = tombstones.into_iter().filter(|(key, v)| lacks(slot, key, *v));
                (slot, lacking.map(|(key, _)| key).collect())
            })
            .collect();

        // Responses to earlier anti-entropy requests may contain values that those tombstones deleted.
        for pass in self.anti_entropy.passes.values_mut() {
            for slot in &slots_with_purges {
                pass.defer(*slot);
            }
        }

        if !slots.is_empty() {
            let answer = SlotsAnswer::Held { round, slots };
            self.send(from, ShardBody::SlotsAnswer { shard, answer }, env);
        }
    }

    /// Returns whether the ring is final, and this shard and a peer both replicate the slot.
    fn shares_final(&self, slot: Slot, peer: NodeId) -> bool {
        !self.ring.is_joint() && self.handles_slot(slot) && self.shares(slot, peer)
    }

    /// Handles a replica's list of the tombstones that it lacks, which are excluded from the round.
    pub(crate) fn on_gc_response(
        &mut self,
        from: NodeId,
        number: u64,
        slots: Vec<(Slot, Vec<Key>)>,
        env: &mut impl Env,
    ) {
        let Some(round) = self.gc.round.as_mut().filter(|round| round.number == number) else {
            return;
        };

        // One replica that lacks a tombstone may still hold the value, so that tombstone waits for a later pass.
        for (slot, lacks) in slots {
            let Some(candidates) = round.slots.get_mut(&slot) else { continue };
            let Some(at) = self.ring.owners(slot).position(from) else { continue };
            let lacks = BTreeSet::from_iter(lacks);
            if !lacks.is_empty() {
                env.note(Counter::TombstoneLacked);
                candidates.tombstones.retain(|(key, _)| !lacks.contains(key));
            }
            candidates.answered.insert(at);
        }

        self.purge_confirmed(env);
        if self.has_gc_backlog() {
            self.begin_gc_round(env);
        }
    }

    /// Purges the tombstones of the slots whose replicas have all responded, and instructs those replicas to do the
    /// same.
    fn purge_confirmed(&mut self, env: &mut impl Env) {
        let Some(mut round) = self.gc.round.take() else { return };
        let mut per_owner: BTreeMap<NodeId, Vec<SlotTombstones>> = BTreeMap::new();

        // A majority is not enough: any replica without the tombstone could bring the value back. This node is the one
        // that has not responded.
        let is_confirmed = |slot: &Slot, candidates: &mut GcCandidates| {
            candidates.answered.len() + 1 >= self.ring.owners(*slot).all().len()
        };
        let confirmed: Vec<(Slot, GcCandidates)> =
            round.slots.extract_if(.., is_confirmed).collect();

        for (slot, GcCandidates { tombstones, .. }) in confirmed {
            if tombstones.is_empty() {
                continue;
            }
            for owner in self.other_owners(slot) {
                per_owner.entry(owner).or_default().push((slot, tombstones.clone()));
            }
            self.purge_tombstones(slot, &tombstones, env);
            round.purged += tombstones.len();
        }

        // A lost purge request is harmless. That replica keeps its tombstones, and the horizon here stands for them.
        for (owner, slots) in per_owner {
            self.send_slots_request(owner, SlotsRequest::Collect { slots }, env);
        }

        // At the end of the round, its yield decides the size of the next.
        if !round.slots.is_empty() {
            self.gc.round = Some(round);
        } else if round.purged * BACKLOG_RATIO < round.read {
            self.gc.effort = 0;
        } else if self.gc.next.is_some() {
            self.gc.effort = (self.gc.effort + 1).min(knob!(MAX_EFFORT));
        }
    }

    /// Handles a purge request for tombstones that every replica has confirmed.
    pub(crate) fn on_purge_request(
        &mut self,
        from: NodeId,
        slots: Vec<SlotTombstones>,
        env: &mut impl Env,
    ) {
        for (slot, tombstones) in slots {
            if self.shares_final(slot, from) {
                self.purge_tombstones(slot, &tombstones, env);
            }
        }
    }

    /// Purges tombstones, except those that a newer record has replaced.
    fn purge_tombstones(&mut self, slot: Slot, tombstones: &[(Key, Version)], env: &mut impl Env) {
        // Match by version, because an expired value may not have become a tombstone here yet.
        let is_current =
            |(key, version): &&(Key, Version)| self.store.version(key) == Some(*version);
        let purgeable: Vec<&(Key, Version)> = tombstones.iter().filter(is_current).collect();
        let Some(last) = purgeable.iter().map(|(_, version)| version.timestamp).max() else {
            return;
        };

        // The horizon rises to the newest of these tombstones, and from then on stands for all of them.
        let keys: Vec<Key> = purgeable.into_iter().map(|(key, _)| key.clone()).collect();
        env.note(Counter::TombstonesCollected);
        self.purge_up_to(slot, last, keys, env);
    }

    /// Removes records and advances the slot's GC horizon, in one journal entry.
    pub(crate) fn purge_up_to(
        &mut self,
        slot: Slot,
        horizon: Timestamp,
        keys: Vec<Key>,
        env: &mut impl Env,
    ) {
        self.purge_page(slot, horizon, keys, true, env);
    }

    /// Like [`Self::purge_up_to`], for one page of a slot. The new horizon is journaled only with the last page.
    pub(crate) fn purge_page(
        &mut self,
        slot: Slot,
        horizon: Timestamp,
        keys: Vec<Key>,
        is_last: bool,
        env: &mut impl Env,
    ) {
        let before = self.gc.horizon(slot);
        for key in &keys {
            self.store.remove(slot, key.as_bytes());
        }
        self.gc.raise_horizon(slot, horizon);

        // Responses to earlier anti-entropy requests may contain values that the tombstones deleted.
        for pass in self.anti_entropy.passes.values_mut() {
            pass.defer(slot);
        }

        let journaled_horizon = if is_last {
            self.gc.unfinished.remove(&slot);
            self.gc.horizon(slot)
        } else {
            *self.gc.unfinished.entry(slot).or_insert(before)
        };
        env.persist(Entry::Collected(slot, journaled_horizon, keys));
    }
}
