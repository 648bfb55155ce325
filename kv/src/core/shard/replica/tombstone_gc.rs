//! Tombstones are collected: forgotten by all owners of a slot, once each of them had them.
//!
//! A tombstone older than `gc_grace` goes in two steps. The first owner of its slot asks the others whether they hold
//! it, or anything newer. When all of them do, it forgets it, and tells them to. An owner that is away keeps the
//! tombstones of its slots in place, however long that takes.
//!
//! What the tombstone hid may still come: with a late message, from a node that was an owner once, out of a backup.
//! So whoever forgets one moves the slot's *horizon* past it, in the same journal entry. From then on a record up to
//! the horizon is refused for a key that has none here, unless an owner answers with it that was asked after that:
//! no owner holds what a collected tombstone hid. So at any time each owner has the tombstone, something newer, or a
//! horizon past it. An owner that is new gets one of these with its pulls (`pull.rs`).
//!
//! On a joint ring nothing is collected, for its new owners are only being filled.
//!
//! The effort follows the backlog. While rounds purge a good share of the records that they read, each is twice the size
//! of the last, up to a limit, and starts when the last one ends. The other owners' replies pace them.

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

/// Tombstones of a slot.
type OfSlot = (Slot, Vec<(Key, Version)>);

/// A round is given up when the timer fires for the nth time, if all owners that did not answer seem down.
pub(crate) const GIVEN_UP: u32 = 8;
/// All slots are gone through so often within `gc_grace`.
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
    /// Whether a record may have been deleted by a tombstone that was collected.
    pub(crate) fn is_too_late(&self, slot: Slot, key: &Key, version: Version) -> bool {
        version.timestamp <= self.graves.horizon(slot)
            && self.store.version(key.as_bytes()).is_none()
    }

    /// The timer fired: goes on with the round under way, or begins the next one.
    pub(crate) fn collect_tick(&mut self, env: &mut impl Env) {
        if let Some(round) = &mut self.graves.round {
            round.waited += 1;
        }
        let is_given_up = self.graves.round.as_ref().is_some_and(|round| self.gives_up(round));
        let after = if is_given_up {
            // Somebody is away. For these slots there is no haste until that changes; others may have other owners.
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

    /// Whether a round is given up. An owner that seems up has more time: it may be far away, or its disk busy.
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

    /// Between two times that all slots are gone through.
    fn turn(&self) -> Micros {
        Micros(self.config.gc_grace.0 / TURNS).max(self.config.sync_every)
    }

    /// Asks the other owners about the next few tombstones. False: all slots were gone through.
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

    /// The first owner of a slot collects its tombstones. It skips the slot while another owner seems down, because that
    /// owner would hold up the round for all other slots.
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

    /// Another owner asks about tombstones: tells which of them this one lacks.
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
        // What was asked before may be answered with what those tombstones hide.
        for pass in self.sync.passes.values_mut() {
            only_forgotten.iter().for_each(|slot| pass.leave_out(*slot));
        }
        if !slots.is_empty() {
            let answer = SlotsAnswer::Held { round, slots };
            self.send(from, ShardBody::SlotsAnswer { shard, answer }, env);
        }
    }

    /// Whether this shard and a peer both have a slot of a ring that is final.
    fn shares_final(&self, slot: Slot, peer: NodeId) -> bool {
        !self.ring.is_joint() && self.has(slot) && self.shares(slot, peer)
    }

    /// An owner told which tombstones it lacks.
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

    /// Forgets the tombstones of slots whose owners have all answered, and tells them to.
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

    /// All owners had these tombstones.
    pub(crate) fn collect(&mut self, from: NodeId, slots: Vec<OfSlot>, env: &mut impl Env) {
        for (slot, tombstones) in slots {
            if self.shares_final(slot, from) {
                self.forget_tombstones(slot, &tombstones, env);
            }
        }
    }

    /// Forgets tombstones, but for those that something newer has replaced.
    fn forget_tombstones(&mut self, slot: Slot, tombstones: &[(Key, Version)], env: &mut impl Env) {
        // A value that is over may not have become a tombstone here.
        let is_it = |(key, version): &&(Key, Version)| self.store.version(key) == Some(*version);
        let gone: Vec<&(Key, Version)> = tombstones.iter().filter(is_it).collect();
        let Some(last) = gone.iter().map(|(_, version)| version.timestamp).max() else { return };
        let keys: Vec<Key> = gone.into_iter().map(|(key, _)| key.clone()).collect();
        env.note(Note::TombstonesCollected);
        self.forget_up_to(slot, last, keys, env);
    }

    /// Forgets records for which nothing up to this timestamp is taken from then on.
    pub(crate) fn forget_up_to(
        &mut self,
        slot: Slot,
        horizon: Timestamp,
        keys: Vec<Key>,
        env: &mut impl Env,
    ) {
        self.forget_some(slot, horizon, keys, true, env);
    }

    /// The same of a part of a slot. Only with the last part does the journal say up to where it was forgotten.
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
        // What was asked before may be answered with what the tombstones hid.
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
