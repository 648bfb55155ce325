//! Blocking jobs, which run one at a time while the node's own thread waits.
//!
//! The runtime has one blocking thread. Tokio calls a hook on it at the end of each job, and the thread waits there until it
//! is allowed to run the next. The first job is an empty one of ours. A job that has not left the hook also keeps tokio from
//! skipping ahead on its paused clock.

use std::{
    cell::Cell,
    path::PathBuf,
    sync::{
        Condvar, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use sim_engine::{
    disk::volume::Volume,
    platform::fs::path::{current_volume, set_volume_of_job},
    util::{
        ambient::{self, Ambient, Escape},
        panics::{Panic, first_panic, forget_panics, quiet_this_thread},
        thread_io::ThreadIo,
    },
};
use tokio::runtime::RuntimeMetrics;

/// The interval at which the state of a running job is polled, and the number of polls for which it may wait.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_WAITING_POLLS: u32 = 20;

thread_local! {
    static IS_BLOCKING_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// What a job takes over from the node's thread.
struct JobContext {
    volume: Option<Volume>,
    ambient: Option<Ambient>,
}

/// What a job hands back.
#[derive(Default)]
struct JobReport {
    ambient: Option<Ambient>,
    escapes: Vec<Escape>,
    io: ThreadIo,
    panic: Option<Panic>,
}

#[derive(Default)]
enum GateState {
    /// A job is running, or the thread has yet to start.
    #[default]
    Running,
    /// A job has ended, and the thread waits.
    Ended(JobReport),
    /// The next job may run.
    Released(JobContext),
    /// The runtime has shut down.
    Open,
}

/// Why a job has no result.
pub(super) enum JobFailure {
    Panicked(Panic),
    Waits,
}

/// The gate through which the blocking thread passes between two jobs.
#[derive(Default)]
pub(super) struct Gate {
    state: Mutex<GateState>,
    changed: Condvar,
    has_thread_started: AtomicBool,
    has_first_job_ended: AtomicBool,
    /// The thread's directory under `/proc`, if there is one, once it has run a job of the service.
    thread: OnceLock<Option<PathBuf>>,
}

impl Gate {
    fn lock(&self) -> MutexGuard<'_, GateState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn thread_started(&self) {
        IS_BLOCKING_THREAD.set(true);
        quiet_this_thread();
        self.has_thread_started.store(true, SeqCst);
    }

    /// Handles the end of a task. On the blocking thread it waits until the next job may run, and returns true.
    pub(super) fn task_ended(&self) -> bool {
        if !IS_BLOCKING_THREAD.get() {
            return false;
        }
        let report = self.leave_job();

        // Hand the report to the node's thread, and wait until that releases the next job or shuts down.
        let mut state = self.lock();
        if !matches!(*state, GateState::Open) {
            *state = GateState::Ended(report);
            self.has_first_job_ended.store(true, SeqCst);
            self.changed.notify_all();
        }
        let is_closed = |state: &mut GateState| matches!(state, GateState::Ended(_));
        let mut state =
            self.changed.wait_while(state, is_closed).unwrap_or_else(PoisonError::into_inner);

        // The next job runs with the node's files, clocks and randomness.
        if matches!(*state, GateState::Released(_))
            && let GateState::Released(context) = std::mem::take(&mut *state)
        {
            self.thread.get_or_init(|| std::fs::canonicalize("/proc/thread-self").ok());
            set_volume_of_job(context.volume);
            ambient::replace(context.ambient);
            forget_panics();
        }
        true
    }

    fn leave_job(&self) -> JobReport {
        // Most nodes have no job but the first, so that one makes no system call.
        if !self.has_first_job_ended.load(SeqCst) {
            return JobReport::default();
        }
        set_volume_of_job(None);
        let ambient = ambient::replace(None);
        JobReport {
            ambient,
            escapes: ambient::end_step(),
            io: ThreadIo::take(),
            panic: first_panic(),
        }
    }

    /// Returns the number of the service's jobs that wait to run.
    pub(super) fn queued_jobs(&self, metrics: &RuntimeMetrics) -> usize {
        if !self.has_first_job_ended.load(SeqCst) {
            let depth = metrics.blocking_queue_depth();
            if !self.has_thread_started.load(SeqCst) {
                // The first job was still in the queue.
                return depth - 1;
            }
            drop(self.wait_for_first_job());
        }
        metrics.blocking_queue_depth()
    }

    fn wait_for_first_job(&self) -> MutexGuard<'_, GateState> {
        let is_running = |state: &mut GateState| matches!(state, GateState::Running);
        self.changed.wait_while(self.lock(), is_running).unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the oldest job to its end.
    pub(super) fn run_job(&self) -> Result<(), JobFailure> {
        // This thread needs the real clock while it waits.
        let context = JobContext { volume: current_volume().ok(), ambient: ambient::replace(None) };
        let own_ambient = context.ambient;

        let mut state = self.wait_for_first_job();
        *state = GateState::Released(context);
        self.changed.notify_all();

        let report = self.wait_for_job(state);
        ambient::replace(report.as_ref().map_or(own_ambient, |report| report.ambient));
        let report = report.ok_or(JobFailure::Waits)?;

        ambient::record_escapes(report.escapes);
        report.io.adopt();
        report.panic.map_or(Ok(()), |panic| Err(JobFailure::Panicked(panic)))
    }

    /// Waits until the running job ends. Returns `None` if its thread sleeps instead, so that it would never end.
    fn wait_for_job(&self, mut state: MutexGuard<'_, GateState>) -> Option<JobReport> {
        let mut waiting_polls = 0;
        while waiting_polls < MAX_WAITING_POLLS {
            if let GateState::Ended(report) = &mut *state {
                return Some(std::mem::take(report));
            }

            let waited = self.changed.wait_timeout(state, POLL_INTERVAL);
            let (guard, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
            state = guard;
            if timeout.timed_out() {
                // A job that computes may take long. Only one that sleeps at every poll counts as waiting.
                waiting_polls = if self.is_thread_asleep() { waiting_polls + 1 } else { 0 };
            }
        }
        None
    }

    /// Returns whether the blocking thread sleeps. Where the system does not show that, the watchdog reports the step.
    fn is_thread_asleep(&self) -> bool {
        let read = |thread: &PathBuf| std::fs::read_to_string(thread.join("stat")).ok();
        let stat = self.thread.get().and_then(Option::as_ref).and_then(read).unwrap_or_default();
        stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('S'))
    }

    /// Lets the thread end, once the runtime has shut down.
    pub(super) fn open(&self) {
        *self.lock() = GateState::Open;
        self.changed.notify_all();
    }
}
