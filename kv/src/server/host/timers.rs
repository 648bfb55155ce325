//! A node's timers: one heap, and one task that sleeps until the earliest deadline.

use std::{future::poll_fn, sync::Arc, task::Poll, time::Duration};

use tokio::time::{Instant, sleep_until};

use crate::{
    core::time::Micros,
    node::{Alarm, Node, Ports},
    server::shared::timer_queue::TimerQueue,
};

/// Once timers have run for this long, other tasks get a turn before the next ones fire.
const TIME_SLICE: Duration = Duration::from_millis(1);

/// The armed timers of a node.
#[derive(Debug, Default)]
pub struct Timers {
    queue: TimerQueue<Instant>,
}

impl Timers {
    /// Arms a timer.
    pub fn set(&self, alarm: Alarm, after: Micros) {
        self.queue.set(alarm, Instant::now() + after.duration());
    }

    /// Fires timers as they become due. Never returns.
    pub async fn run<P: Ports>(self: Arc<Self>, node: Arc<Node<P>>) {
        let mut batch = node.batch();
        loop {
            // Only the timers that are due now: while shards work off a backlog, another one always becomes due.
            let now = Instant::now();
            while let Some(alarm) = self.queue.pop_due(now) {
                if alarm == Alarm::Batches {
                    // The other sessions that are ready add their requests first.
                    tokio::task::yield_now().await;
                }
                node.timer(&mut batch, alarm);
                node.run_and_flush(&mut batch);
            }

            if now.elapsed() >= TIME_SLICE {
                tokio::task::yield_now().await;
            }

            let first = self.queue.first();
            // With no timer armed, sleep until `set` wakes the task.
            let until = first.unwrap_or_else(|| Instant::now() + Duration::from_secs(3_600));
            let mut sleep = std::pin::pin!(sleep_until(until));
            poll_fn(|cx| match self.queue.poll_changed(cx, first) {
                Poll::Ready(()) => Poll::Ready(()),
                Poll::Pending => sleep.as_mut().poll(cx),
            })
            .await;
        }
    }
}
