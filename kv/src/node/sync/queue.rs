//! A bounded queue with a wake-up: from whatever thread runs a step to the task that writes to a
//! socket. Ours, on the facade's mutex, so that every interleaving of it can be explored.

use std::{
    collections::VecDeque,
    task::{Context, Poll, Waker},
};

use super::locks::Mutex;

/// Items that weigh more leave a few at a time, and others overtake them: on a link, a small message does not wait until
/// megabytes have left.
const HEAVY: usize = 1024;
/// So many of them leave at a time, until they weigh so much together.
const HEAVY_AT_ONCE: usize = 64 * 1024;

/// A queue.
#[derive(Debug)]
pub struct Queue<T> {
    inner: Mutex<Inner<T>>,
    bound: usize,
    /// What all items may weigh together, and what weighs one.
    most_weight: usize,
    weigh: fn(&T) -> usize,
}

#[derive(Debug)]
struct Inner<T> {
    items: VecDeque<T>,
    /// Those that are heavy, and what each weighs.
    heavy: VecDeque<(usize, T)>,
    /// Of all.
    weight: usize,
    waker: Option<Waker>,
    closing: Closing,
    dropped: u64,
}

/// Whether whoever takes was asked to end, and knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Closing {
    Open,
    Asked,
    Told,
}

impl<T> Queue<T> {
    /// An empty queue that holds at most `bound` items.
    pub fn new(bound: usize) -> Self {
        Self::weighed(bound, usize::MAX, |_| 0)
    }

    /// The same, and together they weigh no more than this: but for one that is alone.
    pub fn weighed(bound: usize, most_weight: usize, weigh: fn(&T) -> usize) -> Self {
        let (items, heavy) = (VecDeque::new(), VecDeque::new());
        let closing = Closing::Open;
        let inner = Inner { items, heavy, weight: 0, waker: None, closing, dropped: 0 };
        Self { inner: Mutex::new(inner), bound, most_weight, weigh }
    }

    /// Adds items; those beyond the bound are dropped and counted.
    pub fn push_all(&self, items: impl IntoIterator<Item = T>) {
        let waker = {
            let mut inner = self.inner.lock();
            for item in items {
                let (own, count) = ((self.weigh)(&item), inner.items.len() + inner.heavy.len());
                let weight = inner.weight.saturating_add(own);
                if count >= self.bound || (count > 0 && weight > self.most_weight) {
                    inner.dropped += 1;
                    continue;
                }
                inner.weight = weight;
                if own > HEAVY {
                    inner.heavy.push_back((own, item));
                } else {
                    inner.items.push_back(item);
                }
            }
            inner.waker.take()
        };
        // Woken without the lock: the one that wakes up takes it.
        waker.into_iter().for_each(Waker::wake);
    }

    /// Takes all items but the heavy ones, and some of those; or waits for some. False once after the queue was closed, with
    /// what it held then; what comes later is waited for and taken as before. For one taker.
    pub fn poll_take(&self, cx: &mut Context<'_>, into: &mut Vec<T>) -> Poll<bool> {
        let mut inner = self.inner.lock();
        into.extend(inner.items.drain(..));
        let mut weight = 0;
        while weight < HEAVY_AT_ONCE
            && let Some((own, item)) = inner.heavy.pop_front()
        {
            weight += own;
            into.push(item);
        }
        inner.weight = inner.heavy.iter().map(|(weight, _)| weight).sum();
        if inner.closing == Closing::Asked {
            inner.closing = Closing::Told;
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
        inner.items.clear();
        inner.heavy.clear();
        inner.weight = 0;
    }

    /// Asks whoever takes to end, once. What is still to come can be pushed and taken.
    pub fn close(&self) {
        let waker = {
            let mut inner = self.inner.lock();
            if inner.closing == Closing::Open {
                inner.closing = Closing::Asked;
            }
            inner.waker.take()
        };
        waker.into_iter().for_each(Waker::wake);
    }

    /// How many items were dropped because the queue was full.
    pub fn dropped(&self) -> u64 {
        self.inner.lock().dropped
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
        task::Wake,
    };

    use super::*;

    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[test]
    fn a_full_queue_drops_and_counts_and_a_waiting_taker_is_woken_once() {
        let queue = Queue::new(2);
        let count = Arc::new(Count(AtomicUsize::new(0)));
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
    fn a_queue_holds_what_weighs_little_or_one_item_that_weighs_much() {
        let queue = Queue::weighed(9, 10, |item: &usize| *item);
        queue.push_all([20, 1]);
        let (mut cx, mut taken) = (Context::from_waker(Waker::noop()), Vec::new());
        let _ = queue.poll_take(&mut cx, &mut taken);
        assert_eq!((&taken[..], queue.dropped()), (&[20][..], 1));
        queue.push_all([4, 6, 1, 0]);
        taken.clear();
        let _ = queue.poll_take(&mut cx, &mut taken);
        assert_eq!((&taken[..], queue.dropped()), (&[4, 6, 0][..], 2));
    }

    #[test]
    fn heavy_items_leave_a_few_at_a_time_and_others_overtake_them() {
        const MANY: usize = HEAVY_AT_ONCE;
        let queue = Queue::weighed(9, 3 * MANY, |item: &usize| *item);
        let (mut cx, mut taken) = (Context::from_waker(Waker::noop()), Vec::new());
        queue.push_all([MANY + 1, 1, MANY + 2, MANY + 3]);
        assert_eq!(queue.dropped(), 1, "they are too much together");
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
    fn a_closed_queue_says_so_once_with_what_it_holds_and_then_waits_for_what_is_to_come() {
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
