//! The state of a shard.

pub(super) mod anti_entropy;
pub(super) mod handovers;
pub(super) mod hints;
pub(super) mod pulls;
pub(super) mod requests;
pub(super) mod resolve;
pub(super) mod scans;
pub(super) mod sparse;
pub(super) mod tombstone_gc;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use self::{
    anti_entropy::Comparisons,
    handovers::Gives,
    hints::Hints,
    pulls::Pulls,
    requests::{Get, Put},
    scans::List,
    tombstone_gc::Graves,
};
use super::config::ShardConfig;
use crate::core::{
    clock::{ClockGuard, HybridClock},
    env::{Env, Failure, Note, Reply, ShardTimer},
    message::{Body, Message, ShardBody, SlotsRequest},
    record::{Record, Version},
    ring::Ring,
    store::{Room, Store},
    time::{Micros, Timestamp},
    types::{Epoch, Incarnation, Key, NodeId, OpId, RequestId, Slot},
};

/// A request under way on its coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Pending {
    Put(Put),
    Get(Get),
    List(List),
}

impl Pending {
    pub(super) fn request(&self) -> RequestId {
        match self {
            Self::Put(put) => put.request,
            Self::Get(get) => get.request,
            Self::List(list) => list.request,
        }
    }

    /// Tells the client that its request is given up.
    pub(super) fn give_up(&self, env: &mut impl Env) {
        let (failure, note) = match self {
            Self::Put(put) => put.given_up(),
            Self::Get(get) => (Failure::Timeout, get.timeout_note()),
            Self::List(_) => (Failure::Timeout, Note::ReadTimedOut),
        };
        env.note(note);
        env.reply(self.request(), Reply::Failed(failure));
    }
}

/// The requests that a timer's next firing is about: those that were under way when it was armed.
///
/// A timer per request would be a million live timers. A deadline per request would be a clock
/// reading to compare with. This is neither: a request is swept between one and two periods after it
/// began.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Generation {
    pub(super) timer: ShardTimer,
    /// Armed, and then about the operations before this one.
    pub(super) before: Option<OpId>,
}

impl Generation {
    pub(super) fn new(timer: ShardTimer) -> Self {
        Self { timer, before: None }
    }

    /// An operation began.
    pub(super) fn began(&mut self, op: OpId, period: Micros, env: &mut impl Env) {
        if self.before.is_none() {
            self.before = Some(op.next());
            env.set_timer(self.timer, period);
        }
    }

    /// The timer fired: tells the generation to sweep. Call [`Generation::rearm`] after the sweep.
    pub(super) fn fired(&mut self) -> Option<OpId> {
        self.before.take()
    }

    /// After a sweep: the next generation is all that is under way now.
    pub(super) fn rearm(&mut self, next: OpId, is_idle: bool, period: Micros, env: &mut impl Env) {
        if !is_idle {
            self.before = Some(next);
            env.set_timer(self.timer, period);
        }
    }
}

/// The state machine of a subset of slots.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Shard {
    pub(super) config: ShardConfig,
    pub(super) ring: Arc<Ring>,
    pub(super) incarnation: Incarnation,
    /// Offsets every id that a reply echoes, so that they differ between processes with the same incarnation.
    pub(super) nonce: u64,
    pub(super) store: Store,
    pub(super) clock: HybridClock,
    pub(super) guard: ClockGuard,
    /// Members that did not answer lately: asked only where the others are too few.
    pub(super) silent: Arc<BTreeSet<NodeId>>,
    /// Smoothed round trip to the peers, in microseconds. Zero: not measured.
    pub(super) round_trip: u64,
    pub(super) next_op: OpId,
    pub(super) pending: BTreeMap<OpId, Pending>,
    pub(super) hedge: Generation,
    pub(super) timeout: Generation,
    pub(super) sync: Comparisons,
    pub(super) graves: Graves,
    /// Counts ticks, so that each is about other peers.
    pub(super) probe_round: usize,
    /// How often too little was known of the peers' clocks, one time after another.
    pub(super) hasty: u8,
    /// What this ring asks of the shard: slots to pull, and slots to hand over.
    pub(super) pulls: Pulls,
    pub(super) gives: Gives,
    /// The timer for both is armed.
    pub(super) moves: bool,
    pub(super) hints: Hints,
    /// The timer for values that have a deadline is armed.
    pub(super) expires: bool,
    /// How many became tombstones.
    pub(super) expired: usize,
    /// The topology was told that all of it is done.
    pub(super) told: bool,
}

impl Shard {
    /// A shard that goes on where its journal ended: at the floor of its clock, as the next
    /// incarnation. Records follow by [`Shard::restore`], then [`Shard::start`].
    pub fn new(
        config: ShardConfig,
        ring: Arc<Ring>,
        floor: Timestamp,
        incarnation: Incarnation,
    ) -> Self {
        Self {
            incarnation,
            nonce: 0,
            store: Store::new(config.seed, ring.size()),
            clock: HybridClock::recovered(floor),
            guard: ClockGuard::new(config.max_clock_drift),
            silent: Arc::default(),
            round_trip: 0,
            next_op: OpId::first_of(config.shard, incarnation),
            pending: BTreeMap::new(),
            hedge: Generation::new(ShardTimer::Hedge),
            timeout: Generation::new(ShardTimer::Timeout),
            sync: Comparisons::new(&ring, config.node),
            graves: Graves::default(),
            probe_round: 0,
            hasty: 0,
            pulls: Pulls::default(),
            gives: Gives::default(),
            moves: false,
            hints: Hints::default(),
            expires: false,
            expired: 0,
            told: false,
            config,
            ring,
        }
    }

    /// Sets the nonce, before the shard starts. It takes up at most half of an incarnation's operation ids.
    pub(crate) fn set_nonce(&mut self, nonce: u64) {
        self.nonce = nonce >> (u64::BITS - OpId::SEQUENCE_BITS + 1);
        self.next_op.sequence += self.nonce;
    }

    /// The id of this process's nth anti-entropy session or GC round.
    pub(super) fn round_id(&self, nth: u64) -> u64 {
        (u64::from(self.incarnation.0) << 32 | nth).wrapping_add(self.nonce)
    }

    /// Puts back a record that the journal holds.
    pub fn restore(&mut self, key: &Key, record: &Record) {
        let slot = self.ring.slot_of(key.as_bytes());
        self.store.merge(slot, key.as_bytes(), record);
    }

    /// Puts back all records that the journal holds of this shard.
    pub fn restore_all(&mut self, store: Store) {
        self.store = store;
    }

    /// Puts back up to where tombstones of a slot were collected, as the journal says.
    pub fn restore_horizon(&mut self, slot: Slot, horizon: Timestamp) {
        self.graves.raise(slot, horizon);
    }

    /// Up to where tombstones of a slot may have been collected.
    pub fn horizon(&self, slot: Slot) -> Timestamp {
        self.graves.horizon(slot)
    }

    /// Keeps an operation until it is answered, hedged or given up.
    pub(super) fn keep(&mut self, op: OpId, pending: Pending, env: &mut impl Env) {
        self.pending.insert(op, pending);
        let hedge_after = self.hedge_after();
        self.hedge.began(op, hedge_after, env);
        self.timeout.began(op, self.config.request_timeout, env);
    }

    pub(super) fn issue_op(&mut self) -> OpId {
        let op = self.next_op;
        self.next_op = op.next();
        op
    }

    /// When owners are late: after four round trips, within a tenth and ten times of the default. Whoever is asked then
    /// has to have time for an answer, and for a write after it.
    pub(super) fn hedge_after(&self) -> Micros {
        let default = self.config.hedge_after.0;
        let after = match self.round_trip {
            0 => default,
            measured => (4 * measured).clamp(default / 10, 10 * default),
        };
        Micros(after.min(self.config.request_timeout.0 / 3))
    }

    /// Whether silent owners are to be asked now, or told of so many bytes, where the timer finds them silent for the nth time:
    /// ever more rarely, and not before a large value can have arrived, and be on the owner's disk if it has to be there.
    pub(super) fn is_to_hedge(&self, nth: u32, bytes: usize, is_write: bool) -> bool {
        /// Of a link that others use too.
        const BYTES_PER_MICRO: u64 = 10;
        let after = self.hedge_after().0.max(1);
        // What was measured is a round trip without a sync. By default, the time is one for both.
        let syncs = if is_write { self.config.hedge_after.0.saturating_sub(after) } else { 0 };
        let on_the_way = (bytes as u64 / BYTES_PER_MICRO + syncs) / after;
        let late = u64::from(nth).saturating_sub(on_the_way);
        late.is_power_of_two()
    }

    pub(super) fn send(&self, to: NodeId, body: impl Into<Body>, env: &mut impl Env) {
        env.send(to, Message { epoch: self.ring.epoch(), body: body.into() });
    }

    /// Asks all shards of a peer about many slots.
    pub(super) fn ask_slots(&self, to: NodeId, request: SlotsRequest, env: &mut impl Env) {
        self.send(to, ShardBody::SlotsRequest { shard: self.config.shard, request }, env);
    }

    /// The epoch that this shard answers at.
    pub fn epoch(&self) -> Epoch {
        self.ring.epoch()
    }

    /// The record that this replica holds.
    pub fn record(&self, key: &(impl AsRef<[u8]> + ?Sized)) -> Option<Record> {
        self.store.get(key)
    }

    /// The version that this replica holds.
    pub fn version(&self, key: &(impl AsRef<[u8]> + ?Sized)) -> Option<Version> {
        self.store.version(key)
    }

    /// Which of these versions of keys it holds.
    pub fn holds(&self, records: &[(&[u8], Version)]) -> Vec<bool> {
        self.store.holds(records)
    }

    /// All that this replica holds, ascending by key.
    pub fn records(&self) -> Vec<(Key, Record)> {
        self.store.records()
    }

    /// The next few records of a slot behind a key, as far as there is room, ascending by key; and whether they are the
    /// last.
    pub fn page(
        &self,
        slot: Slot,
        after: Option<&Key>,
        room: &mut Room,
    ) -> (Vec<(Key, Record)>, bool) {
        self.store.page(slot, after, room)
    }

    /// Up to `most` keys with a value behind a key, ascending, and the key to continue behind if more may follow.
    pub fn live_keys(
        &self,
        slot: Slot,
        after: Option<&Key>,
        most: usize,
        now: Timestamp,
    ) -> (Vec<Key>, Option<Key>) {
        self.store.live_keys(slot, after, most, now)
    }

    /// Whether this node owns a slot. While the ring changes: whether it owned the slot before the change.
    pub fn is_old_owner(&self, slot: Slot) -> bool {
        self.ring.owners(slot).is_old(self.config.node)
    }

    /// What goes into one message.
    pub(super) fn room(&self, records: usize) -> Room {
        Room { records, bytes: self.config.bounds.bytes_sent }
    }

    /// How many records of a slot are here that are not tombstones.
    pub fn live_in(&self, slot: Slot) -> usize {
        self.store.live_in(slot)
    }

    /// The number of values with a TTL in a slot.
    pub fn expiring_in(&self, slot: Slot) -> usize {
        self.store.expiring_in(slot)
    }

    /// The slots with records, and their digests.
    pub fn digests(&self) -> Vec<(Slot, u64)> {
        self.store.digests()
    }

    /// Records here: all, and those that are not tombstones.
    pub fn counts(&self) -> (usize, usize) {
        (self.store.len(), self.store.live())
    }

    /// Values that have a deadline, and how many were over.
    pub fn expiry(&self) -> (usize, usize) {
        (self.store.mortal(), self.expired)
    }

    /// The bytes that the records take, tombstones included.
    pub fn record_bytes(&self) -> usize {
        self.store.bytes()
    }

    /// Whether an answer to this operation is awaited, or may be later: it is under way, or did not begin.
    pub fn may_await(&self, op: OpId) -> bool {
        let is_under_way = self.pending.contains_key(&op) || self.hints.trailing.contains_key(&op);
        is_under_way || op >= self.next_op
    }

    /// Whether this replica's clock is past a timestamp.
    pub fn has_seen(&self, timestamp: Timestamp) -> bool {
        self.clock.has_seen(timestamp)
    }

    /// Slots that this shard has still to pull, and slots that it has still to hand over.
    pub fn moving(&self) -> (usize, usize) {
        (self.pulls.len(), self.gives.len())
    }

    /// Whether others have all that they are to have of this shard; it may still be forgetting that.
    pub fn has_handed_over(&self) -> bool {
        self.gives.is_handed_over() && self.hints.is_empty()
    }

    /// Requests under way.
    pub fn in_flight(&self) -> usize {
        self.pending.len()
    }

    /// Panics when something that must always hold does not. Looks at everything.
    pub fn check_invariants(&self) {
        self.check_requests();
        self.store.check();
    }

    /// The version of a key in its slot, after a check of the invariants that a step about this key can break: those of the slot only
    /// if the step wrote something.
    pub fn checked_version(&self, slot: Slot, key: &Key, has_written: bool) -> Option<Version> {
        self.check_requests();
        if has_written {
            self.store.check_slot(slot);
        }
        let version = self.store.version_in(slot, key.as_bytes())?;
        assert!(self.clock.has_seen(version.timestamp), "the clock is behind a stored version");
        Some(version)
    }

    /// Panics when something is wrong with what is under way.
    pub fn check_requests(&self) {
        assert!(self.pending.len() <= self.config.max_in_flight, "more in flight than allowed");
        if let Some((last, _)) = self.pending.last_key_value() {
            assert!(*last < self.next_op, "an operation from the future");
            assert!(self.timeout.before.is_some(), "a request that nothing will time out");
            assert!(self.hedge.before.is_some(), "a request that nothing will hedge");
        }
        assert!(
            self.hints.trailing.is_empty() || self.timeout.before.is_some(),
            "a put that nothing makes a hint of"
        );
        self.hints.check(self.config.node);
    }
}
