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

use std::collections::{BTreeMap, BTreeSet};

use crate::core::{
    env::{Env, Note},
    message::{Compared, Range, ShardBody, SlotsAnswer, SlotsRequest},
    record::{Record, Version},
    ring::{MemberState, slot_of},
    shard::state::{
        Shard,
        anti_entropy::{Comparisons, Cursor, IDLE_EXCHANGES, Pass},
    },
    store::Room,
    time::Micros,
    types::{Epoch, Key, NodeId, Slot},
};

/// The ticks without a response after which a request is resent, and after which a pass is abandoned.
const ASKED_AGAIN: u32 = 1;
const SILENT_TICKS: u32 = 6;
/// Limits the records sent after one response: this many full messages in total, and this many messages per slot.
pub(crate) const MOST_MESSAGES: usize = 16;

impl Shard {
    /// Returns whether this node and a peer both replicate a slot. On a joint ring, only the old replica set counts.
    pub(crate) fn shares(&self, slot: Slot, peer: NodeId) -> bool {
        slot.0 < self.ring.size() && {
            let owners = self.ring.owners(slot);
            owners.is_old(self.config.node) && owners.is_old(peer)
        }
    }

    /// Returns whether a slot maps to this shard.
    pub(crate) fn has(&self, slot: Slot) -> bool {
        slot.0 % self.config.shards == self.config.shard
    }

    fn versions_at_once(&self) -> usize {
        (4 * self.config.page).min(self.config.bounds.versions_compared)
    }

    /// Handles the anti-entropy timer: abandons unresponsive passes, resumes throttled ones, and begins a pass with the
    /// next peer.
    pub(crate) fn sync_tick(&mut self, env: &mut impl Env) {
        if self.has_paused(env.uptime()) {
            self.sync.forget();
        }
        self.sync.ticked = env.uptime();
        for pass in self.sync.passes.values_mut() {
            pass.silent += u32::from(pass.awaits());
            pass.credit = IDLE_EXCHANGES;
        }
        let Comparisons { passes, lacked, .. } = &mut self.sync;
        passes.retain(|peer, pass| {
            let goes_on = pass.silent < SILENT_TICKS;
            if !goes_on {
                lacked.remove(peer);
            }
            goes_on
        });
        let peers: Vec<NodeId> = self.sync.passes.keys().copied().collect();
        peers.into_iter().for_each(|peer| self.ask_again(peer, env));
        self.begin_pass(|_| true, env);
    }

    /// Resends a pass's overdue requests, and resumes it if it was waiting for the tick.
    fn ask_again(&mut self, peer: NodeId, env: &mut impl Env) {
        let Some(pass) = self.sync.passes.get_mut(&peer) else { return };
        if pass.silent >= ASKED_AGAIN {
            pass.asked.clear();
            if !pass.is_listed {
                let number = pass.number;
                self.ask_digest(peer, number, env);
            }
        }
        self.compare_on(peer, env);
    }

    /// Begins a pass with the next peer whose last result satisfies `is_wanted`.
    fn begin_pass(&mut self, is_wanted: impl Fn(Option<&u64>) -> bool, env: &mut impl Env) {
        // While one pass is fetching records, a second would fetch the same ones.
        if self.sync.fills() || self.sync.passes.len() >= self.config.bounds.passes {
            return;
        }
        let Comparisons { peers, begun, passes, lacked, .. } = &self.sync;
        let turn = usize::try_from(*begun).unwrap_or_default();
        let mut next = (0..peers.len()).map(|at| peers[(turn + at) % peers.len()]);
        let is_next = |peer: &NodeId| !passes.contains_key(peer) && is_wanted(lacked.get(peer));
        let Some(peer) = next.find(is_next) else { return };
        self.sync.begun += 1;
        let number = self.round_id(self.sync.begun);
        self.sync.passes.insert(peer, Pass::new(number));
        self.ask_digest(peer, number, env);
    }

    /// Starts the next exchange of a pass, or completes the pass.
    pub(crate) fn compare_on(&mut self, peer: NodeId, env: &mut impl Env) {
        let Some(mut pass) = self.sync.passes.remove(&peer) else { return };
        let is_clean = self.sync.lacked.get(&peer) == Some(&0);
        if pass.is_listed && pass.slots.is_empty() {
            if !pass.left_out {
                self.sync.lacked.insert(peer, pass.lacked);
            }
            // Move straight on to a peer that has no result yet, instead of waiting one tick for each.
            self.begin_pass(|lacked| lacked.is_none(), env);
            return;
        }
        if !pass.slots.is_empty() && pass.asked.is_empty() && !(is_clean && pass.credit == 0) {
            pass.credit = pass.credit.saturating_sub(1);
            self.send_ranges(peer, &mut pass, env);
        }
        self.sync.passes.insert(peer, pass);
    }

    /// Sends our versions of the next few slots, or of a part of one.
    fn send_ranges(&self, peer: NodeId, pass: &mut Pass, env: &mut impl Env) {
        let (mut ranges, mut room) = (Vec::new(), self.versions_at_once());
        for (slot, Cursor { after, .. }) in
            pass.slots.iter().take(self.config.bounds.ranges_compared)
        {
            let (versions, is_last) = self.store.versions(*slot, after.as_ref(), room);
            room -= versions.len();
            let upto = versions.last().map(|(key, _)| key.clone()).filter(|_| !is_last);
            pass.asked.insert(*slot);
            ranges.push(Range { slot: *slot, after: after.clone(), upto, versions });
            if room == 0 {
                break;
            }
        }
        if ranges.iter().any(|range| range.upto.is_some()) || ranges.len() < pass.slots.len() {
            env.note(Note::SyncPaged);
        }
        let pass = pass.number;
        self.ask_slots(peer, SlotsRequest::Versions { pass, ranges }, env);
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
        let mut room = self.room(self.versions_at_once());
        let parts: Vec<Compared> = ranges
            .into_iter()
            .filter(|range| self.has(range.slot))
            .map(|range| match self.shares(range.slot, from) {
                true => self.compare_range(range, &mut room),
                false => Compared::nothing(range, true),
            })
            .collect();
        let answer = SlotsAnswer::Newer { pass, parts };
        self.send(from, ShardBody::SlotsAnswer { shard, answer }, env);
    }

    /// Compares a range, stopping early if the records that the peer lacks exhaust the budget.
    fn compare_range(&self, range: Range, room: &mut Room) -> Compared {
        if room.is_over() {
            return Compared::nothing(range, false);
        }
        let Range { slot, after, upto, versions } = range;
        let theirs: BTreeMap<Key, Version> = versions.into_iter().collect();
        // Each local record either has an entry in `theirs` or consumes budget, which bounds how many need reading.
        let most = theirs.len() + room.records;
        let (ours, is_all) = self.store.versions(slot, after.as_ref(), most);
        let is_in_range = |key: &Key| upto.as_ref().is_none_or(|upto| key <= upto);
        let (mut reached, mut records, mut is_cut) = (after.clone(), Vec::new(), !is_all);
        for (key, version) in &ours {
            if !is_in_range(key) {
                is_cut = false;
                break;
            }
            if theirs.get(key).is_none_or(|theirs| version > theirs) {
                if room.is_over() {
                    is_cut = true;
                    break;
                }
                let Some(record) = self.store.get(key) else { continue };
                room.take(record.bytes(key));
                records.push((key.clone(), record));
            }
            reached = Some(key.clone());
        }
        let upto = if is_cut { reached } else { upto };
        let is_compared = |key: &Key| !is_cut || upto.as_ref().is_some_and(|upto| key <= upto);
        // Do not request records that one of our own passes is about to fetch.
        let mut passes = self.sync.passes.values();
        let is_filled = passes.any(|pass| pass.fills() && pass.slots.contains_key(&slot));
        let lacks = |(key, version): &(&Key, &Version)| {
            !is_filled
                && is_compared(key)
                && self.store.version(key.as_bytes()).is_none_or(|ours| **version > ours)
                // Only a request of our own can show whether such a record was deleted.
                && !self.is_too_late(slot, key, **version)
        };
        let want = theirs.iter().filter(lacks).map(|(key, _)| key.clone()).collect();
        let is_last = !is_cut && upto.is_none();
        Compared { slot, after, upto, is_last, records, want }
    }

    /// Handles a peer's response to our versions: merges its newer records, sends those that it lacks, and continues
    /// the pass.
    pub(crate) fn newer(
        &mut self,
        from: NodeId,
        number: u64,
        parts: Vec<Compared>,
        env: &mut impl Env,
    ) {
        let pass = self.sync.passes.remove(&from);
        let (mut pass, other) = match pass {
            Some(pass) if pass.number == number => (Some(pass), None),
            other => (None, other),
        };
        let mut bytes_left = self.bytes_at_once();
        for Compared { slot, after, upto, is_last, records, want } in parts {
            if !self.has(slot) || !self.shares(slot, from) {
                continue;
            }
            let cursor = pass.as_mut().and_then(|pass| pass.slots.get_mut(&slot));
            let is_awaited = cursor.is_some_and(|cursor| cursor.after == after);
            let (merged, lacked) = self.merge_synced(slot, records, is_awaited, env);
            let sent = self.send_records(from, (slot, &want), &mut bytes_left, env);
            // A duplicate response is merged, but does not advance the pass.
            let Some(pass) = pass.as_mut().filter(|_| is_awaited) else { continue };
            let Some(cursor) = pass.slots.get_mut(&slot) else { continue };
            pass.silent = 0;
            pass.lacked += lacked;
            pass.asked.remove(&slot);
            cursor.more = cursor.more.saturating_sub(merged);
            cursor.after = upto;
            if is_last {
                pass.slots.remove(&slot);
            }
            if lacked > 0 {
                self.sync.lacked.insert(from, pass.lacked);
            }
            if lacked > 0 || sent > 0 {
                pass.credit = IDLE_EXCHANGES;
            }
        }
        if let Some(pass) = pass.or(other) {
            self.sync.passes.insert(from, pass);
            self.compare_on(from, env);
        }
    }

    /// Merges records that a peer pushed because we lacked them.
    ///
    /// Records from an old replica on a joint ring bypass the horizon check, because nothing is purged while the ring
    /// is joint.
    pub(crate) fn delta(
        &mut self,
        (from, epoch): (NodeId, Epoch),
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
        let (mut merged, mut lacked) = (0, 0);
        for (key, record) in records {
            if !is_vouched_for && self.is_too_late(slot, &key, record.version) {
                env.note(Note::TooLate);
                continue;
            }
            // Ignore a key that does not hash to the slot that the message names.
            if slot_of(key.as_bytes(), self.ring.size()) == slot
                && self.merge(slot, &key, &record, env)
            {
                env.note(Note::RecordSynced);
                merged += 1;
                lacked += u64::from(self.is_settled(record.version, env));
            }
        }
        (merged, lacked)
    }

    /// Returns whether a version is too old for its write to be in flight.
    fn is_settled(&self, version: Version, env: &impl Env) -> bool {
        version.timestamp.plus(Micros(2 * self.config.request_timeout.0)) < env.now()
    }

    /// Returns the maximum number of bytes to send after one response.
    pub(crate) fn bytes_at_once(&self) -> usize {
        self.config.bounds.bytes_sent.saturating_mul(MOST_MESSAGES)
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
        let (mut settled, mut messages) = (0, 0);
        let mut keys = keys.iter().peekable();
        while keys.peek().is_some() && messages < MOST_MESSAGES && *bytes_left > 0 {
            let (mut room, mut records) = (self.room(self.config.bounds.records_sent), Vec::new());
            while !room.is_over()
                && let Some(key) = keys.next()
            {
                let Some(record) = self.store.get(key) else { continue };
                room.take(record.bytes(key));
                settled += usize::from(self.is_settled(record.version, env));
                records.push((key.clone(), record));
            }
            if !records.is_empty() {
                self.send(to, ShardBody::Delta { slot, records }, env);
                messages += 1;
            }
            *bytes_left = bytes_left.saturating_sub(self.config.bounds.bytes_sent - room.bytes);
        }
        settled
    }

    /// Returns whether the last tick is so long ago that this node must have been paused.
    pub(crate) fn has_paused(&self, uptime: Micros) -> bool {
        let limit = 2 * (self.config.sync_every.0 + self.config.request_timeout.0);
        let has_ticks = self.config.sync_every.0 > 0;
        has_ticks && uptime.0.saturating_sub(self.sync.ticked.0) > limit
    }

    /// Returns the peers whose last complete pass found records missing here, or that have no complete pass since the
    /// last ring change or pause. Evicted members are excluded.
    pub(crate) fn peers_to_compare(&self, uptime: Micros) -> BTreeSet<NodeId> {
        if self.config.sync_every.0 == 0 {
            return BTreeSet::new();
        }
        let is_open = |peer: &NodeId| {
            let is_clean = self.sync.lacked.get(peer) == Some(&0);
            self.ring.members()[peer].state != MemberState::Evicted
                && (!is_clean || self.has_paused(uptime))
        };
        self.sync.peers.iter().copied().filter(is_open).collect()
    }
}
