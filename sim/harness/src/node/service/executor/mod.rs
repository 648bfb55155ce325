//! A node's tokio runtime, whose clock only the harness moves.

mod blocking;
mod task_order;

use std::{
    cell::{Cell, RefCell},
    future::pending,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Waker},
    time::Duration,
};

use sim_engine::{
    check::violation::Violation,
    explore::sweep::DETERMINISM,
    platform::{
        kernel::{Platform, TimerLengths},
        topology::NodeId,
    },
    run::RUNAWAY,
    util::{
        ambient,
        panics::{Panic, first_panic, forget_panics, panic_text, track_panics},
        random::derive_seed,
    },
    world::INVARIANT,
};
use tokio::runtime::{
    Builder, Handle, LocalOptions, RngSeed, RuntimeMetrics, UnhandledPanic,
    event_loop::LocalEventLoop,
};

use self::{
    blocking::{Gate, JobFailure},
    task_order::TaskOrder,
};

const MAX_TASKS: usize = 100_000;
const MAX_POLLS: usize = 200_000;
/// The number of polls between two checks of the limits.
const POLLS_PER_TICK: usize = 64;
/// The lead of the clock. Tokio rounds deadlines up to whole milliseconds, so on a clock that is never at one, every timer
/// fires after its deadline, and a sleep of zero takes time, as on a real clock.
const CLOCK_LEAD: Duration = Duration::from_nanos(1);
/// The binary logarithm of the longest delay of a blocking job, in microseconds.
const MAX_JOB_DELAY_EXPONENT: u64 = 12;
/// The binary logarithms of the lengths, in milliseconds, among which the pending timers of a runtime are sought.
const TIMER_EXPONENTS: std::ops::RangeInclusive<u32> = 9..=22;

const JOB_WAITS: &str = "has a job of `spawn_blocking` that waits or sleeps. No task and no other job runs until it returns, so it \
    cannot wait for one. Make it a task, or run the node as a program with the crate `programs`";
const OUTSIDE_WAKE: &str = "had a task woken from outside its runtime. The likely cause is a real thread, or a channel or \
     lock in a `static` that several nodes share";
const REAL_IO: &str = "used `tokio::net` or another real I/O resource, which the simulation cannot control. Use \
     `Env::connect` and `Env::listen`, or `Env::call`";

thread_local! {
    /// The violation for which a task has unwound. Tokio does not pass on the payload.
    static ABORTED: RefCell<Option<Violation>> = const { RefCell::new(None) };
    /// The panic with which a task has ended, on a runtime that goes on after it.
    static TASK_PANIC: RefCell<Option<Panic>> = const { RefCell::new(None) };
    /// The number of tasks that were spawned in this step.
    static SPAWNED: Cell<usize> = const { Cell::new(0) };
    /// The order of the tasks in this step, unless it is that of the queue. Tokio's hooks cannot borrow the executor.
    static TASK_ORDER: RefCell<Option<Box<TaskOrder>>> = const { RefCell::new(None) };
    /// A future that holds the guard of the runtime which a test's callback has entered.
    static ENTERED: RefCell<Option<Pin<Box<dyn Future<Output = ()>>>>> = const { RefCell::new(None) };
}

/// Checks that this build can run services.
#[allow(clippy::unnecessary_wraps, reason = "it fails in a build without the flag")]
pub(super) fn check_build() -> Result<(), String> {
    Ok(())
}

/// Fails the run from within a task.
pub(super) fn abort(violation: Violation) -> ! {
    ABORTED.with_borrow_mut(|first| _ = first.get_or_insert(violation));
    resume_unwind(Box::new(()))
}

fn has_task_failed() -> bool {
    TASK_PANIC.with_borrow(Option::is_some) || ABORTED.with_borrow(Option::is_some)
}

fn too_many_tasks(node: NodeId) -> Violation {
    Violation::new(
        RUNAWAY,
        format!("n{node} exceeded {MAX_TASKS} tasks, alive or spawned in one step"),
    )
}

#[derive(Default)]
struct Signals {
    gate: Gate,
    is_woken_from_outside: AtomicBool,
}

/// The result of a step.
pub(super) struct Turn {
    pub(super) polls: usize,
    /// The time by which the runtime needs its next step. No task need be due then.
    pub(super) deadline: Option<Duration>,
}

pub(super) struct Executor {
    node: NodeId,
    seed: u64,
    /// It is `None` only while the executor is dropped.
    runtime: RefCell<Option<LocalEventLoop>>,
    handle: Handle,
    metrics: RuntimeMetrics,
    signals: Arc<Signals>,
    now: Cell<Duration>,
    task_order: Option<Box<TaskOrder>>,
    skips_destructors: bool,
    /// The number of blocking jobs that have run, and the time at which the next one does.
    jobs: u64,
    job_due: Option<Duration>,
}

/// Leaves the runtime that a callback has entered. Tokio requires that before any other is entered or dropped.
fn leave() {
    drop(ENTERED.take());
}

/// Moves the paused clock of the current runtime, without firing timers.
fn advance_clock(by: Duration) {
    // The first poll moves the clock, and the rest would only yield.
    let _ = pin!(tokio::time::advance(by)).poll(&mut Context::from_waker(Waker::noop()));
}

impl Executor {
    /// Creates a runtime. After the panic of a task, tokio drops all others in a state in which their destructors cannot even
    /// wake a task. With `skips_destructors` it does not, but then a task also fails if it catches a panic in its last poll.
    pub(super) fn new(
        node: NodeId,
        seed: u64,
        platform: Platform,
        skips_destructors: bool,
    ) -> Self {
        track_panics();
        leave();

        let on_panic = if skips_destructors {
            UnhandledPanic::Ignore
        } else {
            UnhandledPanic::ShutdownRuntime
        };

        let signals = Arc::<Signals>::default();
        let for_wakes = signals.clone();
        let for_thread = signals.clone();
        let for_tasks = signals.clone();
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
            .unhandled_panic(on_panic)
            .max_blocking_threads(1)
            .thread_keep_alive(Duration::from_millis(1))
            .on_work_available(move || {
                for_wakes.is_woken_from_outside.store(true, Ordering::Relaxed)
            })
            .on_task_spawn(move |_| {
                if SPAWNED.replace(SPAWNED.get() + 1) == MAX_TASKS {
                    abort(too_many_tasks(node));
                }
            })
            .on_before_task_poll(|task| {
                forget_panics();
                TASK_ORDER
                    .with_borrow_mut(|order| order.as_mut().map(|it| it.before_poll(task.id())));
            })
            .on_thread_start(move || for_thread.gate.thread_started())
            .on_task_terminate(move |_| {
                let is_job = for_tasks.gate.task_ended();
                if skips_destructors && !is_job {
                    TASK_PANIC.set(first_panic());
                }
            })
            .build_local_event_loop(LocalOptions::default())
            .expect("a runtime without I/O needs no resources");

        // This empty job parks the blocking thread at the gate, so that no job of the service runs before its turn.
        ambient::exempt(|| runtime.handle().spawn_blocking(|| ()));

        let handle = runtime.handle().clone();
        let executor = Self {
            node,
            seed,
            runtime: RefCell::new(Some(runtime)),
            metrics: handle.metrics(),
            handle,
            signals,
            now: Cell::default(),
            task_order: None,
            skips_destructors,
            jobs: 0,
            job_due: None,
        };

        if ambient::is_active() {
            // The runtime's clock has begun at the node's, so it agrees with std's.
            executor.skip(CLOCK_LEAD);
        } else {
            // A runtime's clock begins at the real time. With the time of the run added, the instants of different nodes
            // differ only by the real time between their starts.
            let started = Duration::from_millis(platform.started.as_millis() as u64);
            executor.skip(started + CLOCK_LEAD);
        }
        executor
    }

    /// Runs `action` in the context of the runtime, without running tasks.
    pub(super) fn enter<T>(&self, action: impl FnOnce() -> T) -> T {
        leave();
        let _context = self.handle.enter();
        action()
    }

    /// Makes this the thread's current runtime, until another one is used.
    pub(super) fn stay_entered(&self) {
        leave();
        let handle = self.handle.clone();
        let mut entered = Box::pin(async move {
            let _context = handle.enter();
            pending::<()>().await;
        });
        let _ = entered.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        ENTERED.set(Some(entered));
    }

    /// Moves the clock to `now` between two steps. The timers that this makes due fire in the next step.
    pub(super) fn set_clock(&self, now: Duration) {
        let elapsed = now.saturating_sub(self.now.get());
        if !elapsed.is_zero() {
            self.now.set(now);
            self.skip(elapsed);
        }
    }

    fn skip(&self, duration: Duration) {
        // Moving the clock counts as a wake from outside.
        let was_woken = self.signals.is_woken_from_outside.load(Ordering::Relaxed);
        self.enter(|| advance_clock(duration));
        self.signals.is_woken_from_outside.store(was_woken, Ordering::Relaxed);
    }

    /// Returns the remaining lengths of the pending timers. Tokio reveals only the earliest, so this moves the clock past each
    /// length in turn, and sees whether more tasks become ready. The runtime can take no step afterwards.
    pub(super) fn final_timers(&self) -> TimerLengths {
        let mut lengths = TimerLengths::default();
        let began = self.now.get();
        let mut ready = 0;

        for exponent in TIMER_EXPONENTS {
            let length_ms = 1 << exponent;
            self.set_clock(began + Duration::from_millis(length_ms));
            leave();
            self.runtime.borrow_mut().as_mut().map(|runtime| runtime.tick(0));

            let depth = self.metrics.worker_local_queue_depth(0);
            if std::mem::replace(&mut ready, depth) < depth {
                lengths.insert(length_ms * 1_000);
            }
        }
        lengths
    }

    /// Leaves the runtime and lets its only thread end, for an executor that is then leaked.
    pub(super) fn release_thread(&mut self) {
        leave();
        self.signals.gate.open();
    }

    /// Sets whether the next steps run tasks in a seeded order.
    pub(super) fn reorder_tasks(&mut self, is_on: bool) {
        if !is_on {
            self.task_order = None;
        } else if self.task_order.is_none() {
            self.task_order = Some(Box::new(TaskOrder::new(self.seed)));
        }
    }

    /// Moves the clock to `now`, calls `deliver`, and runs tasks until all of them wait. A task's panic unwinds from here.
    pub(super) fn run(
        &mut self,
        now: Duration,
        deliver: &mut dyn FnMut(),
    ) -> Result<Turn, Violation> {
        SPAWNED.set(0);
        TASK_PANIC.take();
        leave();
        if let Some(order) = &mut self.task_order {
            order.begin_step(now);
        }

        // A delayed task or a failed one must be noticed after the very poll, so those runs poll one task at a time.
        let batch =
            if self.task_order.is_some() || self.skips_destructors { 1 } else { POLLS_PER_TICK };
        TASK_ORDER.set(self.task_order.take());
        let result = catch_unwind(AssertUnwindSafe(|| self.tick(now, batch, deliver)));
        self.task_order = TASK_ORDER.take();

        if let Some(violation) = ABORTED.take() {
            return Err(violation);
        }
        let panic = match result {
            Ok(turn) => return self.check_threads().and(turn),
            Err(panic) => panic,
        };

        // Tokio drops all tasks after a panic, and their destructors may panic too.
        let first = TASK_PANIC.take().or_else(first_panic);
        if first.as_ref().is_some_and(|first| first.message.contains("IO is disabled")) {
            return Err(self.nondeterminism(REAL_IO));
        }
        resume_unwind(Box::new(
            first.map_or_else(|| panic_text(&*panic), |first| first.to_string()),
        ))
    }

    /// Runs a step, with `batch` polls between two checks of the limits and of the task order.
    fn tick(
        &mut self,
        now: Duration,
        batch: usize,
        deliver: &mut dyn FnMut(),
    ) -> Result<Turn, Violation> {
        let elapsed = now.saturating_sub(self.now.get());
        let now = self.now.get() + elapsed;
        self.now.set(now);

        let runtime = self.runtime.get_mut().as_mut().expect("the executor is alive");
        let (mut polls, ()) = runtime.tick_with(batch, || {
            if !elapsed.is_zero() {
                advance_clock(elapsed);
            }
            deliver();
        });

        for ticks in 0.. {
            if self.skips_destructors && has_task_failed() {
                resume_unwind(Box::new(()));
            }
            if self.metrics.num_alive_tasks() > MAX_TASKS {
                return Err(too_many_tasks(self.node));
            }
            if polls.max(ticks) > MAX_POLLS {
                break;
            }

            // Run the tasks while any can make progress, and then a blocking job that is due. If neither is left, the
            // step ends, and the next is needed when a delayed task, a timer or a job is due.
            let runtime = self.runtime.get_mut().as_mut().expect("the executor is alive");
            let stalled_until = TASK_ORDER.with_borrow(|order| order.as_ref()?.stalled_until());
            let delay = if stalled_until.is_none() { runtime.next_sleep() } else { None };
            if delay == Some(Duration::ZERO) {
                polls += runtime.tick(batch);
            } else if self.run_due_job(now)? {
                polls += 1;
            } else {
                let deadlines = [stalled_until, delay.map(|delay| now + delay), self.job_due];
                return Ok(Turn { polls, deadline: deadlines.into_iter().flatten().min() });
            }
        }

        let message = format!(
            "n{} exceeded {MAX_POLLS} polls in one step. Time passes only when all tasks wait, so look for a loop that \
             yields but never sleeps",
            self.node
        );
        Err(Violation::new(RUNAWAY, message))
    }

    /// Schedules the oldest blocking job. If it is due, runs it, and returns true.
    fn run_due_job(&mut self, now: Duration) -> Result<bool, Violation> {
        let Signals { gate, is_woken_from_outside } = &*self.signals;
        if self.job_due.is_none() && gate.queued_jobs(&self.metrics) > 0 {
            // Half of the jobs run as soon as all tasks wait.
            let exponent = derive_seed([self.seed, self.jobs, 0]) % (2 * MAX_JOB_DELAY_EXPONENT);
            let delay_us = if exponent < MAX_JOB_DELAY_EXPONENT { 2 << exponent } else { 0 };
            self.job_due = Some(now + Duration::from_micros(delay_us));
        }
        if self.job_due.take_if(|due| *due <= now).is_none() {
            return Ok(false);
        }

        // The end of a job wakes a task from its thread, but at a point that the seed has chosen.
        let was_woken = is_woken_from_outside.load(Ordering::Relaxed);
        let result = gate.run_job();
        is_woken_from_outside.store(was_woken, Ordering::Relaxed);
        self.jobs += 1;

        match result {
            Ok(()) => Ok(true),
            Err(JobFailure::Waits) => {
                Err(Violation::new(RUNAWAY, format!("n{} {JOB_WAITS}", self.node)))
            }
            Err(JobFailure::Panicked(panic)) => Err(Violation::new(
                INVARIANT,
                format!("a blocking job of n{} panicked: {panic}", self.node),
            )),
        }
    }

    fn check_threads(&self) -> Result<(), Violation> {
        if self.signals.is_woken_from_outside.load(Ordering::Relaxed) {
            return Err(self.nondeterminism(OUTSIDE_WAKE));
        }
        Ok(())
    }

    fn nondeterminism(&self, cause: &str) -> Violation {
        Violation::new(DETERMINISM, format!("n{} {cause}", self.node))
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        leave();
        // The blocking thread may go on only after the shutdown, or it would run the jobs of a node that has crashed.
        if let Some(runtime) = self.runtime.get_mut().take() {
            runtime.shutdown_background();
        }
        self.signals.gate.open();
    }
}
