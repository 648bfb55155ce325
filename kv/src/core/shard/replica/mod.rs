//! The replica role: merges records from coordinators and peers, and serves reads.

mod batch;
pub(super) mod expiry;
pub(super) mod tombstone_gc;

use super::state::Shard;
use crate::core::{
    env::{Counter, Env},
    message::{KeyAnswer, KeyRequest},
    record::{Record, RecordRef, Version},
    time::Timestamp,
    types::{Key, NodeId, Slot},
};

/// The record was rejected, because a purged tombstone may have deleted it.
pub(super) struct TooLate;

impl Shard {
    /// Serves a coordinator's read or write of a key.
    pub(super) fn on_key_request(
        &mut self,
        from: NodeId,
        slot: Slot,
        request: KeyRequest,
        env: &mut impl Env,
    ) {
        if !self.owns(slot, env) {
            return;
        }

        let answer = match request {
            KeyRequest::Write { op, again, key, record, sure_upto } => {
                match self.store_write(slot, &key, &record, sure_upto, env) {
                    Ok(newer) => KeyAnswer::Written { op, again, newer },
                    Err(TooLate) => KeyAnswer::TooLate { op },
                }
            }
            KeyRequest::Read { op, key } => {
                let record = self.store.get_in(slot, key.as_bytes());

                // A conditional command dates its result above the horizon. If that is ahead of the clocks, a
                // LINEARIZABLE write must pass it too, or a result could supersede a write that it has missed.
                let is_ahead = self.gc.horizon(slot) > env.now();
                let horizon = self.horizon_of(slot, record.as_ref().filter(|_| !is_ahead));
                KeyAnswer::Found { op, record, horizon }
            }
        };
        self.send(from, answer, env);
    }

    /// Merges a coordinator's record, and returns this replica's version if that is newer. The coordinator has verified
    /// that no tombstone up to `verified_upto` deleted the record.
    ///
    /// # Errors
    ///
    /// [`TooLate`] if a purged tombstone may have deleted the record.
    pub(super) fn store_write(
        &mut self,
        slot: Slot,
        key: &Key,
        record: &Record,
        verified_upto: Timestamp,
        env: &mut impl Env,
    ) -> Result<Option<Version>, TooLate> {
        // The key is absent, and the record is old enough for a purged tombstone to have deleted it. Storing it could
        // resurrect the value.
        if self.gc.horizon(slot) > verified_upto && self.may_be_purged(slot, key, record.version) {
            env.note(Counter::TooLate);
            // An absent key is equivalent to this tombstone, so a delete succeeds. But a previously acknowledged delete
            // may be newer and purged, so report the horizon, above which the coordinator reissues.
            let horizon_version =
                Version { timestamp: self.gc.horizon(slot), node: self.config.node };
            let is_gone = record.value.is_none()
                || record.is_gone(env.now()) && self.check_clock_for_expiry(env).is_ok();
            return if is_gone { Ok(Some(horizon_version)) } else { Err(TooLate) };
        }

        // A result that builds on the record does not count as newer, or the write would be reissued over it.
        let is_newer = |held: &Version| held.origin() > record.version;
        if self.merge(slot, key, record, env) {
            Ok(None)
        } else {
            Ok(self.store.version(key.as_bytes()).filter(is_newer))
        }
    }

    /// Returns the record of a key of this slot, whether or not its value has expired.
    pub(crate) fn record_in(&self, slot: Slot, key: &[u8]) -> Option<Record> {
        self.store.get_in(slot, key)
    }

    /// Returns the horizon for a read response: the slot's GC horizon if there is no record, and zero otherwise.
    pub(super) fn horizon_of(&self, slot: Slot, record: Option<&Record>) -> Timestamp {
        record.map_or(self.gc.horizon(slot), |_| Timestamp::default())
    }

    /// Merges a record into the store and journals it if it wins. Returns whether it won.
    ///
    /// The caller must know that no purged tombstone deleted the record: either it passes the horizon check, or a
    /// replica vouches for it.
    ///
    /// A record that loses may be acknowledged too: the winner is in the journal, and no output of this shard leaves
    /// before that is durable.
    pub(crate) fn merge(
        &mut self,
        slot: Slot,
        key: &(impl AsRef<[u8]> + ?Sized),
        record: &Record,
        env: &mut impl Env,
    ) -> bool {
        // The clock stays ahead of every stored version, so that a write coordinated here outranks them.
        self.clock.observe(record.version.timestamp, env);
        let record = RecordRef::of(key.as_ref(), record);
        let won = self.store.merge_ref(slot, &record);
        if won {
            env.persist_record(&record);
            self.schedule_expiry(env);
        }
        won
    }

    /// Returns whether this node is an old or new replica of the slot. A peer with the same ring sends requests only if
    /// it is.
    pub(super) fn owns(&self, slot: Slot, env: &mut impl Env) -> bool {
        let owns = self.ring.owners(slot).position(self.config.node).is_some();
        if !owns {
            env.note(Counter::NotOwner);
        }
        owns
    }
}
