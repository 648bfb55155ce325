//! The parts that all watchdogs share. Each has its own limits, and its own response to a run that exceeds one.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// The interval at which a watchdog polls its runs.
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The time for which a measure of progress has not changed.
///
/// It counts polls instead of reading a clock, so a process that a debugger has stopped does not time out.
#[derive(Default)]
pub struct StallTimer<T> {
    progress: T,
    stalled: Duration,
}

impl<T: Copy + PartialEq> StallTimer<T> {
    /// Records the progress at a poll that comes `interval` after the last, and returns for how long it has had this value.
    pub fn poll(&mut self, progress: T, interval: Duration) -> Duration {
        self.stalled =
            if progress == self.progress { self.stalled + interval } else { Duration::ZERO };
        self.progress = progress;
        self.stalled
    }

    /// Returns the progress at the last poll.
    pub fn progress(&self) -> T {
        self.progress
    }
}

/// The runs in flight, which their own threads add and a watchdog's thread polls.
#[derive_where::derive_where(Default)]
pub struct Watchlist<R>(Mutex<BTreeMap<u64, R>>);

impl<R> Watchlist<R> {
    /// Creates an empty list.
    pub const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Lists a run until the result is dropped.
    pub fn watch(&self, run: R) -> Registration<'_, R> {
        let mut runs = self.lock();
        let id = runs.last_key_value().map_or(0, |(newest, _)| newest + 1);
        runs.insert(id, run);
        Registration { list: self, id }
    }

    /// Calls `check` with the runs, oldest first. None begins or ends meanwhile.
    pub fn poll<T>(&self, check: impl FnOnce(Vec<&mut R>) -> T) -> T {
        check(self.lock().values_mut().collect())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, R>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The entry of a run in a [`Watchlist`].
#[must_use = "the run is watched only while this exists"]
pub struct Registration<'a, R> {
    list: &'a Watchlist<R>,
    id: u64,
}

impl<R> Drop for Registration<'_, R> {
    fn drop(&mut self) {
        self.list.lock().remove(&self.id);
    }
}
