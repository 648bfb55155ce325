//! Anti-entropy: background repair that makes replicas converge.
//!
//! Hints can be dropped, and read repair fixes only keys that are read, so neither guarantees convergence. Each shard
//! therefore continually compares itself with its peers, in one *pass* per peer. A pass finds the slots that differ
//! through a hash tree (`digest_tree.rs`), exchanges their keys and versions range by range, and then transfers the
//! records that either side lacks.
//!
//! Each range is sent as soon as the previous one is answered, and a message covers at most a few hundred keys,
//! whatever the size of the slot. A complete pass shows that this node had all of the peer's records, or how many it
//! lacked ([`crate::core::shard::lag`]). A pass that gets no response retries, and is eventually abandoned; a later
//! pass finds what is left.
//!
//! An expired value and its tombstone have the same version, so the digests do not show that a value has expired on one
//! replica only. That lasts for long only after the clocks have been set back. So while the hybrid clock has a lead, the
//! passes with a peer, up to the first clean one, also fetch the records of the values that may have expired early.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::core::{
    correction::Correction,
    env::{Counter, Env},
    message::{Range, RangeDiff, ShardBody, SlotsAnswer, SlotsRequest},
    record::{Record, Version},
    ring::{MemberState, slot_of},
    shard::state::{
        Shard,
        anti_entropy::{AntiEntropyState, Cursor, IDLE_EXCHANGES, Pass},
    },
    store::PageBudget,
    time::{Micros, Timestamp},
    types::{Epoch, Key, NodeId, Slot},
};

/// The ticks without a response after which a request is resent, and after which a pass is abandoned.
const RESEND_AFTER_TICKS: u32 = 1;
const ABANDON_AFTER_TICKS: u32 = 6;
/// Limits the records sent after one response: this many full messages in total, and this many messages per slot.
pub(crate) const MAX_MESSAGES: usize = 16;

impl Shard {
    /// Returns whether this node and a peer both replicate a slot. On a joint ring, only the old replica set counts.
    pub(crate) fn shares(&self, slot: Slot, peer: NodeId) -> bool {
        slot.0 < self.ring.size() && {
            let owners = self.ring.owners(slot);
            owners.is_old(self.config.node) && owners.is_old(peer)
        }
    }

    /// Returns whether a slot maps to this shard.
    pub(crate) fn handles_slot(&self, slot: Slot) -> bool {
        slot.0 % self.config.shards == self.config.shard
    }

    fn versions_per_message(&self) -> usize {
        (4 * self.config.page).min(self.config.bounds.versions_compared)
    }

    /// Replaces the set of unresponsive members. A peer may take writes while it is out of reach, so only a pass that
    /// begins after its return shows that this node has them.
    pub(crate) fn set_silent(&mut self, silent: Arc<BTreeSet<NodeId>>) {
        for peer in silent.symmetric_difference(&self.silent) {
            self.anti_entropy.reset_peer(*peer);
        }
        self.silent = silent;
    }

    /// Handles the anti-entropy timer: abandons unresponsive passes, resumes throttled ones, and begins a pass with the
    /// next peer.
    pub(crate) fn anti_entropy_tick(&mut self, env: &mut impl Env) {
        // The peers have gone on during a pause, so earlier results no longer show that this node is caught up.
        if self.has_paused(env.uptime()) {
            self.anti_entropy.reset();
        }
        self.anti_entropy.last_tick = env.uptime();

        for pass in self.anti_entropy.passes.values_mut() {
            pass.silent_ticks += u32::from(pass.is_waiting());
            pass.credit = knob!(IDLE_EXCHANGES);
        }

        // A silent peer loses its last result too, since it may have taken writes that this node lacks.
        let AntiEntropyState { passes, missing, .. } = &mut self.anti_entropy;
        passes.retain(|peer, pass| {
            let is_alive = !fires!(ABANDON_AFTER_TICKS, pass.silent_ticks >= ABANDON_AFTER_TICKS);
            if !is_alive {
                missing.remove(peer);
            }
            is_alive
        });

        let peers: Vec<NodeId> = self.anti_entropy.passes.keys().copied().collect();
        for peer in peers {
            self.resume_pass(peer, env);
        }
        self.begin_pass(|_| true, env);
    }

    /// Resends a pass's overdue requests, and resumes it if it was waiting for the tick.
    fn resume_pass(&mut self, peer: NodeId, env: &mut impl Env) {
        let Some(pass) = self.anti_entropy.passes.get_mut(&peer) else { return };
        if fires!(RESEND_AFTER_TICKS, pass.silent_ticks >= RESEND_AFTER_TICKS) {
            pass.requested.clear();
            if !pass.has_all_diffs {
                let number = pass.number;
                self.request_root_digest(peer, number, env);
            }
        }
        self.advance_pass(peer, env);
    }

    /// Begins a pass with the next peer whose last result satisfies `is_wanted`.
    fn begin_pass(&mut self, is_wanted: impl Fn(Option<&u64>) -> bool, env: &mut impl Env) {
        // While one pass is fetching records, a second would fetch the same ones.
        if self.anti_entropy.is_fetching()
            || self.anti_entropy.passes.len() >= self.config.bounds.passes
        {
            return;
        }

        // The pass counter rotates the starting point, so that every peer gets its turn.
        let AntiEntropyState { peers, passes_started, passes, missing, .. } = &self.anti_entropy;
        let turn = usize::try_from(*passes_started).unwrap_or_default();
        let mut next = (0..peers.len()).map(|at| peers[(turn + at) % peers.len()]);
        let is_next = |peer: &NodeId| !passes.contains_key(peer) && is_wanted(missing.get(peer));
        let Some(peer) = next.find(is_next) else { return };

        self.anti_entropy.passes_started += 1;
        let number = self.round_id(self.anti_entropy.passes_started);
        let pass = self.new_pass(peer, number);
        self.anti_entropy.passes.insert(peer, pass);
        self.request_root_digest(peer, number, env);
    }

    /// Creates a pass. If values may have expired early at the peer, it visits their slots whatever the digests are.
    fn new_pass(&self, peer: NodeId, number: u64) -> Pass {
        let mut pass = Pass::new(number);
        if self.correction.is_none() || self.anti_entropy.expiry_compared.contains(&peer) {
            return pass;
        }

        pass.correction = self.correction;
        let has_ttls = |slot: &Slot| self.shares(*slot, peer) && self.store.expiring_in(*slot) > 0;
        let slots = self.store.slots_matching(has_ttls);
        pass.slots = slots.into_iter().map(|slot| (slot, Cursor::default())).collect();
        pass
    }

    /// Starts the next exchange of a pass, or completes the pass.
    pub(crate) fn advance_pass(&mut self, peer: NodeId, env: &mut impl Env) {
        let Some(mut pass) = self.anti_entropy.passes.remove(&peer) else { return };
        let is_clean = self.anti_entropy.missing.get(&peer) == Some(&0);

        // The pass is complete once every shard of the peer has reported, and every slot that differed has been
        // compared. Its count is a result only if it has skipped no slot.
        if pass.has_all_diffs && pass.slots.is_empty() {
            if !pass.has_deferred {
                self.anti_entropy.missing.insert(peer, pass.missing);
                if pass.correction.is_some() && pass.missing == 0 {
                    self.anti_entropy.expiry_compared.insert(peer);
                }
            }
            // Move straight on to a peer that has no result yet, instead of waiting one tick for each.
            self.begin_pass(|missing| missing.is_none(), env);
            return;
        }

        // One exchange is in flight at a time. If the last pass found nothing, the differences are probably writes in
        // flight, and a pass that has used up its credit waits for the next tick.
        let is_throttled = is_clean && pass.credit == 0;
        if !pass.slots.is_empty() && pass.requested.is_empty() && !is_throttled {
            pass.credit = pass.credit.saturating_sub(1);
            self.send_ranges(peer, &mut pass, env);
        }
        self.anti_entropy.passes.insert(peer, pass);
    }

    /// Sends our versions of the next few slots, or of a part of one.
    fn send_ranges(&self, peer: NodeId, pass: &mut Pass, env: &mut impl Env) {
        let mut ranges = Vec::new();
        let mut budget = self.versions_per_message();
        for (slot, Cursor { after, .. }) in
            pass.slots.iter().take(self.config.bounds.ranges_compared)
        {
            let (mut versions, is_last) = self.store.versions(*slot, after.as_ref(), budget);
            budget -= versions.len();
            // A range without an upper bound extends to the end of the slot, so the peer also returns the keys beyond
            // our last one.
            let upto = versions.last().map(|(key, _)| key.clone()).filter(|_| !is_last);

            // The peer returns the record of each key that is left out, and a tombstone then replaces the value.
            if let Some(correction) = pass.correction {
                probe!(crate::knobs::reach("clocks: early expiry was compared"));
                versions.retain(|(key, _)| !self.may_have_expired(*slot, key, correction));
            }

            pass.requested.insert(*slot);
            ranges.push(Range { slot: *slot, after: after.clone(), upto, versions });
            if budget == 0 {
                break;
            }
        }

        if ranges.iter().any(|range| range.upto.is_some()) || ranges.len() < pass.slots.len() {
            env.note(Counter::SyncPaged);
        }
        let pass = pass.number;
        self.send_slots_request(peer, SlotsRequest::Versions { pass, ranges }, env);
    }

    /// Returns whether a key has a value that may have expired elsewhere before a correction of the clocks.
    fn may_have_expired(&self, slot: Slot, key: &Key, correction: Correction) -> bool {
        let Some(record) = self.store.find(slot, key.as_bytes()) else { return false };
        let tolerance = self.guard.regression_tolerance();
        record.deadline.is_some_and(|expiry| {
            correction.may_have_expired(record.version.timestamp, expiry, tolerance)
        })
    }

    /// Answers a peer's versions with the records that it lacks, and requests those that we lack.
    pub(crate) fn compare_versions(
        &mut self,
        from: NodeId,
        shard: u16,
        pass: u64,
        ranges: Vec<Range>,
        env: &mut impl Env,
    ) {
        let mut budget = self.message_budget(self.versions_per_message());
        let parts: Vec<RangeDiff> = ranges
            .into_iter()
            .filter(|range| self.handles_slot(range.slot))
            .map(|range| {
                if self.shares(range.slot, from) {
                    self.compare_range(range, &mut budget, env.now())
                } else {
                    RangeDiff::nothing(range, true)
                }
            })
            .collect();

        let answer = SlotsAnswer::Newer { pass, parts };
        self.send(from, ShardBody::SlotsAnswer { shard, answer }, env);
    }

    /// Compares a range, stopping early if the records that the peer lacks exhaust the budget.
    fn compare_range(&self, range: Range, budget: &mut PageBudget, now: Timestamp) -> RangeDiff {
        if budget.is_exhausted() {
            return RangeDiff::nothing(range, false);
        }

        let Range { slot, after, upto, versions } = range;
        let theirs: BTreeMap<Key, Version> = versions.into_iter().collect();

        // Each local record either has an entry in `theirs` or consumes budget, which bounds how many need reading.
        let limit = theirs.len() + budget.records;
        let (ours, is_all) = self.store.versions(slot, after.as_ref(), limit);
        let is_in_range = |key: &Key| upto.as_ref().is_none_or(|upto| key <= upto);

        // Collect the records that the peer lacks, or has in an older version. `reached` is the last key that has been
        // dealt with, in case the budget ends first.
        let mut reached = after.clone();
        let mut records = Vec::new();
        let mut is_truncated = !is_all;
        for (key, version) in &ours {
            if !is_in_range(key) {
                is_truncated = false;
                break;
            }
            if theirs.get(key).is_none_or(|theirs| version > theirs) {
                if budget.is_exhausted() {
                    is_truncated = true;
                    break;
                }
                let Some(record) = self.store.get(key) else { continue };
                budget.take(record.bytes(key));
                // Releases before 0.2.2 do not journal expiry, so an upgrade can bring back a value whose tombstone the
                // peer has purged. The peer gets the tombstone from a later pass.
                if !record.has_expired(now) {
                    records.push((key.clone(), record));
                }
            }
            reached = Some(key.clone());
        }

        // The response names the part of the range that was compared, and the peer resumes after it.
        let upto = if is_truncated { reached } else { upto };
        let is_compared =
            |key: &Key| !is_truncated || upto.as_ref().is_some_and(|upto| key <= upto);

        // Do not request records that one of our own passes is about to fetch.
        let mut passes = self.anti_entropy.passes.values();
        let is_being_fetched =
            passes.any(|pass| pass.is_fetching() && pass.slots.contains_key(&slot));

        // Request the records that this replica lacks, or has in an older version.
        let lacks = |(key, version): &(&Key, &Version)| {
            !is_being_fetched
                && is_compared(key)
                && self.store.version(key.as_bytes()).is_none_or(|ours| **version > ours)
                // Only a request of our own can show whether such a record was deleted.
                && !self.may_be_purged(slot, key, **version)
        };
        let want = theirs.iter().filter(lacks).map(|(key, _)| key.clone()).collect();

        let is_last = !is_truncated && upto.is_none();
        RangeDiff { slot, after, upto, is_last, records, want }
    }

    /// Handles a peer's response to our versions: merges its newer records, sends those that it lacks, and continues
    /// the pass.
    pub(crate) fn on_versions_response(
        &mut self,
        from: NodeId,
        number: u64,
        parts: Vec<RangeDiff>,
        env: &mut impl Env,
    ) {
        // A response to another pass is still merged, but leaves the current pass as it is.
        let pass = self.anti_entropy.passes.remove(&from);
        let (mut pass, other) = match pass {
            Some(pass) if pass.number == number => (Some(pass), None),
            other => (None, other),
        };

        let mut bytes_left = self.max_bytes_per_response();
        for RangeDiff { slot, after, upto, is_last, records, want } in parts {
            if !self.handles_slot(slot) || !self.shares(slot, from) {
                continue;
            }

            // The peer vouches for its records only if they answer the request that is in flight. A purge defers the
            // slot, so that request was sent after any purge here, and the records may bypass the horizon.
            let cursor = pass.as_mut().and_then(|pass| pass.slots.get_mut(&slot));
            let is_awaited = cursor.is_some_and(|cursor| cursor.after == after);
            let (merged, lacked) = self.merge_synced(slot, records, is_awaited, env);
            let sent = self.send_records(from, (slot, &want), &mut bytes_left, env);

            // A duplicate response is merged, but does not advance the pass.
            let Some(pass) = pass.as_mut().filter(|_| is_awaited) else { continue };
            let Some(cursor) = pass.slots.get_mut(&slot) else { continue };
            pass.silent_ticks = 0;
            pass.missing += lacked;
            pass.requested.remove(&slot);
            cursor.surplus = cursor.surplus.saturating_sub(merged);
            cursor.after = upto;
            if is_last {
                pass.slots.remove(&slot);
            }

            // Missing records count at once, so that this node does not pass for caught up until the pass ends.
            if lacked > 0 {
                self.anti_entropy.missing.insert(from, pass.missing);
            }
            if lacked > 0 || sent > 0 {
                pass.credit = knob!(IDLE_EXCHANGES);
            }
        }
        if let Some(pass) = pass.or(other) {
            self.anti_entropy.passes.insert(from, pass);
            self.advance_pass(from, env);
        }
    }

    /// Merges records that a peer pushed because we lacked them.
    ///
    /// Records from an old replica on a joint ring bypass the horizon check, because nothing is purged while the ring
    /// is joint.
    pub(crate) fn on_delta(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        slot: Slot,
        records: Vec<(Key, Record)>,
        env: &mut impl Env,
    ) {
        if slot.0 < self.ring.size() && self.owns(slot, env) {
            let is_vouched_for = epoch == self.ring.epoch() && self.is_handed_over_by(from, slot);
            self.merge_synced(slot, records, is_vouched_for, env);
        }
    }

    /// Merges records from a peer. Returns how many were missing or older here, and how many of those are too old to be
    /// writes in flight.
    fn merge_synced(
        &mut self,
        slot: Slot,
        records: Vec<(Key, Record)>,
        is_vouched_for: bool,
        env: &mut impl Env,
    ) -> (u64, u64) {
        let mut merged = 0;
        let mut lacked = 0;
        for (key, record) in records {
            // Without a replica that vouches for it, a record below the horizon may be one that was deleted.
            if !is_vouched_for && self.may_be_purged(slot, &key, record.version) {
                env.note(Counter::TooLate);
                continue;
            }

            // Ignore a key that does not hash to the slot that the message names.
            if slot_of(key.as_bytes(), self.ring.size()) == slot
                && self.merge(slot, &key, &record, env)
            {
                env.note(Counter::RecordSynced);
                merged += 1;
                lacked += u64::from(self.is_settled(record.version, env));
            }
        }
        (merged, lacked)
    }

    /// Returns whether a version is too old for its write to be in flight.
    fn is_settled(&self, version: Version, env: &impl Env) -> bool {
        version.timestamp.plus(Micros(2 * self.config.request_timeout.0)) < self.clock.time(env)
    }

    /// Returns the maximum number of bytes to send after one response.
    pub(crate) fn max_bytes_per_response(&self) -> usize {
        self.config.bounds.bytes_sent.saturating_mul(knob!(MAX_MESSAGES))
    }

    /// Sends the records of `keys`, up to about `bytes_left`. Returns how many of them are too old to be writes in
    /// flight. The peer finds any unsent records in a later comparison.
    pub(crate) fn send_records(
        &self,
        to: NodeId,
        (slot, keys): (Slot, &[Key]),
        bytes_left: &mut usize,
        env: &mut impl Env,
    ) -> usize {
        let mut settled = 0;
        let mut messages = 0;
        let mut keys = keys.iter().peekable();
        while keys.peek().is_some() && messages < knob!(MAX_MESSAGES) && *bytes_left > 0 {
            let mut budget = self.message_budget(self.config.bounds.records_sent);
            let mut records = Vec::new();
            while !budget.is_exhausted()
                && let Some(key) = keys.next()
            {
                let Some(record) = self.store.get(key) else { continue };
                budget.take(record.bytes(key));
                settled += usize::from(self.is_settled(record.version, env));
                records.push((key.clone(), record));
            }

            if !records.is_empty() {
                self.send(to, ShardBody::Delta { slot, records }, env);
                messages += 1;
            }
            *bytes_left = bytes_left.saturating_sub(self.config.bounds.bytes_sent - budget.bytes);
        }
        settled
    }

    /// Returns whether the last tick is so long ago that this node must have been paused.
    pub(crate) fn has_paused(&self, uptime: Micros) -> bool {
        let limit = 2 * (self.config.sync_every.0 + self.config.request_timeout.0);
        let has_ticks = self.config.sync_every.0 > 0;
        has_ticks && uptime.0.saturating_sub(self.anti_entropy.last_tick.0) > limit
    }

    /// Returns the peers whose last complete pass found records missing here, or that have no complete pass since the
    /// last ring change or pause, or since they were last unresponsive. Evicted members are excluded.
    pub(crate) fn peers_to_compare(&self, uptime: Micros) -> BTreeSet<NodeId> {
        if self.config.sync_every.0 == 0 {
            return BTreeSet::new();
        }
        let is_pending = |peer: &NodeId| {
            let is_clean = self.anti_entropy.missing.get(peer) == Some(&0);
            self.ring.members()[peer].state != MemberState::Evicted
                && (!is_clean || self.silent.contains(peer) || self.has_paused(uptime))
        };
        self.anti_entropy.peers.iter().copied().filter(is_pending).collect()
    }
}
