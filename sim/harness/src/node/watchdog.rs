//! The watchdog, which detects a run whose thread does not go on: in an endless step, in an endless destructor, or parked
//! where it would abort the process.

use std::{
    fmt::Debug,
    panic::resume_unwind,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    time::Duration,
};

use crate::{
    check::violation::Violation,
    run::RUNAWAY,
    util::{
        panics::{AbortTrap, Panic, ignore_panic, trap_aborts},
        text::abridged,
    },
    world::INVARIANT,
};

/// The interval at which the watchdog polls. It counts polls, so a process that a debugger has stopped does not time out.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A step that does not return. A rerun fails with its violation instead of taking it.
#[derive(Clone)]
pub(crate) struct FatalStep {
    /// The counter of the run's [`Progress`] during the step.
    counter: u64,
    /// The step's first panic, if a second one would abort the process.
    panic: Option<Panic>,
}

impl FatalStep {
    /// Returns the violation. `node` is the subject of its sentence.
    pub(crate) fn violation(&self, node: &str) -> Violation {
        let Some(panic) = &self.panic else {
            return Violation::new(
                RUNAWAY,
                "a step did not return within `step_timeout`; look for an endless loop or a blocking call",
            );
        };
        let message = format!(
            "{node} panicked: {panic}\nA destructor then panicked too, which aborts a process, so the scenario is not shrunk"
        );
        Violation::new(INVARIANT, message)
    }
}

/// The progress of one run, which only its own thread writes.
#[derive(Default)]
pub(crate) struct Progress {
    /// Incremented before and after each step and each drop of a process, so it is odd during one.
    counter: AtomicU64,
    is_dropping: AtomicBool,
    abort_trap: AbortTrap,
    /// The step that did not return in an earlier run.
    fatal_step: Option<FatalStep>,
    /// The node and the input of the latest step, if they are kept.
    last_input: Option<Mutex<String>>,
    /// Whether a process that stops is leaked, because its destructors did not return in an earlier run.
    pub(super) skips_destructors: bool,
}

impl Progress {
    pub(crate) fn new(
        keeps_input: bool,
        fatal_step: Option<FatalStep>,
        skips_destructors: bool,
    ) -> Arc<Self> {
        let last_input = keeps_input.then(Mutex::default);
        Arc::new(Self { fatal_step, last_input, skips_destructors, ..Self::default() })
    }

    /// Makes the current thread report to the watchdog, where it would abort the process.
    pub(crate) fn trap_aborts(&self) {
        trap_aborts(&self.abort_trap);
    }

    /// Records the input of the next step.
    pub(super) fn record(&self, node: u32, input: &dyn Debug) {
        if let Some(last) = self.last_input.as_ref().filter(|_| self.reached().is_none()) {
            *last.lock().expect("lock is not poisoned") =
                format!(". The last input of n{node}: {}", abridged(input, 160));
        }
    }

    /// Counts the start or the end of a step.
    pub(super) fn count(&self) {
        self.counter.store(self.counter.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    /// Drops a process. A real crash runs no destructor, so nothing that they do may fail the run.
    pub(super) fn drop_process(&self, drop: impl FnOnce()) {
        self.is_dropping.store(true, Ordering::Relaxed);
        self.count();
        ignore_panic(drop);
        self.count();
        self.is_dropping.store(false, Ordering::Relaxed);
    }

    /// Returns the step that is known not to return, if the run has reached it.
    pub(crate) fn reached(&self) -> Option<&FatalStep> {
        self.fatal_step.as_ref().filter(|step| self.counter.load(Ordering::Relaxed) >= step.counter)
    }

    /// Adds the last input to the violation of a limit.
    pub(crate) fn explain(&self, violation: &mut Violation) {
        if let Some(last) = &self.last_input {
            violation.what += &last.lock().expect("lock is not poisoned");
        }
    }
}

/// A run that does not go on.
pub(crate) struct Hung<T> {
    pub(crate) input: Arc<T>,
    pub(crate) step: FatalStep,
    /// Whether the step is the drop of a process.
    pub(crate) is_in_destructor: bool,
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
            let progress = run.progress.upgrade()?;
            let panic = progress.abort_trap.get().cloned();
            let counter = progress.counter.load(Ordering::Relaxed);

            let is_stuck =
                std::mem::replace(&mut run.counter, counter) == counter && counter % 2 == 1;
            run.unchanged = if is_stuck { run.unchanged + POLL_INTERVAL } else { Duration::ZERO };
            let is_hung = panic.is_some() || is_stuck && run.unchanged >= timeout;

            is_hung.then_some(Hung {
                input: run.input.upgrade()?,
                step: FatalStep { counter, panic },
                is_in_destructor: progress.is_dropping.load(Ordering::Relaxed),
            })
        })
    }
}
