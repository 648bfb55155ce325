//! Pulls: on a joint ring, who gains a slot reads it from so many of its old owners that each of their
//! majorities is met, all of them at this epoch, and so past every write of an earlier one.
//!
//! The old owners are asked for the next few slots, page by page, and for the next page as soon as one with
//! records came. A round asks again for what is lost; an owner that stays silent is replaced by the next one. What
//! was pulled is void on a newer ring, but the records stay: a slot whose digests agree has nothing to send.
//!
//! Who was no owner may hold records of before, which were deleted since by tombstones that the owners have collected
//! (`collect.rs`). So it takes over the owners' horizon, forgets what it has up to that, and begins to pull the slot
//! again: the old owners have whatever of it still counts.

use std::iter::once_with;

use crate::core::{
    env::{Env, Note},
    message::{Lack, Part, ShardBody, SlotsAnswer, SlotsRequest},
    node_map::NodeMap,
    ring::{NodeSet, slot_of},
    shard::state::{
        Shard,
        pulls::{Clears, Pull, Rest, SILENT_ROUNDS, by_owners, by_progress, index_of},
    },
    time::Timestamp,
    types::{Key, NodeId, Slot},
};

impl Shard {
    /// Asks the old owners for the next few slots: those that were not asked, and at times those that do not
    /// answer.
    pub(crate) fn pull_round(&mut self, env: &mut impl Env) {
        self.clear_some(env);
        self.pulls.asked.values_mut().for_each(|rounds| *rounds += 1);
        self.pulls.rounds = self.pulls.rounds.wrapping_add(1);
        if self.pulls.rounds.is_multiple_of(SILENT_ROUNDS) {
            // Some of the answers may be lost.
            self.pulls.slots.iter_mut().for_each(|(_, pull)| pull.asked = NodeSet::default());
        }
        self.pull_from(
            (usize::MAX, usize::MAX),
            |rounds| rounds.is_none_or(|n| n % SILENT_ROUNDS == 0),
            env,
        );
    }

    /// An answer came: asks those who are not being asked. A slot is then asked of one owner at a time, for where
    /// the others have the same they have nothing to send once the first one sent it all.
    ///
    /// The next page has room for about as many slots as were `answered`: to ask for hundreds would cost more than the records.
    /// But an owner with another number of `shards` answers in several parts. Each would be followed by a question about
    /// slots that the others left out, and pages would come several times.
    fn pull_on(&mut self, answered: usize, shards: u16, env: &mut impl Env) {
        const LEAST: usize = 32;
        let slots = if shards == self.config.shards { LEAST.max(2 * answered) } else { usize::MAX };
        self.pull_from((slots, 1), |rounds| rounds.is_none(), env);
    }

    /// Asks those of the old owners whose turn it is for so many slots at most, each of so many of them. Whose turn it is
    /// depends on how many rounds ago it was asked and has not answered since.
    fn pull_from(
        &mut self,
        (slots_at_once, sources_at_once): (usize, usize),
        is_due: impl Fn(Option<u32>) -> bool,
        env: &mut impl Env,
    ) {
        if self.pulls.slots.is_empty() {
            return;
        }
        let rounds = |node: &NodeId| self.pulls.asked.get(node).copied();
        let members = self.ring.states().iter();
        let others = members.filter(|(id, state)| state.is_old() && *id != self.config.node);
        let due = others.map(|(id, _)| id).filter(|id| is_due(rounds(id)));
        let mut lacks: NodeMap<Vec<Lack>> = due.map(|id| (id, Vec::new())).collect();
        if lacks.is_empty() {
            return;
        }
        let mut slots = std::mem::take(&mut self.pulls.slots);
        let mut due_and_silent = by_owners(&self.ring, |owners| {
            let due = owners.positions(|id| *id != self.config.node && is_due(rounds(id)));
            (due, owners.positions(|id| rounds(id) >= Some(SILENT_ROUNDS)))
        });
        let mut sources_of = by_progress(&self.ring, move |slot, owners, pull| {
            let (due, silent) = due_and_silent(slot);
            pull.sources(slot, owners, silent, sources_at_once).and(due).without(pull.asked)
        });
        let most = slots.len().min(slots_at_once);
        let open = slots.iter_mut().filter(|(_, pull)| pull.rest.clears.is_none());
        let open = open.take(self.config.bounds.slots_pulled);
        let to_ask = open.map(|(slot, pull)| (*slot, sources_of(*slot, pull), pull));
        for (slot, sources, pull) in to_ask.filter(|(_, of, _)| !of.is_empty()).take(most) {
            pull.asked = pull.asked.or(sources);
            let (digest, begun) = (self.store.digest(slot), self.attempt(pull));
            for node in self.ring.owners(slot).members(sources) {
                let lacks = lacks.get_mut(node).expect("who is due has a list");
                lacks.reserve(if lacks.is_empty() { most } else { 0 });
                let after = || pull.rest.after.get(&node).cloned();
                lacks.extend(once_with(|| Lack { slot, after: after(), digest, begun }));
            }
        }
        drop(sources_of);
        self.pulls.slots = slots;
        for (node, lacks) in lacks.into_iter().filter(|(_, lacks)| !lacks.is_empty()) {
            match self.pulls.asked.get(&node) {
                Some(_) => env.note(Note::PullHedged),
                None => drop(self.pulls.asked.insert(node, 0)),
            }
            self.ask_slots(node, SlotsRequest::Pull { lacks }, env);
        }
    }

    /// Tells this attempt to pull a slot from earlier ones, also from those before a restart: their answers say
    /// nothing of what this node has now.
    pub(crate) fn attempt(&self, pull: &Pull) -> u32 {
        let first = self.incarnation.0.wrapping_mul(1 << 8).wrapping_add(self.nonce as u32);
        first.wrapping_add(pull.rest.begun)
    }

    /// A new owner pulls.
    pub(crate) fn pulled_from(
        &mut self,
        from: NodeId,
        shard: u16,
        lacks: Vec<Lack>,
        env: &mut impl Env,
    ) {
        let mut parts = Vec::with_capacity(lacks.len().min(self.config.bounds.slots_pulled));
        let mut room = self.room(self.config.page);
        let me = self.config.node;
        let mut is_ours = by_owners(&self.ring, |owners| owners.is_old(me) && owners.is_new(from));
        for Lack { slot, after, digest, begun } in lacks {
            if slot.0 >= self.ring.size() || !is_ours(slot) {
                continue;
            }
            let horizon = self.graves.horizon(slot);
            if digest == self.store.digest(slot) {
                // Thousands of these are made in a row: each where it stays, which `push` does not do.
                let nothing =
                    || Part { slot, after, records: Vec::new(), is_last: true, horizon, begun };
                parts.extend(once_with(nothing));
                continue;
            }
            let (records, is_last) = self.store.page(slot, after.as_ref(), &mut room);
            if !is_last {
                env.note(Note::PullPaged);
            }
            parts.push(Part { slot, after, records, is_last, horizon, begun });
            if room.is_over() {
                break;
            }
        }
        if !parts.is_empty() {
            let answer = SlotsAnswer::Pulled { of: (self.config.shard, self.config.shards), parts };
            self.send(from, ShardBody::SlotsAnswer { shard, answer }, env);
        }
    }

    /// Takes over up to where an old owner may have collected tombstones. False: something of before has to go first.
    fn takes_over(
        &mut self,
        slot: Slot,
        pull: &mut Pull,
        horizon: Timestamp,
        env: &mut impl Env,
    ) -> bool {
        if pull.rest.clears.is_some() {
            return false;
        }
        let is_unfinished = self.graves.unfinished.contains_key(&slot);
        if (horizon <= self.graves.horizon(slot) && !is_unfinished) || self.is_old_owner(slot) {
            return true;
        }
        let horizon = horizon.max(self.graves.horizon(slot));
        // What is written here from now on is newer.
        self.clock.observe(horizon, env);
        // What came since this node asked may be as old, and nobody here has refused it.
        let is_clear = self.store.count(slot) == 0;
        if is_clear {
            self.forget_up_to(slot, horizon, Vec::new(), env);
        } else {
            let (clears, begun) =
                (Some(Clears { upto: horizon, after: None }), pull.rest.begun + 1);
            *pull = Pull::default();
            *pull.rest = Rest { clears, begun, ..Rest::default() };
            self.pulls.clearing += 1;
        }
        is_clear
    }

    /// Forgets some of the records of before that may have been deleted since.
    fn clear_some(&mut self, env: &mut impl Env) {
        if self.pulls.clearing == 0 {
            return;
        }
        let mut room = self.config.bounds.pages * self.config.short_page();
        let mut slots = std::mem::take(&mut self.pulls.slots);
        for (slot, pull) in slots.iter_mut().filter(|(_, pull)| pull.rest.clears.is_some()) {
            let Some(Clears { upto, after }) = pull.rest.clears.as_mut().filter(|_| room > 0)
            else {
                continue;
            };
            let (versions, is_last) = self.store.versions(*slot, after.as_ref(), room);
            room -= versions.len();
            *after = versions.last().map(|(key, _)| key.clone());
            let old = versions.into_iter().filter(|(_, version)| version.timestamp <= *upto);
            let keys: Vec<Key> = old.map(|(key, _)| key).collect();
            if !keys.is_empty() {
                env.note(Note::LeftoversForgotten);
            }
            self.forget_some(*slot, *upto, keys, is_last, env);
            if is_last {
                pull.rest.clears = None;
                self.pulls.clearing -= 1;
            }
        }
        self.pulls.slots = slots;
    }

    /// A shard of an old owner sent what it has, or as much as there was room for.
    pub(crate) fn pulled(
        &mut self,
        from: NodeId,
        of: (u16, u16),
        parts: Vec<Part>,
        env: &mut impl Env,
    ) {
        self.pulls.answered(&self.ring, from, of);
        let (before, clearing, mut goes_on) = (self.pulls.len(), self.pulls.clearing, false);
        let (mut slots, mut last) = (std::mem::take(&mut self.pulls.slots), 0);
        let mut is_over = vec![false; slots.len()];
        for &Part { slot, ref after, ref records, is_last, horizon, begun } in &parts {
            let Some(place) = index_of(slot, &slots, last) else { continue };
            last = place;
            let (_, pull) = &mut slots[place];
            if !is_over[place]
                && (self.attempt(pull), pull.rest.after.get(&from)) == (begun, after.as_ref())
                && self.takes_over(slot, pull, horizon, env)
            {
                // An answer that comes twice moves nothing: it must not be followed by a question of its own. Nor
                // must one without records: a round asks for many empty slots, and each of these for few.
                goes_on |= !records.is_empty();
                if let Some((key, _)) = records.last() {
                    pull.rest.after.insert(from, key.clone());
                }
                for (key, record) in records {
                    if slot_of(key.as_bytes(), self.ring.size()) == slot {
                        self.merge(slot, key, record, env);
                    }
                }
                let owners = self.ring.owners(slot);
                if let (true, Some(at)) = (is_last, owners.position(from)) {
                    pull.done.insert(at);
                    if !pull.rest.after.is_empty() {
                        pull.rest.after.remove(&from);
                    }
                }
                is_over[place] = pull.is_done(owners);
            }
        }
        let mut is_over = is_over.into_iter();
        slots.retain(|_| is_over.next() == Some(false));
        self.pulls.slots = slots;
        self.pulls.go_on(&self.ring, &self.config);
        if self.pulls.len() < before {
            env.note(Note::SlotsPulled);
        }
        // Who waited for the next round each time would take a join's most time.
        if self.pulls.clearing > clearing {
            self.clear_some(env);
            goes_on = true;
        }
        if goes_on {
            self.pull_on(parts.len(), of.1, env);
        }
        self.tell_if_synced(env);
    }
}
