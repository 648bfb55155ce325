//! Tombstone GC: purges a tombstone once every replica of its slot has it.
//!
//! Tombstones cannot be kept forever, but purging them by age alone lets a replica that missed the delete resurrect the
//! value. So a tombstone older than `gc_grace` is purged by agreement, in two steps. The slot's first replica asks the
//! others whether they hold the tombstone or something newer. If all do, it purges the tombstone and instructs them to.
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
    env::{Entry, Env, Note, ShardTimer},
    message::{ShardBody, SlotsAnswer, SlotsRequest},
    record::Version,
    shard::state::{
        Shard,
        tombstone_gc::{Due, Round},
    },
    time::{Micros, Timestamp},
    types::{Key, NodeId, Slot},
};

/// A slot and some of its tombstones.
type OfSlot = (Slot, Vec<(Key, Version)>);

/// The ticks after which a round is abandoned, if every replica that has not responded appears to be down.
pub(crate) const GIVEN_UP: u32 = 8;
/// The number of passes over all slots per `gc_grace`.
const TURNS: u64 = 16;
/// There is a backlog while a round purges at least one in this many of the records that it reads.
const BACKLOG_RATIO: usize = 16;
/// The size of a round is doubled at most this many times.
pub(crate) const MAX_EFFORT: u32 = 4;
/// Bytes of keys in one round, and so in one message or journal entry, give or take a key.
pub(crate) const MAX_ROUND_BYTES: usize = 128 * 1024;
/// The delay between rounds that need no other owner, while there is a backlog.
pub(crate) const BACKLOG_DELAY: Micros = Micros(1_000);

impl Shard {
    /// Returns whether a purged tombstone may have deleted a record: the key is absent, and the version is at or below
    /// the GC horizon.
    pub(crate) fn is_too_late(&self, slot: Slot, key: &Key, version: Version) -> bool {
        version.timestamp <= self.graves.horizon(slot)
            && self.store.version(key.as_bytes()).is_none()
    }

    /// Handles the GC timer: waits for the current round, abandons it, or begins the next one.
    pub(crate) fn collect_tick(&mut self, env: &mut impl Env) {
        if let Some(round) = &mut self.graves.round {
            round.waited += 1;
        }
        let is_given_up = self.graves.round.as_ref().is_some_and(|round| self.gives_up(round));
        let after = if is_given_up {
            // A replica is down, so these slots can wait for the next pass. The remaining slots may have other
            // replicas.
            (self.graves.round, self.graves.effort) = (None, 0);
            if self.graves.next.is_some() { self.config.pull_every } else { self.turn() }
        } else if self.graves.round.is_some() || self.begin_round(env) {
            match self.has_gc_backlog() {
                true => self.config.pull_every.min(BACKLOG_DELAY),
                false => self.config.pull_every,
            }
        } else {
            self.turn()
        };
        env.set_timer(ShardTimer::Collect, after);
    }

    /// Whether the next round should start without delay.
    fn has_gc_backlog(&self) -> bool {
        self.graves.effort > 0 && self.graves.round.is_none() && self.graves.next.is_some()
    }

    /// Returns whether to abandon a round. A replica that appears to be up gets more time, since it may be distant or
    /// have a busy disk.
    fn gives_up(&self, round: &Round) -> bool {
        let waited = u64::from(round.waited) * self.config.pull_every.0;
        let is_awaited = |(slot, due): (&Slot, &Due)| {
            let owners = self.ring.owners(*slot).all().iter().enumerate();
            let mut missing = owners.filter(|(at, _)| !due.answered.contains(*at));
            missing.any(|(_, owner)| *owner != self.config.node && !self.silent.contains(owner))
        };
        round.waited >= GIVEN_UP
            && (waited >= 2 * self.config.request_timeout.0 || !round.slots.iter().any(is_awaited))
    }

    /// Returns the interval between passes over all slots.
    fn turn(&self) -> Micros {
        Micros(self.config.gc_grace.0 / TURNS).max(self.config.sync_every)
    }

    /// Asks the other replicas to confirm the next batch of tombstones. Returns false if the pass is over, or if GC
    /// cannot run now.
    fn begin_round(&mut self, env: &mut impl Env) -> bool {
        if self.ring.is_joint() || !self.trusts_its_clock(env) {
            return false;
        }
        let (slots, read) = self.next_due(env.now());
        if slots.is_empty() {
            self.graves.effort = 0;
            return self.graves.next.is_some();
        }
        self.graves.rounds += 1;
        let number = self.round_id(self.graves.rounds);
        self.ask_about(number, &slots, env);
        self.graves.round = Some(Round { number, slots, waited: 0, read, purged: 0 });
        self.bury(env);
        true
    }

    /// Advances through the slots by one round. Returns the tombstones that are due, and the number of records read.
    fn next_due(&mut self, now: Timestamp) -> (BTreeMap<Slot, Due>, usize) {
        let base = self.config.bounds.pages.div_ceil(4) * self.config.short_page();
        let size = base << self.graves.effort;
        let (mut slots, mut room, mut bytes) = (BTreeMap::new(), size, 0);
        let (from, mut after) = self.graves.next.take().unwrap_or((Slot(0), None));
        for slot in self.store.slots_with_tombstones().into_iter().filter(|slot| *slot >= from) {
            if !self.collects(slot) {
                continue;
            }
            let after = after.take().filter(|_| slot == from);
            if room == 0 || bytes >= MAX_ROUND_BYTES {
                self.graves.next = Some((slot, after));
                break;
            }
            let (found, mut upto) = self.store.tombstones(slot, after.as_ref(), room);
            room -= self.store.count(slot).min(room);
            let is_due =
                |(_, version): &(Key, Version)| version.timestamp.plus(self.config.gc_grace) <= now;
            let mut tombstones = Vec::new();
            for (key, version) in found.into_iter().filter(is_due) {
                bytes += key.as_bytes().len();
                tombstones.push((key.clone(), version));
                if bytes >= MAX_ROUND_BYTES {
                    upto = Some(key);
                    break;
                }
            }
            if !tombstones.is_empty() {
                slots.insert(slot, Due { tombstones, answered: Default::default() });
            }
            if upto.is_some() {
                self.graves.next = Some((slot, upto));
                break;
            }
        }
        (slots, size - room)
    }

    /// Returns whether this node drives GC for a slot, which is the first replica's job. It skips the slot while
    /// another replica appears to be down, because that replica would stall the round for all other slots.
    fn collects(&self, slot: Slot) -> bool {
        let Some((first, others)) = self.ring.owners(slot).all().split_first() else {
            return false;
        };
        *first == self.config.node && !others.iter().any(|owner| self.silent.contains(owner))
    }

    fn ask_about(&self, round: u64, slots: &BTreeMap<Slot, Due>, env: &mut impl Env) {
        let mut of_owners: BTreeMap<NodeId, Vec<OfSlot>> = BTreeMap::new();
        for (slot, due) in slots {
            for owner in self.others(*slot) {
                of_owners.entry(owner).or_default().push((*slot, due.tombstones.clone()));
            }
        }
        for (owner, slots) in of_owners {
            self.ask_slots(owner, SlotsRequest::Tombstones { round, slots }, env);
        }
    }

    fn others(&self, slot: Slot) -> Vec<NodeId> {
        let all = self.ring.owners(slot).all().iter().copied();
        all.filter(|owner| *owner != self.config.node).collect()
    }

    /// Answers a GC query with the tombstones that this replica lacks.
    pub(crate) fn asked_about(
        &mut self,
        from: NodeId,
        (shard, round): (u16, u64),
        slots: Vec<OfSlot>,
        env: &mut impl Env,
    ) {
        let ours = slots.into_iter().filter(|(slot, _)| self.shares_final(*slot, from));
        let lacks = |slot: Slot, key: &Key, version: Version| match self.store.get(key) {
            Some(held) if held.version == version => !held.is_gone(env.now()),
            Some(held) => held.version < version,
            None => !self.is_too_late(slot, key, version),
        };
        let mut only_forgotten = Vec::new();
        let slots: Vec<(Slot, Vec<Key>)> = ours
            .map(|(slot, tombstones)| {
                let is_forgotten =
                    |(key, version): &(Key, Version)| self.is_too_late(slot, key, *version);
                if tombstones.iter().any(is_forgotten) {
                    only_forgotten.push(slot);
                }
                let lacking = tombstones.into_iter().filter(|(key, v)| lacks(slot, key, *v));
                (slot, lacking.map(|(key, _)| key).collect())
            })
            .collect();
        // Responses to earlier anti-entropy requests may contain values that those tombstones deleted.
        for pass in self.sync.passes.values_mut() {
            only_forgotten.iter().for_each(|slot| pass.leave_out(*slot));
        }
        if !slots.is_empty() {
            let answer = SlotsAnswer::Held { round, slots };
            self.send(from, ShardBody::SlotsAnswer { shard, answer }, env);
        }
    }

    /// Returns whether the ring is final, and this shard and a peer both replicate the slot.
    fn shares_final(&self, slot: Slot, peer: NodeId) -> bool {
        !self.ring.is_joint() && self.has(slot) && self.shares(slot, peer)
    }

    /// Handles a replica's list of the tombstones that it lacks, which are excluded from the round.
    pub(crate) fn held(
        &mut self,
        from: NodeId,
        number: u64,
        slots: Vec<(Slot, Vec<Key>)>,
        env: &mut impl Env,
    ) {
        let Some(round) = self.graves.round.as_mut().filter(|round| round.number == number) else {
            return;
        };
        for (slot, lacks) in slots {
            let Some(due) = round.slots.get_mut(&slot) else { continue };
            let Some(at) = self.ring.owners(slot).position(from) else { continue };
            let lacks = BTreeSet::from_iter(lacks);
            if !lacks.is_empty() {
                env.note(Note::TombstoneLacked);
                due.tombstones.retain(|(key, _)| !lacks.contains(key));
            }
            due.answered.insert(at);
        }
        self.bury(env);
        if self.has_gc_backlog() {
            self.begin_round(env);
        }
    }

    /// Purges the tombstones of the slots whose replicas have all responded, and instructs those replicas to do the
    /// same.
    fn bury(&mut self, env: &mut impl Env) {
        let Some(mut round) = self.graves.round.take() else { return };
        let mut of_owners: BTreeMap<NodeId, Vec<OfSlot>> = BTreeMap::new();
        let is_known = |slot: &Slot, due: &mut Due| {
            due.answered.len() + 1 >= self.ring.owners(*slot).all().len()
        };
        let known: Vec<(Slot, Due)> = round.slots.extract_if(.., is_known).collect();
        for (slot, Due { tombstones, .. }) in known {
            if tombstones.is_empty() {
                continue;
            }
            for owner in self.others(slot) {
                of_owners.entry(owner).or_default().push((slot, tombstones.clone()));
            }
            self.forget_tombstones(slot, &tombstones, env);
            round.purged += tombstones.len();
        }
        for (owner, slots) in of_owners {
            self.ask_slots(owner, SlotsRequest::Collect { slots }, env);
        }
        if !round.slots.is_empty() {
            self.graves.round = Some(round);
        } else if round.purged * BACKLOG_RATIO < round.read {
            self.graves.effort = 0;
        } else if self.graves.next.is_some() {
            self.graves.effort = (self.graves.effort + 1).min(MAX_EFFORT);
        }
    }

    /// Handles a purge request for tombstones that every replica has confirmed.
    pub(crate) fn collect(&mut self, from: NodeId, slots: Vec<OfSlot>, env: &mut impl Env) {
        for (slot, tombstones) in slots {
            if self.shares_final(slot, from) {
                self.forget_tombstones(slot, &tombstones, env);
            }
        }
    }

    /// Purges tombstones, except those that a newer record has replaced.
    fn forget_tombstones(&mut self, slot: Slot, tombstones: &[(Key, Version)], env: &mut impl Env) {
        // Match by version, because an expired value may not have become a tombstone here yet.
        let is_it = |(key, version): &&(Key, Version)| self.store.version(key) == Some(*version);
        let gone: Vec<&(Key, Version)> = tombstones.iter().filter(is_it).collect();
        let Some(last) = gone.iter().map(|(_, version)| version.timestamp).max() else { return };
        let keys: Vec<Key> = gone.into_iter().map(|(key, _)| key.clone()).collect();
        env.note(Note::TombstonesCollected);
        self.forget_up_to(slot, last, keys, env);
    }

    /// Removes records and advances the slot's GC horizon, in one journal entry.
    pub(crate) fn forget_up_to(
        &mut self,
        slot: Slot,
        horizon: Timestamp,
        keys: Vec<Key>,
        env: &mut impl Env,
    ) {
        self.forget_some(slot, horizon, keys, true, env);
    }

    /// Like [`Self::purge_up_to`], for one page of a slot. The new horizon is journaled only with the last page.
    pub(crate) fn forget_some(
        &mut self,
        slot: Slot,
        horizon: Timestamp,
        keys: Vec<Key>,
        is_last: bool,
        env: &mut impl Env,
    ) {
        let before = self.graves.horizon(slot);
        for key in &keys {
            self.store.remove(slot, key.as_bytes());
        }
        self.graves.raise(slot, horizon);
        // Responses to earlier anti-entropy requests may contain values that the tombstones deleted.
        for pass in self.sync.passes.values_mut() {
            pass.leave_out(slot);
        }
        let written = match is_last {
            true => {
                self.graves.unfinished.remove(&slot);
                self.graves.horizon(slot)
            }
            false => *self.graves.unfinished.entry(slot).or_insert(before),
        };
        env.persist(Entry::Collected(slot, written, keys));
    }
}
