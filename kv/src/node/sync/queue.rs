//! A bounded multi-producer, single-consumer queue, from the threads that run steps to the task that writes to a
//! socket. It is built on this crate's locks, so that loom can explore its interleavings.
//!
//! Each item has a *weight*, such as the bytes of a message, which makes it *light* or *heavy*. Items keep their
//! order only within each of the two classes.

use std::{
    collections::VecDeque,
    task::{Context, Poll, Waker},
};

use super::ordered::OrderedMutex;

/// Items above this weight are dequeued a few at a time, and lighter ones overtake them, so that a small message on a
/// peer link does not wait behind megabytes.
const HEAVY: usize = 1024;
/// One poll dequeues heavy items until their total weight reaches this.
const HEAVY_WEIGHT_PER_POLL: usize = 64 * 1024;

/// Returns whether lighter items overtake one of this weight.
#[inline]
pub(crate) fn is_heavy(weight: usize) -> bool {
    weight > knob!(HEAVY)
}

/// A bounded queue that drops items when it is full, and wakes its consumer.
#[derive(Debug)]
pub struct Queue<T> {
    inner: OrderedMutex<Inner<T>>,
    /// The limit on the number of items.
    bound: usize,
    /// The limit on the total weight, and the function that weighs an item.
    max_weight: usize,
    weigh: fn(&T) -> usize,
}

/// The state under the queue's lock.
#[derive(Debug)]
struct Inner<T> {
    /// The light items.
    items: VecDeque<T>,
    /// The heavy items, each preceded by its weight.
    heavy: VecDeque<(usize, T)>,
    /// The total weight of all items.
    weight: usize,
    /// The consumer's waker, while it waits for items.
    waker: Option<Waker>,
    closing: Closing,
    /// The number of items that did not fit.
    dropped: u64,
}

/// Whether the queue was closed, and whether the consumer has seen that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Closing {
    Open,
    Requested,
    Reported,
}

impl<T> Queue<T> {
    /// Creates an empty queue that holds at most `bound` items.
    pub fn new(bound: usize) -> Self {
        Self::weighed(bound, usize::MAX, |_| 0)
    }

    /// Like [`Queue::new`], but also limits the total weight. An empty queue accepts one item of any weight.
    pub fn weighed(bound: usize, max_weight: usize, weigh: fn(&T) -> usize) -> Self {
        let inner = Inner {
            items: VecDeque::new(),
            heavy: VecDeque::new(),
            weight: 0,
            waker: None,
            closing: Closing::Open,
            dropped: 0,
        };
        Self { inner: OrderedMutex::new(inner), bound, max_weight, weigh }
    }

    /// Adds items; those beyond the bound are dropped and counted.
    pub fn push_all(&self, items: impl IntoIterator<Item = T>) {
        let waker = {
            let mut inner = self.inner.lock();
            for item in items {
                let item_weight = (self.weigh)(&item);
                let count = inner.items.len() + inner.heavy.len();
                let weight = inner.weight.saturating_add(item_weight);
                let is_overweight = count > 0 && weight > self.max_weight;
                if count >= self.bound || is_overweight {
                    inner.dropped += 1;
                    continue;
                }

                inner.weight = weight;
                if is_heavy(item_weight) {
                    inner.heavy.push_back((item_weight, item));
                } else {
                    inner.items.push_back(item);
                }
            }
            inner.waker.take()
        };

        // Wake after unlocking, because the consumer takes the lock first thing.
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Moves all light items and some heavy ones to `into`, or registers the waker if there are none. Returns false
    /// exactly once after [`Queue::close`], along with any items; later polls behave as before. Supports one consumer
    /// only.
    pub fn poll_take(&self, cx: &mut Context<'_>, into: &mut Vec<T>) -> Poll<bool> {
        let mut inner = self.inner.lock();
        self.assert_bounds(&inner);

        into.extend(inner.items.drain(..));
        let mut taken_weight = 0;
        while taken_weight < knob!(HEAVY_WEIGHT_PER_POLL)
            && let Some((item_weight, item)) = inner.heavy.pop_front()
        {
            taken_weight += item_weight;
            into.push(item);
        }
        // Only heavy items remain.
        inner.weight = inner.heavy.iter().map(|(weight, _)| weight).sum();

        if inner.closing == Closing::Requested {
            inner.closing = Closing::Reported;
            return Poll::Ready(false);
        }
        if !into.is_empty() {
            return Poll::Ready(true);
        }

        inner.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Drops all items.
    pub fn clear(&self) {
        let mut inner = self.inner.lock();
        self.assert_bounds(&inner);
        inner.items.clear();
        inner.heavy.clear();
        inner.weight = 0;
    }

    /// Asserts the bounds before items are removed, under the names that they have for a peer's queue.
    fn assert_bounds(&self, inner: &Inner<T>) {
        let items = || inner.items.iter().chain(inner.heavy.iter().map(|(_, item)| item));
        assert_bound!(PEER_QUEUE, items().count(), self.bound);
        assert_budget!(QUEUE_BYTES, items().map(self.weigh), self.max_weight);
    }

    /// Signals the consumer to finish, once. Items can still be pushed and taken afterwards.
    pub fn close(&self) {
        let waker = {
            let mut inner = self.inner.lock();
            if inner.closing == Closing::Open {
                inner.closing = Closing::Requested;
            }
            inner.waker.take()
        };

        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Returns the limit on the total weight.
    pub(crate) fn max_weight(&self) -> usize {
        self.max_weight
    }

    /// Counts an item that the consumer has dropped, because its own backlog is full.
    pub(crate) fn count_dropped(&self) {
        self.inner.lock().dropped += 1;
    }

    /// Returns the number of items dropped because the queue was full.
    pub fn dropped(&self) -> u64 {
        self.inner.lock().dropped
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, task::Wake};

    use super::*;
    use crate::node::sync::atomic::{AtomicU64, Ordering};

    struct Count(AtomicU64);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[test]
    fn full_queue_counts_drops_and_wakes_consumer_once() {
        let queue = Queue::new(2);
        let count = Arc::new(Count(AtomicU64::new(0)));
        let waker = Waker::from(count.clone());
        let mut taken = Vec::new();
        assert!(queue.poll_take(&mut Context::from_waker(&waker), &mut taken).is_pending());

        queue.push_all([1, 2, 3]);
        queue.push_all([4]);
        assert_eq!(count.0.load(Ordering::SeqCst), 1);
        assert_eq!(queue.dropped(), 2);

        let ready = queue.poll_take(&mut Context::from_waker(&waker), &mut taken);
        assert_eq!((ready, taken), (Poll::Ready(true), vec![1, 2]));
    }

    #[test]
    fn weight_limit_admits_light_items_or_one_heavy_item() {
        let queue = Queue::weighed(9, 10, |item: &usize| *item);
        queue.push_all([20, 1]);
        let mut cx = Context::from_waker(Waker::noop());
        let mut taken = Vec::new();
        let _ = queue.poll_take(&mut cx, &mut taken);
        assert_eq!((&taken[..], queue.dropped()), (&[20][..], 1));

        queue.push_all([4, 6, 1, 0]);
        taken.clear();
        let _ = queue.poll_take(&mut cx, &mut taken);
        assert_eq!((&taken[..], queue.dropped()), (&[4, 6, 0][..], 2));
    }

    #[test]
    fn light_items_overtake_heavy_items() {
        const MANY: usize = HEAVY_WEIGHT_PER_POLL;
        let queue = Queue::weighed(9, 3 * MANY, |item: &usize| *item);
        let mut cx = Context::from_waker(Waker::noop());
        let mut taken = Vec::new();
        queue.push_all([MANY + 1, 1, MANY + 2, MANY + 3]);
        assert_eq!(queue.dropped(), 1, "the total weight exceeds the limit");

        let mut take = |wanted: &[usize]| {
            assert_eq!(queue.poll_take(&mut cx, &mut taken), Poll::Ready(true));
            assert_eq!(taken, wanted);
            taken.clear();
        };
        take(&[1, MANY + 1]);

        queue.push_all([2, HEAVY + 4, HEAVY + 5]);
        take(&[2, MANY + 2]);
        take(&[HEAVY + 4, HEAVY + 5]);
        assert!(queue.poll_take(&mut cx, &mut taken).is_pending());
    }

    #[test]
    fn close_is_reported_once_and_queue_stays_usable() {
        let queue = Queue::new(2);
        let mut taken = Vec::new();
        let mut cx = Context::from_waker(Waker::noop());

        queue.push_all([1]);
        queue.close();
        assert_eq!(queue.poll_take(&mut cx, &mut taken), Poll::Ready(false));
        assert_eq!(std::mem::take(&mut taken), [1]);

        queue.close();
        assert!(queue.poll_take(&mut cx, &mut taken).is_pending());

        queue.push_all([2]);
        assert_eq!((queue.poll_take(&mut cx, &mut taken), taken), (Poll::Ready(true), vec![2]));
    }
}
