//! The fast path for local requests, which need no other node. They complete within one step, so they can borrow their
//! bytes.
//!
//! Puts and gets are local at a key's only replica. At ONE, a get is also local at any old replica. In every other case
//! the fast path writes nothing and returns `None`, and the request goes to the general coordinator (`put.rs`,
//! `get.rs`).

use crate::core::{
    env::Env,
    quorum::Level,
    record::{RecordRef, Version},
    ring::Owners,
    shard::state::Shard,
    types::{NodeId, Slot},
};

/// A fast-path request: a get, or a put without a TTL. Its borrowed key and value must be within the size limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalRequest<'a> {
    /// The slot of the key.
    pub slot: Slot,
    /// The key.
    pub key: &'a [u8],
    /// The value to put, or `None` for a get.
    pub value: Option<&'a [u8]>,
    /// The consistency level. A get at SESSION must have no minimum version.
    pub level: Level,
}

/// The outcome of a fast-path request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalOutcome<'a> {
    /// The put was stored and journaled under this version.
    Written(Version),
    /// The value that the get found, if any.
    Found(Option<&'a [u8]>),
}

impl LocalRequest<'_> {
    /// Returns whether `node` can serve the request without any other replica.
    #[inline]
    pub fn is_local_to(&self, node: NodeId, owners: &Owners) -> bool {
        owners.are_only(node)
            || self.value.is_none() && self.level == Level::One && owners.is_old(node)
    }
}

impl Shard {
    /// Prefetches the records that a batch of requests will access. This affects only performance.
    #[inline]
    pub fn prefetch_local<'a>(&self, requests: impl Iterator<Item = &'a LocalRequest<'a>>) {
        self.prefetch_keys(requests.map(|request| (request.slot, request.key)));
    }

    /// The same, for keys with their slots.
    #[inline]
    pub(crate) fn prefetch_keys<'a>(&self, keys: impl Iterator<Item = (Slot, &'a [u8])>) {
        self.store.prefetch(keys);
    }

    /// Executes a request immediately. Returns `None` if nothing was applied, in which case the caller must submit it
    /// as a [`crate::core::shard::Input::Request`].
    ///
    /// No reply is emitted. As with any output, the caller must hold back the outcome until all of this shard's journal
    /// entries are durable.
    #[inline]
    pub fn local(
        &mut self,
        request: &LocalRequest<'_>,
        env: &mut impl Env,
    ) -> Option<LocalOutcome<'_>> {
        let LocalRequest { slot, key, value, level: _ } = *request;
        if !request.is_local_to(self.config.node, self.ring.owners(slot)) {
            return None;
        }

        if value.is_none() {
            let record = self.store.find(slot, key);
            let found = record.and_then(|record| record.value_at(env.now()));
            if found.is_none() && record.is_some_and(|record| record.is_live()) {
                self.guard.check_expired_read(env).ok()?;
            }
            return Some(LocalOutcome::Found(found));
        }

        let version = self.issue_version(env).ok()?;
        let record = RecordRef { key, version, value, deadline: None };
        // At or below the GC horizon, an absent key may have had a newer tombstone.
        let is_above_horizon = version.timestamp > self.gc.horizon(slot);
        (is_above_horizon && self.store.merge_ref(slot, &record)).then(|| {
            env.persist_record(&record);
            LocalOutcome::Written(version)
        })
    }
}
