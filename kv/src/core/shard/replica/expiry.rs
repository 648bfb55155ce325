//! Expiry of values with a TTL.
//!
//! A read treats an expired value as absent. In the background, each replica independently turns expired values into
//! tombstones, in bounded steps, and those are purged like any other (`tombstone_gc.rs`). No messages are needed: the
//! version does not change, so the digests stay equal even if one replica expires a value first. A replica waits
//! until most of the established members' clocks agree with its own.
//!
//! A value that has expired stays expired, even if the clocks are then set back. So its tombstone is journaled, and wins
//! over the value wherever the two meet: in a merge, in a read, and in anti-entropy.

use crate::core::{
    env::{Counter, Env, ShardTimer},
    record::{RecordRef, Version},
    shard::state::Shard,
    time::Micros,
    types::Key,
};

/// Records that one call of the store's sweep reads.
const BATCH: usize = 1_024;
/// The work of one step, in records read. Between these limits it grows with the number of values that have a TTL.
pub(crate) const MIN_STEP_WORK: usize = 16 * BATCH;
const MAX_STEP_WORK: usize = 128 * BATCH;
/// Expiring a value costs about as much as reading this many records.
pub(crate) const EXPIRY_COST: usize = 16;
/// The delay before the next step of a sweep, and before the next sweep.
pub(crate) const NEXT_STEP: Micros = Micros(1_000);
const NEXT_ROUND: Micros = Micros(100_000);

impl Shard {
    /// Arms the expiry timer, unless it is already armed or no value has a TTL.
    fn arm_expiry(&mut self, after: Micros, env: &mut impl Env) {
        if !self.is_expiry_timer_armed && self.store.expiring() > 0 {
            self.is_expiry_timer_armed = true;
            env.set_timer(ShardTimer::Expire, after);
        }
    }

    /// Schedules an expiry sweep if any value has a TTL.
    pub(crate) fn schedule_expiry(&mut self, env: &mut impl Env) {
        self.arm_expiry(NEXT_ROUND, env);
    }

    /// Runs one step of the sweep if the clock is trusted, and rearms the timer.
    pub(crate) fn expire_tick(&mut self, env: &mut impl Env) {
        self.is_expiry_timer_armed = false;
        let has_backlog = self.is_clock_trusted(env) && !self.sweep_expired(env);
        fires!(NEXT_ROUND);
        self.arm_expiry(if fires!(NEXT_STEP, has_backlog) { NEXT_STEP } else { NEXT_ROUND }, env);
    }

    /// Runs a step of the sweep ahead of its timer, to free memory, but no more often than the timer would.
    pub(crate) fn expire_early(&mut self, env: &mut impl Env) {
        let is_due = self.store.expiring() > 0 && env.uptime() >= self.next_early_expiry;
        if is_due && self.is_clock_trusted(env) {
            self.next_early_expiry = Micros(env.uptime().0 + NEXT_STEP.0);
            self.sweep_expired(env);
        }
    }

    /// Expires one version of a key ahead of the sweep, if it is due. A replica must do so before it confirms the
    /// tombstone. Otherwise a peer with a slower clock could purge that tombstone, and then read the value from here.
    ///
    /// The peer already has the tombstone, so this needs no further evidence.
    pub(super) fn expire_now(&mut self, key: &Key, version: Version, env: &mut impl Env) {
        let Some(record) = self.store.get(key) else { return };
        if record.version == version && record.has_expired(env.now()) {
            self.store.expire_key(key.as_bytes());
            self.expired += 1;
            env.persist_record(&RecordRef::tombstone(key.as_bytes(), version));
        }
    }

    /// One bounded step of the sweep. Returns whether the sweep is complete.
    fn sweep_expired(&mut self, env: &mut impl Env) -> bool {
        let mut budget = self.store.expiring().clamp(knob!(MIN_STEP_WORK), MAX_STEP_WORK);
        let before = self.expired;
        let mut is_complete = false;

        while budget > 0 && !is_complete {
            let expired_now;
            (expired_now, is_complete) =
                self.store.expire_with(knob!(BATCH), env.now(), |tombstone| {
                    env.persist_record(tombstone)
                });
            self.expired += expired_now;
            budget = budget.saturating_sub(knob!(BATCH) + expired_now * EXPIRY_COST);
        }

        if self.expired > before {
            env.note(Counter::Expired);
            // If the wall clock turns out to be ahead, the lead makes the other replicas fetch these tombstones.
            if self.guard.is_on() {
                self.clock.observe(env.now(), env);
            }
        }
        is_complete
    }

    /// Returns whether the clock is reliable enough to discard data. A clock that jumped must be measured again, and
    /// one that cannot be compared with the peers' may jump back.
    pub(crate) fn is_clock_trusted(&mut self, env: &mut impl Env) -> bool {
        let has_jumped = self.guard.check_for_jump(env);
        if has_jumped {
            env.note(Counter::ClockJumped);
            self.probe(env);
        }
        !has_jumped && self.check_clock_for_expiry(env).is_ok()
    }
}
