//! A look at the records of some slots, a page after the other: for backups, and for clients that ask what is where.

use std::ops::RangeInclusive;

use crate::{
    core::{
        record::Record,
        ring::slot_of,
        store::Room,
        types::{Epoch, Key, Slot},
    },
    node::{io::ports::Ports, state::Node},
};

/// Bytes of keys and values in a page, about: its answer is built at once.
const PAGE_BYTES: usize = 1024 * 1024;

/// Some of the records that a node holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The epoch at which the node held all of them.
    pub epoch: Epoch,
    /// The records, ascending by slot, and by key within one.
    pub records: Vec<(Key, Record)>,
    /// Nothing follows.
    pub is_last: bool,
}

/// A newer ring is on its way through a node's shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the ring is changing on this node just now; ask again")]
pub struct RingMoves;

impl<P: Ports> Node<P> {
    /// The next records of some slots behind a key: `most` of them at most, which is not zero. While the ring
    /// changes, these are records of slots that this node owned before the change. Each slot is looked at under its
    /// shard's lock. What is there may not be on this node's disk yet.
    ///
    /// # Errors
    ///
    /// The shards are not at the same epoch.
    pub fn page(
        &self,
        slots: RangeInclusive<u16>,
        after: Option<&Key>,
        most: usize,
    ) -> Result<Page, RingMoves> {
        let slot_of = |key: &Key| slot_of(key.as_bytes(), self.ring_size).0;
        let first = after.map_or(0, slot_of).max(*slots.start());
        let last = (*slots.end()).min(self.ring_size - 1);
        let mut page = Page { epoch: self.oldest_epoch(), records: Vec::new(), is_last: true };
        let mut room = Room { records: most, bytes: PAGE_BYTES };
        for slot in first..=last {
            let after = after.filter(|key| slot_of(key) == slot);
            let shard = self.shard_of(Slot(slot));
            let (epoch, (records, is_last)) = self.inspect(shard, |shard| {
                // What it holds of other slots may have been deleted since.
                let page = match shard.is_old_owner(Slot(slot)) {
                    true => shard.page(Slot(slot), after, &mut room),
                    false => (Vec::new(), true),
                };
                (shard.epoch(), page)
            });
            if epoch != page.epoch {
                return Err(RingMoves);
            }
            page.records.extend(records);
            if !is_last {
                page.is_last = false;
                break;
            }
        }
        Ok(page)
    }

    /// How many keys with a value this node has of a slot.
    pub fn live_in(&self, slot: Slot) -> usize {
        self.inspect(self.shard_of(slot), |shard| shard.live_in(slot))
    }

    /// Some of the keys with a value that this node has of a slot: the first so many, ascending.
    pub fn keys_in(&self, slot: Slot, most: usize) -> Vec<Key> {
        let shard = self.shard_of(slot);
        let (mut keys, mut after, mut is_last) = (Vec::new(), None, most == 0);
        let now = self.ports.now();
        while !is_last && keys.len() < most {
            let (live, upto) =
                self.inspect(shard, |s| s.live_keys(slot, after.as_ref(), most, now));
            keys.extend(live.into_iter().take(most - keys.len()));
            is_last = upto.is_none();
            after = upto;
        }
        keys
    }
}
