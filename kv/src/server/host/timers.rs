//! A node's timers: one heap, and one task that sleeps until the earliest deadline.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    future::poll_fn,
    sync::Arc,
    task::{Poll, Waker},
    time::Duration,
};

use tokio::time::{Instant, sleep_until};

use crate::{
    core::time::Micros,
    node::{Alarm, Node, Ports, sync::locks::Mutex},
};

/// Once timers have run for this long, other tasks get a turn before the next ones fire.
const TIME_SLICE: Duration = Duration::from_millis(1);

/// The armed timers of a node.
#[derive(Debug, Default)]
pub struct Timers {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// Ordered by deadline, with a sequence number to break ties.
    armed: BinaryHeap<Reverse<(Instant, u64, Alarm)>>,
    sequence: u64,
    waker: Option<Waker>,
}

impl Inner {
    fn first(&self) -> Option<Instant> {
        self.armed.peek().map(|Reverse((at, ..))| *at)
    }
}

impl Timers {
    /// Arms a timer.
    pub fn set(&self, alarm: Alarm, after: Micros) {
        let at = Instant::now() + after.duration();
        let waker = {
            let mut inner = self.inner.lock();
            let is_first = inner.first().is_none_or(|first| at < first);
            inner.sequence += 1;
            let number = inner.sequence;
            inner.armed.push(Reverse((at, number, alarm)));
            if is_first { inner.waker.take() } else { None }
        };
        waker.into_iter().for_each(Waker::wake);
    }

    fn pop_due(&self, now: Instant) -> Option<Alarm> {
        let mut inner = self.inner.lock();
        if inner.first()? > now {
            return None;
        }
        inner.armed.pop().map(|Reverse((_, _, alarm))| alarm)
    }

    /// Fires timers as they become due. Never returns.
    pub async fn run<P: Ports>(self: Arc<Self>, node: Arc<Node<P>>) {
        let mut batch = node.batch();
        loop {
            // Only the timers that are due now: while shards work off a backlog, another one always becomes due.
            let now = Instant::now();
            while let Some(alarm) = self.pop_due(now) {
                if alarm == Alarm::BATCHES {
                    // The other sessions that are ready add their requests first.
                    tokio::task::yield_now().await;
                }
                node.timer(&mut batch, alarm);
                node.run_and_flush(&mut batch);
            }
            if now.elapsed() >= TIME_SLICE {
                tokio::task::yield_now().await;
            }
            let first = self.inner.lock().first();
            // With no timer armed, sleep until `set` wakes the task.
            let until = first.unwrap_or_else(|| Instant::now() + Duration::from_secs(3_600));
            let mut sleep = std::pin::pin!(sleep_until(until));
            poll_fn(|cx| {
                let mut inner = self.inner.lock();
                if inner.first() != first {
                    return Poll::Ready(());
                }
                inner.waker = Some(cx.waker().clone());
                drop(inner);
                sleep.as_mut().poll(cx)
            })
            .await;
        }
    }
}
