//! A priority queue keyed by time: a timing wheel, with one heap for the current tick and one for the far
//! future.
//!
//! Most simulation events are due within seconds. Such an event stays unsorted in the bucket of its tick, and is sorted
//! only against the few others in that tick.
//!
//! Source: Varghese and Lauck, "Hashed and Hierarchical Timing Wheels" (1987).

use std::{cmp::Reverse, collections::BinaryHeap};

/// The length of a tick.
const TICK_US: u64 = 1_024;
/// The number of buckets. One revolution takes about four seconds.
const BUCKETS: usize = 4_096;

/// An item's sort key (due time, then insertion order), and its index in `items`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SortKey {
    at: u64,
    order: u64,
    index: u32,
}

/// An item with the fields that advancing the wheel reads, so that a small item shares their cache line.
struct Queued<T> {
    at: u64,
    order: u64,
    /// The index of the previous item in the same bucket.
    prev: Option<u32>,
    item: Option<T>,
}

/// A queue of items in time order. Items with equal times are in insertion order.
pub(crate) struct Wheel<T> {
    items: Vec<Queued<T>>,
    /// The unused indices of `items`.
    free: Vec<u32>,
    /// The number of items ever queued, which breaks ties between equal times.
    order: u64,
    /// The current tick.
    tick: u64,
    /// All items due by the end of the current tick. A message storm makes them many.
    near: BinaryHeap<Reverse<SortKey>>,
    /// A bitmap of the non-empty buckets. `last` has the index of each bucket's last item.
    filled: [u64; BUCKETS / 64],
    last: Box<[u32; BUCKETS]>,
    /// Items that were at least one revolution ahead when they were queued.
    far: BinaryHeap<Reverse<SortKey>>,
}

impl<T> Default for Wheel<T> {
    fn default() -> Self {
        Self {
            items: Vec::new(),
            free: Vec::new(),
            order: 0,
            tick: 0,
            near: BinaryHeap::new(),
            filled: [0; BUCKETS / 64],
            last: Box::new([0; BUCKETS]),
            far: BinaryHeap::new(),
        }
    }
}

impl<T> Wheel<T> {
    /// Queues an item for the time `at`, in microseconds. Inlined so that the item is constructed in place: copying a
    /// value that was just written field by field causes a store-forwarding stall.
    #[inline(always)]
    pub(crate) fn push(&mut self, at: u64, item: T) {
        // The slot is empty, so skip the drop check.
        std::mem::forget(self.allocate(at).replace(item));
    }

    /// Allocates and links a slot for an item that is due at `at`.
    fn allocate(&mut self, at: u64) -> &mut Option<T> {
        let index = self.free.pop().unwrap_or_else(|| {
            self.items.push(Queued { at, order: 0, prev: None, item: None });
            u32::try_from(self.items.len() - 1).expect("the items fit into memory")
        });

        self.order += 1;
        let prev = self.link(SortKey { at, order: self.order, index });
        let queued = &mut self.items[index as usize];
        queued.at = at;
        queued.order = self.order;
        queued.prev = prev;
        &mut queued.item
    }

    /// Links an item into its bucket. Returns the index of the previous item in that bucket.
    #[inline]
    fn link(&mut self, key: SortKey) -> Option<u32> {
        let tick = key.at / TICK_US;
        if tick <= self.tick || tick - self.tick >= BUCKETS as u64 {
            self.insert_outside_wheel(key);
            return None;
        }

        // A bucket is a linked list through `items`, so it needs no allocation of its own.
        let bucket = bucket_of(tick);
        let prev = self.last_in(bucket);
        self.last[bucket] = key.index;
        self.filled[bucket / 64] |= 1 << (bucket % 64);
        prev
    }

    /// Inserts an item that is too near or too far for the buckets.
    fn insert_outside_wheel(&mut self, key: SortKey) {
        if key.at / TICK_US > self.tick {
            self.far.push(Reverse(key));
        } else {
            self.near.push(Reverse(key));
        }
    }

    fn last_in(&self, bucket: usize) -> Option<u32> {
        (self.filled[bucket / 64] >> (bucket % 64) & 1 == 1).then_some(self.last[bucket])
    }

    /// Returns the number of queued items.
    pub(crate) fn len(&self) -> usize {
        self.items.len() - self.free.len()
    }

    /// Returns the due time of the next item.
    #[inline]
    pub(crate) fn next_at(&mut self) -> Option<u64> {
        if self.near.is_empty() {
            self.advance();
        }
        self.near.peek().map(|Reverse(key)| key.at)
    }

    /// Removes the item whose time [`Self::next_at`] returned.
    #[inline(always)]
    pub(crate) fn take(&mut self) -> T {
        let Reverse(SortKey { index, .. }) = self.near.pop().expect("there is a next item");
        self.free.push(index);
        self.items[index as usize].item.take().expect("a queued slot holds an item")
    }

    /// Advances to the next tick that has items.
    fn advance(&mut self) {
        // Far items never move into buckets, so the next tick is the earlier of the wheel's and the far heap's.
        let far = self.far.peek().map(|Reverse(key)| key.at / TICK_US);
        let Some(tick) = self.next_filled().into_iter().chain(far).min() else { return };
        self.tick = tick;

        // The bucket holds items of this tick only, because the wheel spans less than one revolution. The heap sorts
        // them.
        let bucket = bucket_of(tick);
        let mut next = self.last_in(bucket);
        self.filled[bucket / 64] &= !(1 << (bucket % 64));
        while let Some(index) = next {
            let Queued { at, order, prev, .. } = self.items[index as usize];
            self.near.push(Reverse(SortKey { at, order, index }));
            next = prev;
        }

        while self.far.peek().is_some_and(|Reverse(key)| key.at / TICK_US == tick) {
            self.near.extend(self.far.pop());
        }
    }

    /// Returns the next tick whose bucket is not empty.
    fn next_filled(&self) -> Option<u64> {
        // The bitmap is scanned a word at a time, which skips up to 64 empty buckets.
        let mut tick = self.tick;
        while tick - self.tick < BUCKETS as u64 {
            let ahead = self.filled[bucket_of(tick) / 64] >> (tick % 64);
            if ahead != 0 {
                return Some(tick + u64::from(ahead.trailing_zeros()));
            }
            tick += 64 - tick % 64;
        }
        None
    }
}

fn bucket_of(tick: u64) -> usize {
    (tick % BUCKETS as u64) as usize
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{explore::swarm::pick, util::random::Random};

    fn pop<T>(wheel: &mut Wheel<T>) -> Option<(u64, T)> {
        Some((wheel.next_at()?, wheel.take()))
    }

    #[test]
    fn wheel_pops_in_the_same_order_as_a_sorted_set() {
        const TURN_US: u64 = TICK_US * BUCKETS as u64;
        let delays = [0, 1, TICK_US, 63 * TICK_US, TURN_US - TICK_US, TURN_US, 3 * TURN_US];

        for seed in 0..50 {
            let random = &mut Random::new(seed, "wheel");
            let mut wheel = Wheel::default();
            let mut sorted = BTreeSet::new();
            let mut now = 0;
            let share = pick(&[0.4, 0.5, 0.7], random);

            for number in 0..2_000 {
                if random.random_bool(share) {
                    let spread = pick(&delays, random);
                    let at = now + pick(&delays, random) + random.random_range(0..=spread);
                    wheel.push(at, number);
                    sorted.insert((at, number));
                } else {
                    let next = sorted.pop_first();
                    assert_eq!(pop(&mut wheel), next, "seed {seed}");
                    now = next.map_or(now, |(at, _)| at);
                }

                // Peeking advances the wheel, so a later push may be due before the current tick.
                if random.random_bool(0.3) {
                    assert_eq!(wheel.next_at(), sorted.first().map(|(at, _)| *at), "seed {seed}");
                }
            }

            assert!(std::iter::from_fn(|| pop(&mut wheel)).eq(sorted), "seed {seed}");
        }
    }
}
