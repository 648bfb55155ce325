//! A priority queue for times: a timing wheel, with a sorted list for the present tick and a heap for the far future.
//!
//! Most of what a simulation queues comes within seconds. It lies unsorted in the bucket of its tick, and is sorted only
//! among the few items of that tick.
//!
//! Source: Varghese and Lauck, "Hashed and Hierarchical Timing Wheels" (1987).

use std::{cmp::Reverse, collections::BinaryHeap};

use slab::Slab;

/// The length of a tick.
const TICK_US: u64 = 1_024;
/// Buckets of the wheel: a turn takes four seconds.
const BUCKETS: usize = 4_096;

/// When an item comes, its number among all that were ever queued, and where it is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    at: u64,
    order: u64,
    place: u32,
}

/// Items in the order of their times. Those of one time are in the order in which they were queued.
pub(crate) struct Wheel<T> {
    items: Slab<T>,
    order: u64,
    /// The tick that the wheel is at.
    tick: u64,
    /// All items up to the end of that tick. The next one is the last.
    near: Vec<Rank>,
    /// For each bucket: whether it has items, and the place of the last one.
    filled: [u64; BUCKETS / 64],
    last: Vec<u32>,
    /// For the place of each item in a bucket: its rank, and the place of the item before it.
    links: Vec<(Rank, Option<u32>)>,
    /// Items that were a turn or more ahead when they were queued.
    far: BinaryHeap<Reverse<Rank>>,
}

impl<T> Default for Wheel<T> {
    fn default() -> Self {
        Self {
            items: Slab::new(),
            order: 0,
            tick: 0,
            near: Vec::new(),
            filled: [0; BUCKETS / 64],
            last: vec![0; BUCKETS],
            links: Vec::new(),
            far: BinaryHeap::new(),
        }
    }
}

impl<T> Wheel<T> {
    /// Queues an item for a time, in microseconds.
    #[inline]
    pub(crate) fn push(&mut self, at: u64, item: T) {
        let place = u32::try_from(self.items.insert(item)).expect("the items fit into memory");
        self.file(at, place);
    }

    #[inline(never)]
    fn file(&mut self, at: u64, place: u32) {
        self.order += 1;
        let rank = Rank { at, order: self.order, place };
        let tick = at / TICK_US;
        if tick <= self.tick {
            let later = self.near.partition_point(|other| other.at > at);
            return self.near.insert(later, rank);
        }
        if tick - self.tick >= BUCKETS as u64 {
            return self.far.push(Reverse(rank));
        }
        let (bucket, place) = (bucket_of(tick), rank.place as usize);
        let link = (rank, self.last_in(bucket));
        if self.links.len() <= place {
            self.links.resize(place + 1, link);
        }
        self.links[place] = link;
        self.last[bucket] = rank.place;
        self.filled[bucket / 64] |= 1 << (bucket % 64);
    }

    fn last_in(&self, bucket: usize) -> Option<u32> {
        (self.filled[bucket / 64] >> (bucket % 64) & 1 == 1).then_some(self.last[bucket])
    }

    /// When the next item comes.
    #[inline]
    pub(crate) fn next_at(&mut self) -> Option<u64> {
        if self.near.is_empty() {
            self.turn();
        }
        self.near.last().map(|rank| rank.at)
    }

    /// The next item, with its time.
    #[inline]
    pub(crate) fn peek(&mut self) -> Option<(u64, &T)> {
        self.next_at()?;
        self.near.last().map(|rank| (rank.at, &self.items[rank.place as usize]))
    }

    /// Takes out the item that [`Self::peek`] showed. Items are large: in an `Option`, with its time, each would be copied twice more.
    #[inline]
    pub(crate) fn take(&mut self) -> T {
        self.items.remove(self.near.pop().expect("an item was shown").place as usize)
    }

    /// Goes on to the next tick that has items.
    fn turn(&mut self) {
        let far = self.far.peek().map(|Reverse(rank)| rank.at / TICK_US);
        let Some(tick) = self.next_filled().into_iter().chain(far).min() else { return };
        self.tick = tick;
        let bucket = bucket_of(tick);
        let mut next = self.last_in(bucket);
        self.filled[bucket / 64] &= !(1 << (bucket % 64));
        while let Some(place) = next {
            let (rank, before) = self.links[place as usize];
            self.near.push(rank);
            next = before;
        }
        while self.far.peek().is_some_and(|Reverse(rank)| rank.at / TICK_US == tick) {
            self.near.extend(self.far.pop().map(|Reverse(rank)| rank));
        }
        self.near.sort_unstable_by_key(|rank| Reverse(*rank));
    }

    /// The next tick whose bucket has items.
    fn next_filled(&self) -> Option<u64> {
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
    use crate::{random::Random, swarm::pick};

    fn pop<T>(wheel: &mut Wheel<T>) -> Option<(u64, T)> {
        Some((wheel.peek()?.0, wheel.take()))
    }

    #[test]
    fn items_come_in_the_order_of_a_sorted_set() {
        const TURN_US: u64 = TICK_US * BUCKETS as u64;
        let delays = [0, 1, TICK_US, 63 * TICK_US, TURN_US - TICK_US, TURN_US, 3 * TURN_US];
        for seed in 0..50 {
            let random = &mut Random::new(seed, "wheel");
            let (mut wheel, mut sorted, mut now) = (Wheel::default(), BTreeSet::new(), 0);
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
                // A look turns the wheel, and what is queued then may be before its tick.
                if random.random_bool(0.3) {
                    assert_eq!(wheel.next_at(), sorted.first().map(|(at, _)| *at), "seed {seed}");
                }
            }
            assert!(std::iter::from_fn(|| pop(&mut wheel)).eq(sorted), "seed {seed}");
        }
    }
}
