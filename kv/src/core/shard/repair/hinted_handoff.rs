//! Hints: what an owner did not acknowledge is kept for it, and sent once more until it does.
//!
//! A put is sent to all owners and answered when enough of them have it. The others are waited for until the request
//! would time out. What one of them has not acknowledged then is a hint for it, and so is what a put that failed had
//! written. While there are hints a timer offers each owner that they are for a page of them; one that answers gets
//! the next page at once, a few times, so that one that was away has what it missed soon after it is back.
//!
//! Hints never count: neither as acknowledgements nor as copies. Where this node is an owner too, anti-entropy would
//! bring the same, only later, and so a hint may be refused where there are too many, and dropped when it is old. Where
//! it is none, the hint has the record, and that matters if no owner has it. It goes to the owner that it is for; where
//! that is an owner no more, or this node is leaving, to all, and the first one that takes it will tell the others.
//!
//! Source: DeCandia et al., "Dynamo" (2007), section 4.6.

use std::collections::{BTreeMap, btree_map};

use crate::core::{
    env::{Entry, Env, Note, ShardTimer},
    message::{ShardBody, SlotsAnswer, SlotsRequest},
    record::{Hint, Record, Version},
    shard::state::{
        Shard,
        hints::Hints,
        requests::{Put, PutPhase},
    },
    time::Timestamp,
    types::{Key, NodeId, OpId},
};

/// What puts that are answered may hold while some owner has not acknowledged them.
const MOST_TRAILING_BYTES: usize = 32 << 20;

/// Records for owners.
type Parcels = BTreeMap<NodeId, Vec<(Key, Record)>>;

impl Shard {
    /// A put is answered. The owners that did not acknowledge it yet may be about to.
    pub(crate) fn trail(&mut self, op: OpId, put: Put, env: &mut impl Env) {
        if self.config.max_hints == 0 || put.is_complete() {
            return;
        }
        let most = self.config.max_in_flight.max(1);
        self.hints.trailing_bytes += put.bytes();
        let is_full = |hints: &Hints| {
            hints.trailing.len() >= most || hints.trailing_bytes > MOST_TRAILING_BYTES
        };
        while is_full(&self.hints)
            && let Some((_, oldest)) = self.hints.trailing.pop_first()
        {
            self.hints.trailing_bytes -= oldest.bytes();
            self.hint(&oldest, env);
        }
        self.hints.trailing.insert(op, put);
        self.timeout.began(op, self.config.request_timeout, env);
    }

    /// An owner acknowledged a put that is answered.
    pub(crate) fn trailed(&mut self, from: NodeId, op: OpId, again: bool) {
        if let btree_map::Entry::Occupied(mut put) = self.hints.trailing.entry(op) {
            put.get_mut().acknowledge(from, again, false);
            if put.get().is_complete() {
                self.hints.trailing_bytes -= put.remove().bytes();
            }
        }
    }

    /// The time of a put is over: keeps what it wrote for the owners that did not acknowledge it.
    pub(crate) fn hint(&mut self, put: &Put, env: &mut impl Env) {
        let PutPhase::Writing { record, acknowledged, .. } = &put.phase else { return };
        let version = record.version;
        if self.config.max_hints == 0 || self.is_too_old(version, env) {
            return;
        }
        let held = self.store.version(put.key.as_bytes());
        let hint = match held.is_some_and(|held| held >= version) {
            // A node that leaves hands the slot over, with this record: there is nothing else to remember.
            true if self.is_going() => return,
            true => Hint::Held(version),
            false => Hint::Kept(record.clone()),
        };
        let me = self.config.node;
        for owner in acknowledged.missing().filter(|owner| *owner != me) {
            self.keep_hint(owner, &put.key, &hint, env);
        }
        self.arm_hints(env);
    }

    fn keep_hint(&mut self, owner: NodeId, key: &Key, hint: &Hint, env: &mut impl Env) {
        let before = self.hints.get(owner, key).map(Hint::version);
        let is_full = self.hints.weight() >= self.config.max_hints;
        if is_full && self.hints.would_grow(owner, key, hint) {
            // The slot's digests differ until the owner has the record: nobody has to remember that they do.
            env.note(Note::HintRefused);
        } else if before.is_none_or(|before| before < hint.version()) {
            env.note(Note::HintKept);
            env.persist(Entry::Hint(owner, key.clone(), hint.clone()));
            self.hints.insert(owner, key.clone(), hint.clone());
        }
    }

    /// Puts back a hint that the journal holds.
    pub fn restore_hint(&mut self, owner: NodeId, key: &Key, hint: &Hint) {
        self.hints.insert(owner, key.clone(), hint.clone());
    }

    pub(crate) fn arm_hints(&mut self, env: &mut impl Env) {
        if !self.hints.is_armed && !self.hints.is_empty() {
            self.hints.is_armed = true;
            env.set_timer(ShardTimer::Hint, self.config.request_timeout);
        }
    }

    /// The timer fired.
    pub(crate) fn hint_tick(&mut self, env: &mut impl Env) {
        self.hints.is_armed = false;
        self.hint_round(env);
        self.arm_hints(env);
    }

    /// Sends a page to each owner that hints wait for.
    pub(crate) fn hint_round(&mut self, env: &mut impl Env) {
        // A node that leaves sends all its hints: new ones may come faster than a few pages go.
        let pages = if self.is_going() { usize::MAX } else { self.config.bounds.pages };
        let owners = self.hints.owners();
        self.hints.pages = owners.iter().map(|owner| (*owner, pages)).collect();
        owners.into_iter().for_each(|owner| self.send_hints(owner, env));
        self.tell_if_synced(env);
    }

    /// Sends the next page of the hints for an owner, and forgets those that are not needed any more.
    fn send_hints(&mut self, owner: NodeId, env: &mut impl Env) {
        let Some(pages) = self.hints.pages.get_mut(&owner).filter(|pages| **pages > 0) else {
            return;
        };
        *pages -= 1;
        let me = self.config.node;
        let (mut over, mut parcels, mut room) =
            (Vec::new(), Parcels::new(), self.room(self.config.short_page()));
        for (key, hint) in self.hints.of(owner).take(self.config.bounds.hints_looked_at) {
            if room.is_over() {
                break;
            }
            if self.is_too_old(hint.version(), env) {
                env.note(Note::HintExpired);
                over.push(key.clone());
                continue;
            }
            let Some((record, to)) = self.addressed(owner, key, hint) else {
                over.push(key.clone());
                continue;
            };
            room.take(record.bytes(key));
            if to.contains(&me) {
                over.push(key.clone());
            }
            for node in to {
                parcels.entry(node).or_default().push((key.clone(), record.clone()));
            }
        }
        for (key, record) in parcels.remove(&me).into_iter().flatten() {
            env.note(Note::HintRerouted);
            let slot = self.ring.slot_of(key.as_bytes());
            _ = self.store_write(slot, &key, &record, Timestamp(0), env);
        }
        for (node, records) in parcels {
            self.ask_slots(node, SlotsRequest::Hints { records }, env);
        }
        self.forget_hints(owner, over, env);
    }

    /// What is to be sent of a hint, and to whom. None: all who are to have it have it, or will be asked whether they do.
    fn addressed(&self, owner: NodeId, key: &Key, hint: &Hint) -> Option<(Record, Vec<NodeId>)> {
        let is_for_owner = self.is_for_owner(owner, key);
        match hint {
            Hint::Held(_) if is_for_owner => {
                // Who gives up a slot forgets its records only when all owners have them.
                self.store.get(key.as_bytes()).map(|record| (record, vec![owner]))
            }
            // This node compares the slot with its owners, or hands it over to them.
            Hint::Held(_) => None,
            Hint::Kept(record) if is_for_owner => Some((record.clone(), vec![owner])),
            Hint::Kept(record) => {
                let owners = self.ring.owners(self.ring.slot_of(key.as_bytes()));
                let all: Vec<NodeId> = owners.members(owners.new_set()).collect();
                let is_ours = all.contains(&self.config.node);
                Some((record.clone(), if is_ours { vec![self.config.node] } else { all }))
            }
        }
    }

    /// Whether a hint goes to the owner that it is for, and to no other one.
    fn is_for_owner(&self, owner: NodeId, key: &Key) -> bool {
        let owners = self.ring.owners(self.ring.slot_of(key.as_bytes()));
        !self.is_going() && owners.position(owner).is_some()
    }

    /// Whether this node is no member, or will be none.
    fn is_going(&self) -> bool {
        let member = self.ring.members().get(&self.config.node);
        member.is_none_or(|member| !member.state.is_new())
    }

    /// By the version's clock, which no restart turns back.
    fn is_too_old(&self, version: Version, env: &impl Env) -> bool {
        version.timestamp.plus(self.config.hint_for) < env.now()
    }

    fn forget_hints(&mut self, owner: NodeId, keys: Vec<Key>, env: &mut impl Env) {
        if !keys.is_empty() {
            keys.iter().for_each(|key| self.hints.remove(owner, key));
            env.persist(Entry::HintsOver(owner, keys));
        }
    }

    /// Somebody has hints for us.
    pub(crate) fn hinted(
        &mut self,
        from: NodeId,
        shard: u16,
        records: Vec<(Key, Record)>,
        env: &mut impl Env,
    ) {
        let mut versions = Vec::new();
        for (key, record) in records {
            let slot = self.ring.slot_of(key.as_bytes());
            if self.has(slot) && self.owns(slot, env) {
                // One that comes too late is over as well.
                _ = self.store_write(slot, &key, &record, Timestamp(0), env);
                versions.push((key, record.version));
            }
        }
        if !versions.is_empty() {
            let answer = SlotsAnswer::Taken { versions };
            self.send(from, ShardBody::SlotsAnswer { shard, answer }, env);
        }
    }

    /// An owner took hints.
    pub(crate) fn taken(
        &mut self,
        from: NodeId,
        versions: Vec<(Key, Version)>,
        env: &mut impl Env,
    ) {
        for owner in self.hints.owners() {
            let is_over = |(key, version): &&(Key, Version)| {
                self.hints.get(owner, key).is_some_and(|hint| hint.version() <= *version)
                    && (owner == from || !self.is_for_owner(owner, key))
            };
            let over: Vec<Key> =
                versions.iter().filter(is_over).map(|(key, _)| key.clone()).collect();
            if !over.is_empty() {
                env.note(if owner == from { Note::HintTaken } else { Note::HintRerouted });
                self.forget_hints(owner, over, env);
                self.send_hints(owner, env);
            }
        }
        self.tell_if_synced(env);
    }

    /// The hint that is kept of a key for an owner.
    pub fn hint_for(&self, owner: NodeId, key: &Key) -> Option<&Hint> {
        self.hints.get(owner, key)
    }

    /// The bytes of the records that hints alone have.
    pub fn hint_bytes(&self) -> usize {
        self.hints.bytes()
    }

    /// Hints that wait, and puts that may become some.
    pub fn hints(&self) -> (usize, usize) {
        (self.hints.len(), self.hints.trailing.len())
    }
}
