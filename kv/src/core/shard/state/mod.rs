//! The state of a shard.

pub(super) mod anti_entropy;
pub(super) mod batches;
pub(super) mod bounds;
mod detach;
pub(super) mod handovers;
mod hedging;
pub(super) mod hints;
pub(super) mod pulls;
pub(super) mod requests;
pub(super) mod resolve;
mod round_trips;
pub(super) mod scans;
pub(super) mod sparse;
pub(super) mod tombstone_gc;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use self::{
    anti_entropy::AntiEntropyState,
    batches::Batches,
    handovers::Handovers,
    hints::Hints,
    pulls::Pulls,
    requests::{Get, Put},
    scans::Scan,
    tombstone_gc::GcState,
};
use super::config::ShardConfig;
use crate::core::{
    clock::{ClockGuard, HybridClock},
    correction::Correction,
    env::{Counter, Env, Failure, Reply, ShardTimer},
    message::{Body, Message, ShardBody, SlotsRequest},
    quorum::Level,
    record::{Record, Version},
    ring::Ring,
    store::{PageBudget, Store},
    time::{Micros, Timestamp},
    types::{Epoch, Incarnation, Key, NodeId, OpId, RequestId, Slot},
};

/// A request in flight at its coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Pending {
    Put(Put),
    Get(Get),
    Scan(Scan),
}

impl Pending {
    pub(super) fn request(&self) -> RequestId {
        match self {
            Self::Put(put) => put.request,
            Self::Get(get) => get.request,
            Self::Scan(scan) => scan.request,
        }
    }

    /// Fails the request with a timeout, or with `Unavailable` if it is a write that has no version yet.
    pub(super) fn reply_timed_out(&self, env: &mut impl Env) {
        let (failure, note) = match self {
            Self::Put(put) => put.timeout_failure(),
            Self::Get(get) => (Failure::Timeout, get.timeout_note()),
            Self::Scan(_) => (Failure::Timeout, Counter::ReadTimedOut),
        };
        env.note(note);
        env.reply(self.request(), Reply::Failed(failure));
    }
}

/// The operations that a timer's next firing applies to: those that were in flight when it was armed.
///
/// This avoids both a timer per request, which could mean a million live timers, and a deadline per request, which
/// needs a clock reading. A request is swept between one and two periods after it began.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Generation {
    pub(super) timer: ShardTimer,
    /// Set while the timer is armed. The next sweep covers the operations before this one.
    pub(super) before: Option<OpId>,
}

impl Generation {
    pub(super) fn new(timer: ShardTimer) -> Self {
        Self { timer, before: None }
    }

    /// Registers a new operation, arming the timer if necessary.
    pub(super) fn register(&mut self, op: OpId, period: Micros, env: &mut impl Env) {
        if self.before.is_none() {
            self.before = Some(op.next());
            env.set_timer(self.timer, period);
        }
    }

    /// Disarms the timer and returns the exclusive upper bound of the sweep. Call [`Generation::rearm`] after the
    /// sweep.
    pub(super) fn fired(&mut self) -> Option<OpId> {
        self.before.take()
    }

    /// Starts the next generation after a sweep, with all operations that are now in flight.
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
    /// The last correction of the clocks, while its lead lasts.
    pub(super) correction: Option<Correction>,
    /// Whether the hybrid time still lacks the downtime before this start.
    pub(super) lacks_downtime: bool,
    /// Members that are currently unresponsive. They are queried only if the others are too few.
    pub(crate) silent: Arc<BTreeSet<NodeId>>,
    /// Members that seem slow. Reads avoid them while all others respond.
    pub(crate) slow: Arc<BTreeSet<NodeId>>,
    /// The smoothed round-trip time to the nearest peers, in microseconds, or zero if not yet measured.
    pub(super) round_trip: u64,
    pub(super) round_trips: round_trips::RoundTrips,
    pub(super) next_op: OpId,
    pub(super) pending: BTreeMap<OpId, Pending>,
    pub(super) batches: Batches,
    pub(super) hedge: Generation,
    pub(super) timeout: Generation,
    pub(super) anti_entropy: AntiEntropyState,
    pub(super) gc: GcState,
    /// Advances with each clock probe, to rotate through the peers.
    pub(super) probe_round: usize,
    /// The number of consecutive probe ticks at which too few peer clocks had been measured.
    pub(super) fast_probes: u8,
    /// The slots that the current ring requires this shard to pull and to hand over.
    pub(super) pulls: Pulls,
    pub(super) handovers: Handovers,
    /// Whether the timer for pulls and handovers is armed.
    pub(super) is_transfer_timer_armed: bool,
    pub(super) hints: Hints,
    /// Whether the expiry timer is armed.
    pub(super) is_expiry_timer_armed: bool,
    /// The uptime before which a shortage of memory starts no further expiry step.
    pub(super) next_early_expiry: Micros,
    /// The number of values that expired into tombstones.
    pub(super) expired: usize,
    /// Whether this shard has reported to the topology that its transfers for this ring are complete.
    pub(super) has_reported_synced: bool,
}

impl Shard {
    /// Creates a shard from its recovered clock high-water mark and its new incarnation. Load the records with
    /// [`Shard::restore`], then call [`Shard::start`].
    pub fn new(
        config: ShardConfig,
        ring: Arc<Ring>,
        high_water_mark: Timestamp,
        incarnation: Incarnation,
    ) -> Self {
        let mut guard = ClockGuard::new(config.max_clock_drift);
        guard.adopt(&ring, config.node);

        Self {
            incarnation,
            nonce: 0,
            store: Store::new(config.seed, ring.size()),
            clock: HybridClock::with_tolerance(high_water_mark, guard.regression_tolerance()),
            guard,
            correction: None,
            lacks_downtime: false,
            silent: Arc::default(),
            slow: Arc::default(),
            round_trip: 0,
            round_trips: round_trips::RoundTrips::default(),
            next_op: OpId::first_of(config.shard, incarnation),
            pending: BTreeMap::new(),
            batches: Batches::default(),
            hedge: Generation::new(ShardTimer::Hedge),
            timeout: Generation::new(ShardTimer::Timeout),
            anti_entropy: AntiEntropyState::new(&ring, config.node),
            gc: GcState::default(),
            probe_round: 0,
            fast_probes: 0,
            pulls: Pulls::default(),
            handovers: Handovers::default(),
            is_transfer_timer_armed: false,
            hints: Hints::default(),
            is_expiry_timer_armed: false,
            next_early_expiry: Micros(0),
            expired: 0,
            has_reported_synced: false,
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

    /// Restores a record from the journal.
    pub fn restore(&mut self, key: &Key, record: &Record) {
        let slot = self.ring.slot_of(key.as_bytes());
        self.store.merge(slot, key.as_bytes(), record);
    }

    /// Replaces the store with one recovered from the journal.
    pub fn restore_all(&mut self, store: Store) {
        self.store = store;
    }

    /// Restores a slot's GC horizon from the journal.
    pub fn restore_horizon(&mut self, slot: Slot, horizon: Timestamp) {
        self.gc.raise_horizon(slot, horizon);
    }

    /// Returns a slot's GC horizon: the timestamp up to which its tombstones may have been purged.
    pub fn horizon(&self, slot: Slot) -> Timestamp {
        self.gc.horizon(slot)
    }

    /// Tracks an operation as in flight, and arms the hedge and timeout timers.
    pub(super) fn track_pending(&mut self, op: OpId, pending: Pending, env: &mut impl Env) {
        self.pending.insert(op, pending);
        let hedge_after = self.hedge_after();
        self.hedge.register(op, hedge_after, env);
        self.timeout.register(op, self.config.request_timeout, env);
    }

    pub(super) fn issue_op(&mut self) -> OpId {
        let op = self.next_op;
        self.next_op = op.next();
        op
    }

    /// Returns the members that a read queries only if the others are too few.
    #[inline]
    pub(super) fn avoided(&self) -> &BTreeSet<NodeId> {
        if self.silent.is_empty() { &self.slow } else { &self.silent }
    }

    pub(super) fn send(&self, to: NodeId, body: impl Into<Body>, env: &mut impl Env) {
        let message = Message { epoch: self.ring.epoch(), body: body.into() };
        probe!(self.assert_message_bounds(&message));
        env.send(to, message);
    }

    /// Sends a multi-slot request to all shards of a peer.
    pub(super) fn send_slots_request(&self, to: NodeId, request: SlotsRequest, env: &mut impl Env) {
        self.send(to, ShardBody::SlotsRequest { shard: self.config.shard, request }, env);
    }

    /// Returns this shard's current epoch.
    pub fn epoch(&self) -> Epoch {
        self.ring.epoch()
    }

    /// Returns this replica's record for a key.
    pub fn record(&self, key: &(impl AsRef<[u8]> + ?Sized)) -> Option<Record> {
        self.store.get(key)
    }

    /// Returns this replica's version of a key.
    pub fn version(&self, key: &(impl AsRef<[u8]> + ?Sized)) -> Option<Version> {
        self.store.version(key)
    }

    /// Returns, for each key and version, whether this replica holds it.
    pub fn holds(&self, records: &[(&[u8], Version)]) -> Vec<bool> {
        self.store.holds(records)
    }

    /// Returns all of this replica's records in key order.
    pub fn records(&self) -> Vec<(Key, Record)> {
        self.store.records()
    }

    /// Returns a slot's records following `after` in key order, as many as the budget allows, and whether they are the
    /// last.
    pub fn page(
        &self,
        slot: Slot,
        after: Option<&Key>,
        message_budget: &mut PageBudget,
    ) -> (Vec<(Key, Record)>, bool) {
        self.store.page(slot, after, message_budget)
    }

    /// Returns up to `limit` live keys following `after` in key order, and the key to resume after if more may follow.
    pub fn live_keys(
        &self,
        slot: Slot,
        after: Option<&Key>,
        limit: usize,
        now: Timestamp,
    ) -> (Vec<Key>, Option<Key>) {
        self.store.live_keys(slot, after, limit, now)
    }

    /// Returns whether this node is a replica of a slot. On a joint ring, only the old replica set counts.
    pub fn is_old_owner(&self, slot: Slot) -> bool {
        self.ring.owners(slot).is_old(self.config.node)
    }

    /// Returns the budget for one message of at most `records` records.
    pub(super) fn message_budget(&self, records: usize) -> PageBudget {
        PageBudget { records, bytes: self.config.bounds.bytes_sent }
    }

    /// Returns the number of records in a slot, excluding tombstones.
    pub fn live_in(&self, slot: Slot) -> usize {
        self.store.live_in(slot)
    }

    /// The number of values with a TTL in a slot.
    pub fn expiring_in(&self, slot: Slot) -> usize {
        self.store.expiring_in(slot)
    }

    /// Returns the non-empty slots with their digests.
    pub fn digests(&self) -> Vec<(Slot, u64)> {
        self.store.digests()
    }

    /// Returns the number of records, with and without tombstones.
    pub fn counts(&self) -> (usize, usize) {
        (self.store.len(), self.store.live())
    }

    /// Returns the number of values that have a TTL, and the number that have expired.
    pub fn expiry(&self) -> (usize, usize) {
        (self.store.expiring(), self.expired)
    }

    /// Returns the size of all records in bytes, including tombstones.
    pub fn record_bytes(&self) -> usize {
        self.store.bytes()
    }

    /// Returns the size of a key's value in bytes, or zero if this shard has none.
    pub(crate) fn value_bytes(&self, key: &[u8]) -> usize {
        let record = self.store.find(self.ring.slot_of(key), key);
        record.and_then(|record| record.value).map_or(0, |value| value.len())
    }

    /// Returns whether enough replicas of a key are responsive for a write at this level.
    pub(crate) fn can_meet(&self, key: &Key, level: Level) -> bool {
        let owners = self.ring.owners(self.ring.slot_of(key.as_bytes()));
        level.is_met_without(owners, &self.silent)
    }

    /// Returns an upper bound on the size of one record, in bytes.
    pub(crate) fn largest_record(&self) -> usize {
        self.store.largest_record()
    }

    /// Returns whether a response to this operation may still matter: the operation is in flight or has not begun.
    pub fn may_await(&self, op: OpId) -> bool {
        let is_in_flight = self.pending.contains_key(&op) || self.hints.trailing.contains_key(&op);
        is_in_flight || self.batches.find(op).is_some() || op >= self.next_op
    }

    /// Returns whether this replica's clock has reached a timestamp.
    pub fn has_seen(&self, timestamp: Timestamp) -> bool {
        self.clock.has_seen(timestamp)
    }

    /// Returns the number of slots still to pull, and the number still to hand over or drop.
    pub fn pending_transfers(&self) -> (usize, usize) {
        (self.pulls.len(), self.handovers.len())
    }

    /// Returns whether all of this shard's handovers and hints are delivered. It may still be dropping the records.
    pub fn has_handed_over(&self) -> bool {
        self.handovers.is_handed_over() && self.hints.is_empty()
    }

    /// Returns the number of requests in flight.
    pub fn in_flight(&self) -> usize {
        self.pending.len() + self.batches.unanswered
    }

    /// Checks every invariant, including those of the entire store, and panics on a violation.
    pub fn check_invariants(&self) {
        self.check_requests();
        self.store.check();
    }

    /// Returns a key's version after checking the invariants that a step on this key can break. The slot's invariants
    /// are checked only if the step wrote something.
    pub fn checked_version(&self, slot: Slot, key: &Key, has_written: bool) -> Option<Version> {
        self.check_requests();
        if has_written {
            self.store.check_slot(slot);
        }
        let version = self.store.version_in(slot, key.as_bytes())?;
        assert!(self.clock.has_seen(version.timestamp), "the clock is behind a stored version");
        Some(version)
    }

    /// Checks the invariants of in-flight requests and hints, and panics on a violation.
    pub fn check_requests(&self) {
        assert!(self.in_flight() <= self.config.max_in_flight, "too many requests in flight");
        self.assert_state_bounds();

        if let Some((last, _)) = self.pending.last_key_value() {
            assert!(*last < self.next_op, "a pending operation id was never issued");
            assert!(self.timeout.before.is_some(), "a pending request has no timeout timer");
            assert!(self.hedge.before.is_some(), "a pending request has no hedge timer");
        }

        assert!(
            self.hints.trailing.is_empty() || self.timeout.before.is_some(),
            "a trailing put has no timeout timer"
        );
        assert!(
            self.batches.all.is_empty() || self.timeout.before.is_some(),
            "a batch has no timeout timer"
        );
        assert!(
            self.batches.all.values().all(|batch| batch.unanswered == 0)
                || self.hedge.before.is_some(),
            "a batch has no hedge timer"
        );

        self.hints.check(self.config.node);
    }
}
