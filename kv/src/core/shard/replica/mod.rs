//! The replica: merges what coordinators and peers bring, and tells what it holds.

pub(super) mod expiry;
pub(super) mod tombstone_gc;

use super::state::Shard;
use crate::core::{
    env::{Entry, Env, Note},
    message::{KeyAnswer, KeyRequest},
    record::{Record, Version},
    time::Timestamp,
    types::{Key, NodeId, Slot},
};

/// A record may have been deleted by a tombstone that was collected, so it was not taken.
pub(super) struct TooLate;

impl Shard {
    /// Answers what a coordinator asks about a key.
    pub(super) fn key_request(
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
                let horizon = self.horizon_of(slot, record.as_ref());
                KeyAnswer::Found { op, record, horizon }
            }
        };
        self.send(from, answer, env);
    }

    /// Merges a coordinator's record. Returns the version that this replica holds, if that is newer. The coordinator
    /// knows that no tombstone up to `sure_upto` deleted the record.
    ///
    /// # Errors
    ///
    /// The record may have been deleted by a tombstone that was collected.
    pub(super) fn store_write(
        &mut self,
        slot: Slot,
        key: &Key,
        record: &Record,
        sure_upto: Timestamp,
        env: &mut impl Env,
    ) -> Result<Option<Version>, TooLate> {
        if self.graves.horizon(slot) > sure_upto && self.is_too_late(slot, key, record.version) {
            env.note(Note::TooLate);
            // To have no record is as good as to have that tombstone. But a delete that was acknowledged before may be
            // later, and forgotten: the coordinator is to issue this one above it.
            let forgotten =
                Version { timestamp: self.graves.horizon(slot), node: self.config.node };
            return if record.is_gone(env.now()) { Ok(Some(forgotten)) } else { Err(TooLate) };
        }
        match self.merge(slot, key, record, env) {
            true => Ok(None),
            false => Ok(self.store.version(key.as_bytes()).filter(|held| *held > record.version)),
        }
    }

    /// Where there is no record: up to when its tombstone may have been collected.
    pub(super) fn horizon_of(&self, slot: Slot, record: Option<&Record>) -> Timestamp {
        record.map_or(self.graves.horizon(slot), |_| Timestamp::default())
    }

    /// Merges a record into the store and the journal. True when it won.
    ///
    /// Whoever calls this knows that the record was not deleted by a tombstone that was collected: the record is not too
    /// late, or an owner vouches for it.
    ///
    /// Acknowledging a record that lost is right too: what beat it is in the journal, and no
    /// effect of this shard leaves before that is durable.
    pub(super) fn merge(
        &mut self,
        slot: Slot,
        key: &Key,
        record: &Record,
        env: &mut impl Env,
    ) -> bool {
        self.clock.observe(record.version.timestamp, env);
        let won = self.store.merge(slot, key.as_bytes(), record);
        if won {
            env.persist(Entry::Record(key.clone(), record.clone()));
            self.watch_deadlines(env);
        }
        won
    }

    /// Whether this node owns the slot, now or when the ring is final. A peer that has our ring
    /// never asks when we do not.
    pub(super) fn owns(&self, slot: Slot, env: &mut impl Env) -> bool {
        let owns = self.ring.owners(slot).position(self.config.node).is_some();
        if !owns {
            env.note(Note::NotOwner);
        }
        owns
    }
}
