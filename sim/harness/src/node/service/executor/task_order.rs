//! The seeded order of a node's ready tasks.
//!
//! Tokio has no way to choose the next task, so the order is imposed through its cooperative budget: a task that is polled
//! without budget yields at its first await on a timer, channel, lock or stream, and goes to the back of the queue. Tokio may
//! make any such await yield, so correct code expects it. The code before a new task's first await cannot be reordered.

use std::{
    task::{Context, Poll, Waker},
    time::Duration,
};

use sim_engine::{explore::swarm::pick, util::random::Random};
use tokio::task::{Id, coop::poll_proceed};

/// The budget with which tokio polls a task.
const FULL_BUDGET: u32 = 128;
/// The most ready awaits that a task passes before it is preempted.
const MAX_PARTIAL_BUDGET: u32 = 3;
/// The binary logarithm of the longest delay of a task, in microseconds.
const MAX_DELAY_EXPONENT: u32 = 14;
/// The maximum number of tasks that are delayed at a time. Each is polled in every step.
const MAX_DELAYED: usize = 8;

struct DelayedTask {
    id: Id,
    until: Duration,
    /// Whether it has been polled since a task that is not delayed last was.
    is_polled: bool,
}

pub(super) struct TaskOrder {
    random: Random,
    /// The chance that a poll is cut short, in percent. A third of those also delay the task.
    percent: u32,
    now: Duration,
    delayed: Vec<DelayedTask>,
    /// Whether the queue has gone round once with only delayed tasks.
    is_stalled: bool,
}

impl TaskOrder {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, "task order");
        let percent = pick(&[5, 15, 40], &mut random);
        Self { random, percent, now: Duration::ZERO, delayed: Vec::new(), is_stalled: false }
    }

    pub(super) fn begin_step(&mut self, now: Duration) {
        self.now = now;
        self.delayed.retain(|task| task.until > now);
        self.record_progress();
    }

    fn record_progress(&mut self) {
        self.is_stalled = false;
        for task in &mut self.delayed {
            task.is_polled = false;
        }
    }

    /// Sets the budget of the task that is about to be polled.
    pub(super) fn before_poll(&mut self, id: Id) {
        if let Some(task) = self.delayed.iter_mut().find(|task| task.id == id) {
            // A second poll without progress in between means that the queue has gone round.
            self.is_stalled = std::mem::replace(&mut task.is_polled, true);
            return reduce_budget_to(0);
        }

        self.record_progress();
        if self.random.random_range(0..100) >= self.percent {
            return;
        }

        // Most races are at the await that has just become ready.
        let is_partial = self.random.random_bool(0.3);
        let budget = if is_partial { self.random.random_range(1..=MAX_PARTIAL_BUDGET) } else { 0 };
        reduce_budget_to(budget);

        if self.random.random_range(0..3_u32) == 0 && self.delayed.len() < MAX_DELAYED {
            let delay =
                Duration::from_micros(1 << self.random.random_range(0..=MAX_DELAY_EXPONENT));
            self.delayed.push(DelayedTask { id, until: self.now + delay, is_polled: false });
        }
    }

    /// If only delayed tasks are ready, returns when the first of them resumes.
    pub(super) fn stalled_until(&self) -> Option<Duration> {
        self.delayed.iter().map(|task| task.until).min().filter(|_| self.is_stalled)
    }
}

fn reduce_budget_to(budget: u32) {
    let mut context = Context::from_waker(Waker::noop());
    for _ in budget..FULL_BUDGET {
        if let Poll::Ready(unit) = poll_proceed(&mut context) {
            unit.made_progress();
        }
    }
}
