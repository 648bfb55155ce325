//! Anti-entropy: owners compare digests, then the versions of the slots that differ, then exchange the records
//! that differ.
//!
//! A node compares with one peer in a *pass*: it finds out which slots differ (`digests.rs`), and then goes through
//! these, a range of versions after the other, each as soon as the one before is answered. At
//! the end it knows that it had all that the peer has, or how much it lacked ([`crate::core::shard::lag`]). Each
//! message is about no more than a few hundred keys, whatever a slot holds. A pass that hears nothing asks again,
//! and is given up in the end; a later one finds what is left.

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

/// Ticks without an answer after which a peer is asked again, and after which a pass is given up.
const ASKED_AGAIN: u32 = 1;
const SILENT_TICKS: u32 = 6;
/// Full messages with records that one answer is followed by, at most; and for each of its slots, messages at all.
pub(crate) const MOST_MESSAGES: usize = 16;

impl Shard {
    /// Whether this node and a peer both own a slot, on a joint ring as old owners.
    pub(crate) fn shares(&self, slot: Slot, peer: NodeId) -> bool {
        slot.0 < self.ring.size() && {
            let owners = self.ring.owners(slot);
            owners.is_old(self.config.node) && owners.is_old(peer)
        }
    }

    /// Whether a slot is one of this shard's.
    pub(crate) fn has(&self, slot: Slot) -> bool {
        slot.0 % self.config.shards == self.config.shard
    }

    fn versions_at_once(&self) -> usize {
        (4 * self.config.page).min(self.config.bounds.versions_compared)
    }

    /// Gives up passes that hear nothing, lets those go on that found nothing for a while, and begins one with
    /// the next peer.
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

    /// At a tick: what was asked long ago is asked again, and what waited for the tick goes on.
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

    /// Begins a pass with the next peer of which this is wanted.
    fn begin_pass(&mut self, is_wanted: impl Fn(Option<&u64>) -> bool, env: &mut impl Env) {
        // What one peer brings the next one need not bring, too.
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

    /// The next exchange of a pass, or its end.
    pub(crate) fn compare_on(&mut self, peer: NodeId, env: &mut impl Env) {
        let Some(mut pass) = self.sync.passes.remove(&peer) else { return };
        let is_clean = self.sync.lacked.get(&peer) == Some(&0);
        if pass.is_listed && pass.slots.is_empty() {
            if !pass.left_out {
                self.sync.lacked.insert(peer, pass.lacked);
            }
            // Those that were not compared with yet do not wait for a tick each.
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

    /// Answers a peer's versions with the records that it lacks, and asks for those that we lack.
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

    /// Compares a range as far as the answer has room for what the peer lacks.
    fn compare_range(&self, range: Range, room: &mut Room) -> Compared {
        if room.is_over() {
            return Compared::nothing(range, false);
        }
        let Range { slot, after, upto, versions } = range;
        let theirs: BTreeMap<Key, Version> = versions.into_iter().collect();
        // Each of ours is one of theirs, or takes room: more than so many are not looked at.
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
        // What a pass of our own is about to bring is not asked for.
        let mut passes = self.sync.passes.values();
        let is_filled = passes.any(|pass| pass.fills() && pass.slots.contains_key(&slot));
        let lacks = |(key, version): &(&Key, &Version)| {
            !is_filled
                && is_compared(key)
                && self.store.version(key.as_bytes()).is_none_or(|ours| **version > ours)
                // Whether it was deleted since shows when this node asks.
                && !self.is_too_late(slot, key, **version)
        };
        let want = theirs.iter().filter(lacks).map(|(key, _)| key.clone()).collect();
        let is_last = !is_cut && upto.is_none();
        Compared { slot, after, upto, is_last, records, want }
    }

    /// A peer answered our versions: merges what it has newer, sends what it lacks, and goes on.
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
            // An answer that comes twice is merged, and moves nothing.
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

    /// Merges what a peer sent of its own accord, for we lacked it.
    ///
    /// An old owner hands over while the ring is joint, and then nothing is collected.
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

    /// How many records were missing or older here, and how many of these are not on their way in any case.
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
            // A key is merged where it belongs, whatever the message says.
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

    /// Whether a version is too old for its write to be under way.
    fn is_settled(&self, version: Version, env: &impl Env) -> bool {
        version.timestamp.plus(Micros(2 * self.config.request_timeout.0)) < env.now()
    }

    /// What one answer is followed by, at most.
    pub(crate) fn bytes_at_once(&self) -> usize {
        self.config.bounds.bytes_sent.saturating_mul(MOST_MESSAGES)
    }

    /// Sends records, of so many bytes about: tells how many of them are not on their way in any case. Of many large ones it
    /// sends some: whoever lacks the others finds that out when it compares.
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

    /// Whether so much time went by since the last tick that this node did nothing for a while.
    pub(crate) fn has_paused(&self, uptime: Micros) -> bool {
        let limit = 2 * (self.config.sync_every.0 + self.config.request_timeout.0);
        let has_ticks = self.config.sync_every.0 > 0;
        has_ticks && uptime.0.saturating_sub(self.sync.ticked.0) > limit
    }

    /// The peers that the last whole comparison with found something to be lacking here, or that were not
    /// compared with on this ring, or since a pause. Nobody waits for one who is evicted.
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
