//! The limits that stop a runaway node: on the time and the effects of a step, on traffic, and on pending events.

use std::{
    cell::Cell,
    fmt::{self, Debug, Write as _},
    hash::{Hash, Hasher},
    panic::resume_unwind,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    time::Duration,
};

use crate::{check::violation::Violation, run::RUNAWAY, util::text::abridged};

/// The default number of steps in a run. A test that raises it raises the next two limits in proportion.
pub(super) const MAX_STEPS: u64 = 500_000;
/// The maximum number of effects of one step, and of pending events in a small cluster.
pub(super) const MAX_EFFECTS: u64 = 100_000;
/// The maximum traffic for each node and simulated second, in bytes of `Debug` output.
pub(super) const MAX_TRAFFIC: u64 = 16 << 20;
/// A message counts for this fraction of its size, unless it is the largest so far. Large messages are fine; growing ones are not.
const STEADY_DIVISOR: usize = 16;
/// The interval at which the watchdog polls. It counts polls, so a process that a debugger has stopped does not time out.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

thread_local! {
    /// The bytes of the messages that this thread has hashed. The event log hashes each once, so measuring is free.
    pub(super) static TRAFFIC: Cell<u64> = const { Cell::new(0) };
    pub(super) static LARGEST_MESSAGE: Cell<usize> = const { Cell::new(0) };
}

/// A message that is hashed by its `Debug` output, so that it need not implement `Hash`.
#[derive(Clone)]
pub(crate) struct Hashed<M>(pub(super) M);

impl<M: Debug> Debug for Hashed<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<M: Debug> Hash for Hashed<M> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        struct Sink<'a, H>(&'a mut H, usize);
        impl<H: Hasher> fmt::Write for Sink<'_, H> {
            fn write_str(&mut self, text: &str) -> fmt::Result {
                self.0.write(text.as_bytes());
                self.1 += text.len();
                Ok(())
            }
        }
        let mut sink = Sink(hasher, 0);
        let _ = write!(sink, "{:?}", self.0);
        let largest = LARGEST_MESSAGE.replace(LARGEST_MESSAGE.get().max(sink.1));
        let bytes = if sink.1 > largest { sink.1 } else { sink.1 / STEADY_DIVISOR };
        TRAFFIC.set(TRAFFIC.get() + bytes as u64);
    }
}

/// The progress of one run, which only its own thread writes.
#[derive(Default)]
pub(crate) struct Progress {
    /// Incremented before and after each step, so it is odd during one.
    counter: AtomicU64,
    /// The counter of a step that hung in an earlier run. This run fails instead of taking it.
    hangs_at: Option<u64>,
    /// The node and the input of the latest step, if they are kept.
    last_input: Option<Mutex<String>>,
}

impl Progress {
    pub(crate) fn new(keeps_input: bool, hangs_at: Option<u64>) -> Arc<Self> {
        let last_input = keeps_input.then(Mutex::default);
        Arc::new(Self { counter: AtomicU64::new(0), hangs_at, last_input })
    }

    /// Records the input of the next step.
    pub(super) fn record(&self, node: u32, input: &dyn Debug) {
        if let Some(last) = self.last_input.as_ref().filter(|_| !self.has_hung()) {
            *last.lock().expect("lock is not poisoned") =
                format!(". The last input of n{node}: {}", abridged(input, 160));
        }
    }

    /// Counts the start or the end of a step.
    pub(super) fn count(&self) {
        self.counter.store(self.counter.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    /// Returns whether the run has reached the step that is known to hang.
    pub(crate) fn has_hung(&self) -> bool {
        self.hangs_at.is_some_and(|at| self.counter.load(Ordering::Relaxed) >= at)
    }

    /// Adds the last input to the violation of a limit.
    pub(crate) fn explain(&self, violation: &mut Violation) {
        if let Some(last) = &self.last_input {
            violation.what += &last.lock().expect("lock is not poisoned");
        }
    }
}

/// Returns the extra weight of a message that follows `earlier` ones in its step. A sample of them counts by size, so that
/// the default limit on effects allows about 256 MiB.
pub(super) fn sampled_weight(earlier: usize, message: &dyn Debug) -> u64 {
    if earlier % 64 == 63 { abridged(message, 64 << 20).len() as u64 / 42 } else { 0 }
}

/// Returns the violation of a step with more than `limit` effects.
pub(super) fn too_many_effects(node: u32, limit: u64) -> Violation {
    let message = format!(
        "n{node} exceeded {limit} messages, timers, records and other effects in one step, where a large message counts as several"
    );
    Violation::new(RUNAWAY, message)
}

/// Returns the violation of a step that does not return.
pub(crate) fn hang() -> Violation {
    Violation::new(
        RUNAWAY,
        "a step did not return within `step_timeout`; look for an endless loop or a blocking call",
    )
}

/// A run whose step does not return.
pub(crate) struct Hung<T> {
    pub(crate) input: Arc<T>,
    /// The value for [`Progress::new`] that stops a rerun before the step.
    pub(crate) at: u64,
}

struct WatchedRun<T> {
    progress: Weak<Progress>,
    input: Weak<T>,
    /// The counter at the last poll, and how long it has had this value.
    counter: u64,
    unchanged: Duration,
}

/// The detector of steps that do not return. `T` is the input of a run.
#[derive_where::derive_where(Default)]
pub(crate) struct Watchdog<T> {
    runs: Mutex<Vec<WatchedRun<T>>>,
    /// Set once a run has hung, after which nobody waits for the job.
    pub(crate) is_abandoned: AtomicBool,
}

impl<T: Send + Sync + 'static> Watchdog<T> {
    /// Runs `job` on its own thread, until it ends or one of its steps exceeds `timeout`. A thread cannot be stopped, so
    /// one that hangs is left running.
    pub(crate) fn guard<R: Send + 'static>(
        timeout: Duration,
        job: impl FnOnce(&Arc<Self>) -> R + Send + 'static,
    ) -> Result<R, Hung<T>> {
        let (watchdog, (sender, ended)) = (Arc::<Self>::default(), mpsc::channel::<()>());
        let shared = watchdog.clone();
        let thread = std::thread::spawn(move || {
            let _sender = sender;
            job(&shared)
        });
        while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if let Some(hung) = watchdog.poll(timeout) {
                watchdog.is_abandoned.store(true, Ordering::Relaxed);
                return Err(hung);
            }
        }
        Ok(thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    }

    /// Watches a run for as long as both arguments exist.
    pub(crate) fn watch(&self, progress: &Arc<Progress>, input: &Arc<T>) {
        let (progress, input) = (Arc::downgrade(progress), Arc::downgrade(input));
        let run = WatchedRun { progress, input, counter: 0, unchanged: Duration::ZERO };
        self.runs.lock().expect("lock is not poisoned").push(run);
    }

    fn poll(&self, timeout: Duration) -> Option<Hung<T>> {
        let mut runs = self.runs.lock().expect("lock is not poisoned");
        runs.retain(|run| run.input.strong_count() > 0);
        runs.iter_mut().find_map(|run| {
            let at = run.progress.upgrade()?.counter.load(Ordering::Relaxed);
            let is_stuck = std::mem::replace(&mut run.counter, at) == at && at % 2 == 1;
            run.unchanged = if is_stuck { run.unchanged + POLL_INTERVAL } else { Duration::ZERO };
            (is_stuck && run.unchanged >= timeout)
                .then_some(Hung { input: run.input.upgrade()?, at })
        })
    }
}
