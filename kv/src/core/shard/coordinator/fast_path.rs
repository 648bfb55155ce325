//! Local requests: those that need no other node. They end in the step in which they begin, so they can borrow their bytes.
//!
//! A put is local at the only owner of its key. So is a get, and at ONE a get is local at each old owner. Whatever is
//! unusual is left to the coordinators (`put.rs`, `get.rs`): these functions do nothing then, and say so.

use crate::core::{
    env::Env,
    quorum::Level,
    record::{RecordRef, Version},
    ring::Owners,
    shard::state::Shard,
    types::{NodeId, Slot},
};

/// A put of a value without a deadline, or a get, with borrowed bytes that are within the limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Local<'a> {
    /// The slot of the key.
    pub slot: Slot,
    /// The key.
    pub key: &'a [u8],
    /// What a put writes. None: it is a get.
    pub value: Option<&'a [u8]>,
    /// What it waits for. A get at SESSION has seen nothing before.
    pub level: Level,
}

/// What a local request did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Done<'a> {
    /// The put is in the store and in the journal, under this version.
    Written(Version),
    /// The get found this value, or none.
    Found(Option<&'a [u8]>),
}

impl Local<'_> {
    /// Whether this node can do it without any other of the slot's owners.
    #[inline]
    pub fn is_local_to(&self, node: NodeId, owners: &Owners) -> bool {
        owners.are_only(node)
            || self.value.is_none() && self.level == Level::One && owners.is_old(node)
    }
}

impl Shard {
    /// Some requests come, one after the other. That changes nothing but how soon they are done.
    #[inline]
    pub fn expect_local<'a>(&self, requests: impl Iterator<Item = &'a Local<'a>>) {
        self.store.fetch(requests.map(|request| (request.slot, request.key)));
    }

    /// Does a request at once. None: nothing was done, and it has to be asked for with [`crate::core::shard::Input::Request`].
    ///
    /// No reply is made. As with any effect, nobody may be told before the journal has all entries of this shard.
    #[inline]
    pub fn local(&mut self, request: &Local<'_>, env: &mut impl Env) -> Option<Done<'_>> {
        let Local { slot, key, value, level: _ } = *request;
        if !request.is_local_to(self.config.node, self.ring.owners(slot)) {
            return None;
        }
        if value.is_none() {
            let found = self.store.find(slot, key).and_then(|record| record.value_at(env.now()));
            return Some(Done::Found(found));
        }
        let version = self.issue_version(env).ok()?;
        let record = RecordRef { key, version, value, deadline: None };
        // Behind the horizon a key without a record may have had a later tombstone.
        let is_new = version.timestamp > self.graves.horizon(slot);
        (is_new && self.store.merge_ref(slot, &record)).then(|| {
            env.persist_record(&record);
            Done::Written(version)
        })
    }
}
