//! The number of the process's pauses. A connection runs no command once that has changed, even between memberships.

use crate::{
    core::time::Micros,
    node::{
        pause::detector::{PauseDetector, Times},
        sync::atomic::{AtomicU64, Ordering},
    },
    server::shared::signal::Signal,
};

/// Detects and counts pauses.
pub struct PauseCounter {
    detector: PauseDetector,
    count: AtomicU64,
    paused: Signal,
}

impl PauseCounter {
    /// Creates a counter of the gaps longer than `threshold`, starting at `times`.
    pub fn new(threshold: Micros, times: Times) -> Self {
        let detector = PauseDetector::new(threshold, times);
        Self { detector, count: AtomicU64::new(0), paused: Signal::default() }
    }

    /// Returns the number of pauses detected so far.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    /// Reads the clocks, and returns a count that includes every pause before the call. One caller reports each pause.
    pub fn poll(&self, read: impl Fn() -> Times, report: impl FnOnce(Micros)) -> u64 {
        self.detector.check(read, |length| {
            report(length);
            self.count.fetch_add(1, Ordering::AcqRel);
            self.paused.raise();
        });
        self.count()
    }

    /// Waits for a pause since the last wait. Supports one task only.
    pub async fn paused(&self) {
        self.paused.wait().await;
    }
}
