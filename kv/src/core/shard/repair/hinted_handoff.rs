//! Hinted handoff: redelivers writes to replicas that did not acknowledge them.
//!
//! A put succeeds once enough replicas have it, so a replica that is down or slow would stay stale until anti-entropy
//! reaches the key. The coordinator therefore keeps waiting for the remaining acknowledgements until the request
//! timeout, and then journals a *hint* for each silent replica. A put that times out leaves hints too. A timer sends
//! each target one page of its hints, and each acknowledgement triggers the next page, up to a limit per tick, so a
//! replica catches up soon after it returns.
//!
//! Hints never count as acknowledgements or as copies. If this node is a replica, anti-entropy would deliver the same
//! record later, so hints can be bounded in number and age. If it is not, the hint holds the record, which may exist
//! nowhere else. If the target is no longer a replica, or this node is leaving, such a hint goes to all replicas; the
//! first acknowledgement completes it, and anti-entropy spreads the record.
//!
//! Source: DeCandia et al., "Dynamo" (2007), section 4.6.

use std::collections::{BTreeMap, btree_map};

use crate::core::{
    env::{Counter, Entry, Env, ShardTimer},
    message::{ShardBody, SlotsAnswer, SlotsRequest, batch::indices},
    record::{Hint, Record, Version},
    shard::state::{
        Pending, Shard,
        batches::Batches,
        bounds::MAX_TRAILING_BYTES,
        hints::Hints,
        requests::{Put, PutPhase},
    },
    time::Timestamp,
    types::{Key, NodeId, OpId},
};

/// Records to send, grouped by replica.
type HintBatches = BTreeMap<NodeId, Vec<(Key, Record)>>;

impl Shard {
    /// Keeps an answered put until its remaining acknowledgements arrive or it times out.
    pub(crate) fn track_trailing(&mut self, op: OpId, put: Put, env: &mut impl Env) {
        if self.config.max_hints == 0 || put.is_complete() {
            return;
        }

        // While a replica is down, every put to it trails. At the limits, the oldest become hints without waiting for
        // the timeout.
        let limit = self.config.max_in_flight.max(1);
        self.hints.trailing_bytes += put.bytes();
        let is_full = |hints: &Hints| {
            hints.trailing.len() >= limit || hints.trailing_bytes > knob!(MAX_TRAILING_BYTES)
        };
        while is_full(&self.hints)
            && let Some((_, oldest)) = self.hints.trailing.pop_first()
        {
            self.hints.trailing_bytes -= oldest.bytes();
            self.hint(&oldest, env);
        }

        self.hints.trailing.insert(op, put);
        self.timeout.register(op, self.config.request_timeout, env);
    }

    /// Applies the same limits after answered puts may have been detached from their batches.
    #[inline]
    pub(crate) fn limit_detached_puts(&mut self, env: &mut impl Env) {
        let limit = self.config.max_in_flight.max(1);
        let is_exceeded = |Hints { trailing, trailing_bytes, .. }: &Hints| {
            trailing.len() > 1
                && (trailing.len() > limit || *trailing_bytes > knob!(MAX_TRAILING_BYTES))
        };
        while is_exceeded(&self.hints)
            && let Some((_, oldest)) = self.hints.trailing.pop_first()
        {
            self.hints.trailing_bytes -= oldest.bytes();
            self.hint(&oldest, env);
        }
    }

    /// Applies the limits of [`Shard::track_trailing`] to the answered writes of batches.
    #[inline]
    pub(crate) fn limit_trailing_batches(&mut self, env: &mut impl Env) {
        let is_full = |shard: &Self| {
            let Batches { attached, unanswered, bytes, .. } = shard.batches;
            attached - unanswered > shard.config.max_in_flight || bytes > knob!(MAX_TRAILING_BYTES)
        };

        while is_full(self)
            && let Some((first, batch)) = self.batches.all.first_key_value()
        {
            // The oldest batch is dissolved: its answered writes become hints, and its other items go on alone.
            let first = *first;
            let answered = batch.attached & !batch.unanswered;
            let requests = indices(answered).map(|index| self.request_of(batch, index));
            for request in Vec::from_iter(requests) {
                if let Pending::Put(put) = request {
                    self.hint(&put, env);
                }
            }
            self.batches.release(first, answered);
            self.detach(first, u64::MAX, env);
        }
    }

    /// Counts a replica's acknowledgement of a put that has already been answered.
    pub(crate) fn on_trailing_ack(&mut self, from: NodeId, op: OpId, again: bool) {
        if let btree_map::Entry::Occupied(mut put) = self.hints.trailing.entry(op) {
            put.get_mut().acknowledge(from, again, false);
            if put.get().is_complete() {
                self.hints.trailing_bytes -= put.remove().bytes();
            }
        }
    }

    /// Stores a hint for each replica that has not acknowledged a put.
    pub(crate) fn hint(&mut self, put: &Put, env: &mut impl Env) {
        let PutPhase::Writing { record, acknowledged, .. } = &put.phase else { return };
        let version = record.version;
        if self.config.max_hints == 0 || self.is_hint_expired(version, env) {
            return;
        }

        // If the store has this record or a newer one, the hint needs only the version. Otherwise it keeps the record,
        // which may exist nowhere else.
        let held = self.store.version(put.key.as_bytes());
        let hint = if held.is_some_and(|held| held >= version) {
            // A leaving node hands over the slot, including this record, so no hint is needed.
            if self.is_departing() {
                return;
            }
            Hint::Held(version)
        } else {
            Hint::Kept(record.clone())
        };

        let me = self.config.node;
        for owner in acknowledged.missing().filter(|owner| *owner != me) {
            self.store_hint(owner, &put.key, &hint, env);
        }
        self.arm_hint_timer(env);
    }

    fn store_hint(&mut self, owner: NodeId, key: &Key, hint: &Hint, env: &mut impl Env) {
        let before = self.hints.get(owner, key).map(Hint::version);
        let is_full = self.hints.weight() >= self.config.max_hints;

        if is_full && self.hints.would_grow(owner, key, hint) {
            // No bookkeeping is needed: the slot's digests differ until the replica has the record.
            env.note(Counter::HintRefused);
        } else if before.is_none_or(|before| before < hint.version()) {
            env.note(Counter::HintKept);
            env.persist(Entry::Hint(owner, key.clone(), hint.clone()));
            self.hints.insert(owner, key.clone(), hint.clone());
            if before.is_none() {
                self.hints.assert_bounds(self.config.max_hints);
            }
        }
    }

    /// Restores a hint from the journal.
    pub fn restore_hint(&mut self, owner: NodeId, key: &Key, hint: &Hint) {
        self.hints.insert(owner, key.clone(), hint.clone());
    }

    pub(crate) fn arm_hint_timer(&mut self, env: &mut impl Env) {
        if !self.hints.is_armed && !self.hints.is_empty() {
            self.hints.is_armed = true;
            env.set_timer(ShardTimer::Hint, self.config.request_timeout);
        }
    }

    /// Handles the hint timer.
    pub(crate) fn hint_tick(&mut self, env: &mut impl Env) {
        self.hints.is_armed = false;
        self.hint_round(env);
        self.arm_hint_timer(env);
    }

    /// Sends a page of hints to each replica that has any waiting.
    pub(crate) fn hint_round(&mut self, env: &mut impl Env) {
        // A leaving node has no page limit, because new hints could otherwise arrive faster than they are sent.
        let pages = if self.is_departing() { usize::MAX } else { self.config.bounds.pages };
        let owners = self.hints.owners();
        self.hints.pages = owners.iter().map(|owner| (*owner, pages)).collect();
        for owner in owners {
            self.send_hints(owner, env);
        }
        self.report_if_synced(env);
    }

    /// Sends the next page of a replica's hints, and drops those that are expired or obsolete.
    fn send_hints(&mut self, owner: NodeId, env: &mut impl Env) {
        let Some(pages) = self.hints.pages.get_mut(&owner).filter(|pages| **pages > 0) else {
            return;
        };
        *pages -= 1;

        // Every page starts at the first hint, because a hint stays until it is acknowledged. A lost page is thus sent
        // again.
        let me = self.config.node;
        let mut finished = Vec::new();
        let mut batches = HintBatches::new();
        let mut budget = self.message_budget(self.config.short_page());
        for (key, hint) in self.hints.for_owner(owner).take(self.config.bounds.hints_looked_at) {
            if budget.is_exhausted() {
                break;
            }

            if self.is_hint_expired(hint.version(), env) {
                env.note(Counter::HintExpired);
                finished.push(key.clone());
                continue;
            }
            let Some((record, to)) = self.route_hint(owner, key, hint) else {
                finished.push(key.clone());
                continue;
            };

            budget.take(record.bytes(key));
            if to.contains(&me) {
                finished.push(key.clone());
            }
            for node in to {
                batches.entry(node).or_default().push((key.clone(), record.clone()));
            }
        }

        // This node may have become a replica of a key, and then delivers the hint to its own store.
        for (key, record) in batches.remove(&me).into_iter().flatten() {
            env.note(Counter::HintRerouted);
            let slot = self.ring.slot_of(key.as_bytes());
            _ = self.store_write(slot, &key, &record, Timestamp(0), env);
        }

        for (node, records) in batches {
            self.send_slots_request(node, SlotsRequest::Hints { records }, env);
        }

        self.drop_hints(owner, finished, env);
    }

    /// Returns the record to send for a hint, and its recipients. Returns `None` if the hint is obsolete, because the
    /// replicas have the record or will get it through anti-entropy or a handover.
    fn route_hint(&self, owner: NodeId, key: &Key, hint: &Hint) -> Option<(Record, Vec<NodeId>)> {
        let goes_to_target = self.goes_to_target(owner, key);
        match hint {
            Hint::Held(_) if goes_to_target => {
                // If the record is gone, all replicas have it: a node drops a slot only after they confirm.
                self.store.get(key.as_bytes()).map(|record| (record, vec![owner]))
            }
            // Anti-entropy or the handover of the slot delivers the record.
            Hint::Held(_) => None,
            Hint::Kept(record) if goes_to_target => Some((record.clone(), vec![owner])),
            // The target is not a replica any more, or this node is leaving. The record may exist nowhere else, so it
            // goes to the new replicas.
            Hint::Kept(record) => {
                let owners = self.ring.owners(self.ring.slot_of(key.as_bytes()));
                let all: Vec<NodeId> = owners.members(owners.new_set()).collect();
                let is_ours = all.contains(&self.config.node);
                Some((record.clone(), if is_ours { vec![self.config.node] } else { all }))
            }
        }
    }

    /// Returns whether a hint goes only to its original target.
    fn goes_to_target(&self, owner: NodeId, key: &Key) -> bool {
        let owners = self.ring.owners(self.ring.slot_of(key.as_bytes()));
        !self.is_departing() && owners.position(owner).is_some()
    }

    /// Returns whether this node is not a member, or will not be one after the current ring change.
    fn is_departing(&self) -> bool {
        let member = self.ring.members().get(&self.config.node);
        member.is_none_or(|member| !member.state.is_new())
    }

    /// Returns whether a hint has expired. Its age is that of its version, so a restart does not extend it.
    fn is_hint_expired(&self, version: Version, env: &impl Env) -> bool {
        version.timestamp.plus(self.config.hint_for) < self.clock.time(env)
    }

    /// Drops hints that hold records, until `bytes` bytes are free or none is left. Returns the number of bytes freed.
    /// The limit on hints bounds the work.
    pub(crate) fn shed_hints(&mut self, bytes: usize, env: &mut impl Env) -> usize {
        let before = self.hints.bytes();
        let mut freed = 0;
        for owner in self.hints.owners() {
            let mut keys = Vec::new();
            for (key, hint) in self.hints.for_owner(owner) {
                if freed >= bytes.min(before) {
                    break;
                }
                if let Hint::Kept(record) = hint {
                    env.note(Counter::HintRefused);
                    freed += record.bytes(key);
                    keys.push(key.clone());
                }
            }

            for page in keys.chunks(self.config.short_page()) {
                self.drop_hints(owner, page.to_vec(), env);
            }
        }
        freed
    }

    fn drop_hints(&mut self, owner: NodeId, keys: Vec<Key>, env: &mut impl Env) {
        if !keys.is_empty() {
            for key in &keys {
                self.hints.remove(owner, key);
            }
            env.persist(Entry::HintsDropped(owner, keys));
        }
    }

    /// Stores and acknowledges hints from a peer.
    pub(crate) fn on_hints(
        &mut self,
        from: NodeId,
        shard: u16,
        records: Vec<(Key, Record)>,
        env: &mut impl Env,
    ) {
        let mut versions = Vec::new();
        for (key, record) in records {
            let slot = self.ring.slot_of(key.as_bytes());
            if self.handles_slot(slot) && self.owns(slot, env) {
                // A hint that the GC horizon rejects is acknowledged too.
                _ = self.store_write(slot, &key, &record, Timestamp(0), env);
                versions.push((key, record.version));
            }
        }

        if !versions.is_empty() {
            let answer = SlotsAnswer::Taken { versions };
            self.send(from, ShardBody::SlotsAnswer { shard, answer }, env);
        }
    }

    /// Handles a replica's acknowledgement of hints: drops them and sends the next page.
    pub(crate) fn on_hints_ack(
        &mut self,
        from: NodeId,
        versions: Vec<(Key, Version)>,
        env: &mut impl Env,
    ) {
        for owner in self.hints.owners() {
            // An acknowledgement of an older version does not complete a hint that was replaced in the meantime. A
            // rerouted hint is complete once any replica has it.
            let is_delivered = |(key, version): &&(Key, Version)| {
                self.hints.get(owner, key).is_some_and(|hint| hint.version() <= *version)
                    && (owner == from || !self.goes_to_target(owner, key))
            };
            let finished: Vec<Key> =
                versions.iter().filter(is_delivered).map(|(key, _)| key.clone()).collect();
            if !finished.is_empty() {
                env.note(if owner == from { Counter::HintTaken } else { Counter::HintRerouted });
                self.drop_hints(owner, finished, env);
                self.send_hints(owner, env);
            }
        }

        // A leaving node may have been waiting only for these hints.
        self.report_if_synced(env);
    }

    /// Returns the hint stored for a replica and key.
    pub fn hint_for(&self, owner: NodeId, key: &Key) -> Option<&Hint> {
        self.hints.get(owner, key)
    }

    /// Returns the size in bytes of the records that are held only in hints.
    pub fn hint_bytes(&self) -> usize {
        self.hints.bytes()
    }

    /// Returns the number of stored hints, and of answered puts that may still become hints.
    pub fn hints(&self) -> (usize, usize) {
        (
            self.hints.len(),
            self.hints.trailing.len() + self.batches.attached - self.batches.unanswered,
        )
    }
}
