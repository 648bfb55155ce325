//! The watchdog, which detects a run whose thread does not go on: in an endless step, destructor or callback, or stopped
//! where it would abort the process.

use std::{
    cell::RefCell,
    fmt::Debug,
    panic::resume_unwind,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    time::Duration,
};

use sim_engine::{
    check::violation::Violation,
    run::RUNAWAY,
    util::{
        panics::{AbortTrap, Panic, catch_quietly, forget_panics, trap_aborts},
        text::abridged,
        watchdog::{POLL_INTERVAL, Registration, StallTimer, Watchlist},
    },
    world::INVARIANT,
};

thread_local! {
    /// The progress of this thread's run. The callbacks on messages have no other way to reach it.
    static CURRENT: RefCell<Option<Arc<Progress>>> = const { RefCell::new(None) };
}

/// Runs a callback of the test, such as an invariant or `status`, under the watchdog. Returns the description of its panic,
/// if it has one.
pub(crate) fn run_callback<T>(callback: impl FnOnce() -> T) -> Result<T, String> {
    let count = || CURRENT.with_borrow(|it| it.as_ref().map(|it| increment(&it.callbacks)));
    forget_panics();
    count();
    let result = catch_quietly(callback);
    count();
    result
}

fn increment(counter: &AtomicU64) {
    counter.store(counter.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
}

/// The kinds of user code in which a run can hang.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Activity {
    Step,
    /// The drop of a process.
    Destructor,
    Callback,
}

/// Code that does not return. If it is a step, a rerun fails with its violation instead of taking it.
#[derive(Clone)]
pub(crate) struct FatalStep {
    pub(crate) activity: Activity,
    /// The node of the latest step.
    node: u32,
    /// The counter of the run's [`Progress`] during the step.
    counter: u64,
    /// The step's first panic, if a second one would abort the process.
    panic: Option<Panic>,
}

impl FatalStep {
    /// Returns the node, if its step has only exceeded the timeout.
    pub(crate) fn late_node(&self) -> Option<u32> {
        (self.activity == Activity::Step && self.panic.is_none()).then_some(self.node)
    }

    pub(crate) fn violation(&self) -> Violation {
        let node = self.node;
        let subject = match self.activity {
            Activity::Callback => {
                format!(
                    "after a step of n{node}, an invariant, a goal, `status`, `describe` or a workload's check"
                )
            }
            Activity::Step | Activity::Destructor if self.panic.is_some() => format!("n{node}"),
            Activity::Step | Activity::Destructor => format!("a step of n{node}"),
        };

        if let Some(panic) = &self.panic {
            let message = format!(
                "{subject} panicked: {panic}\nA destructor then panicked too, which aborts a process, so the scenario is not shrunk"
            );
            return Violation::new(INVARIANT, message);
        }
        let message = format!(
            "{subject} did not return within `step_timeout`; look for an endless loop or a blocking call"
        );
        Violation::new(RUNAWAY, message)
    }
}

/// The progress of one run, which only its own thread writes.
#[derive(Default)]
pub(crate) struct Progress {
    /// Incremented before and after each step and each drop of a process, so it is odd during one.
    counter: AtomicU64,
    /// The same for callbacks. They have their own counter, because a run with a story has more of them.
    callbacks: AtomicU64,
    /// The node of the latest step.
    node: AtomicU32,
    is_dropping: AtomicBool,
    abort_trap: Arc<AbortTrap>,
    /// The step that did not return in an earlier run.
    fatal_step: Option<FatalStep>,
    /// The node and the input of the latest step, if they are kept.
    last_input: Option<Mutex<String>>,
    /// Whether a process that stops is leaked, because its destructors did not return in an earlier run.
    pub(crate) skips_destructors: bool,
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

    /// Makes the current thread report its callbacks and panics here.
    pub(crate) fn attach(self: &Arc<Self>) {
        if !CURRENT.with_borrow(|it| it.as_ref().is_some_and(|it| Arc::ptr_eq(it, self))) {
            trap_aborts(&self.abort_trap);
            CURRENT.set(Some(self.clone()));
        }
    }

    /// Records the input of the next step.
    pub(super) fn record(&self, node: u32, input: &dyn Debug) {
        self.node.store(node, Ordering::Relaxed);
        if let Some(last) = self.last_input.as_ref().filter(|_| self.reached().is_none()) {
            *last.lock().expect("lock is not poisoned") =
                format!(". The last input of n{node}: {}", abridged(input, 160));
        }
    }

    /// Returns the node of the latest step.
    pub(crate) fn last_node(&self) -> u32 {
        self.node.load(Ordering::Relaxed)
    }

    /// Counts the start or the end of a step.
    pub(crate) fn count(&self) {
        increment(&self.counter);
    }

    /// Drops a process. A real crash runs no destructor, so nothing that they do may fail the run.
    pub(super) fn drop_process(&self, drop: impl FnOnce()) {
        self.is_dropping.store(true, Ordering::Relaxed);
        self.count();
        let _ = catch_quietly(drop);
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
    /// Whether destructors may be the cause: those of a crash, or those that tokio runs after the panic of a task.
    pub(crate) suspects_destructors: bool,
}

pub(crate) struct WatchedRun<T> {
    progress: Arc<Progress>,
    input: Arc<T>,
    /// The timer on the counters of steps and callbacks.
    stall: StallTimer<[u64; 2]>,
}

/// The detector of steps that do not return. `T` is the input of a run.
#[derive_where::derive_where(Default)]
pub(crate) struct Watchdog<T> {
    runs: Watchlist<WatchedRun<T>>,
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
        let watchdog = Arc::<Self>::default();

        // Nothing is sent on the channel. It closes when the job ends, even by a panic, and so ends the wait at once.
        let (sender, ended) = mpsc::channel::<()>();
        let shared = watchdog.clone();
        let thread = std::thread::spawn(move || {
            let _sender = sender;
            job(&shared)
        });

        while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let hung =
                watchdog.runs.poll(|runs| runs.into_iter().find_map(|run| run.poll(timeout)));
            if let Some(hung) = hung {
                watchdog.is_abandoned.store(true, Ordering::Relaxed);
                return Err(hung);
            }
        }
        Ok(thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    }

    /// Watches a run until the result is dropped.
    pub(crate) fn watch(
        &self,
        progress: Arc<Progress>,
        input: Arc<T>,
    ) -> Registration<'_, WatchedRun<T>> {
        self.runs.watch(WatchedRun { progress, input, stall: StallTimer::default() })
    }
}

impl<T> WatchedRun<T> {
    fn poll(&mut self, timeout: Duration) -> Option<Hung<T>> {
        let progress = &self.progress;
        let panic = progress.abort_trap.fatal_panic.get().cloned();
        let counter = progress.counter.load(Ordering::Relaxed);
        let callbacks = progress.callbacks.load(Ordering::Relaxed);
        let counters = [counter, callbacks];

        // A counter is odd while the test's code runs. If neither has changed, it is still the same call.
        let stalled = self.stall.poll(counters, POLL_INTERVAL);
        let is_stuck = !stalled.is_zero() && counters.iter().any(|counter| counter % 2 == 1);
        if panic.is_none() && !(is_stuck && stalled >= timeout) {
            return None;
        }

        let activity = if progress.is_dropping.load(Ordering::Relaxed) {
            Activity::Destructor
        } else if callbacks % 2 == 1 {
            Activity::Callback
        } else {
            Activity::Step
        };
        let node = progress.last_node();
        let has_panicked = progress.abort_trap.has_panicked.load(Ordering::Relaxed);
        Some(Hung {
            input: self.input.clone(),
            step: FatalStep { activity, node, counter, panic },
            suspects_destructors: activity == Activity::Destructor
                || activity == Activity::Step && has_panicked,
        })
    }
}
