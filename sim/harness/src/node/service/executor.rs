//! A node's tokio runtime, whose clock only the harness moves.

use std::{
    cell::{Cell, RefCell},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    task::{Context, Waker},
    time::Duration,
};

use tokio::runtime::{
    Builder, LocalOptions, RngSeed, RuntimeMetrics, UnhandledPanic, event_loop::LocalEventLoop,
};

use crate::{
    check::violation::Violation,
    explore::sweep::DETERMINISM,
    node::context::NodeId,
    run::RUNAWAY,
    util::panics::{panic_text, take_last_panic, track_panics},
};

const MAX_TASKS: usize = 100_000;
const MAX_POLLS: usize = 200_000;
/// The number of polls between two checks of the limits.
const POLLS_PER_TICK: usize = 64;

const BLOCKING: &str = "called `spawn_blocking`, which runs on a real thread. `tokio::fs` and the lookup of host names call \
     it too. Do the work in a task, persist with `Env::append`, and reach peers through `Env`";
const OUTSIDE_WAKE: &str = "had a task woken from outside its runtime. The likely cause is a real thread, or a channel or \
     lock in a `static` that several nodes share";
const REAL_IO: &str = "used `tokio::net` or another real I/O resource, which the simulation cannot control. Use \
     `Env::connect` and `Env::listen`, or `Env::call`";

thread_local! {
    /// The violation for which a task has unwound. Tokio does not pass on the payload.
    static ABORTED: RefCell<Option<Violation>> = const { RefCell::new(None) };
    /// The number of tasks that were spawned in this step.
    static SPAWNED: Cell<usize> = const { Cell::new(0) };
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

fn too_many_tasks(node: NodeId) -> Violation {
    Violation::new(
        RUNAWAY,
        format!("n{node} exceeded {MAX_TASKS} tasks, alive or spawned in one step"),
    )
}

#[derive(Default)]
struct Signals {
    is_clock_holder_running: AtomicBool,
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
    /// Ends the clock holder. It is dropped first, because the runtime waits for that task.
    _release: mpsc::Sender<()>,
    runtime: LocalEventLoop,
    metrics: RuntimeMetrics,
    signals: Arc<Signals>,
    now: Duration,
}

impl Executor {
    pub(super) fn new(node: NodeId, seed: u64) -> Self {
        track_panics();
        let signals = Arc::<Signals>::default();
        let (for_wakes, for_holder) = (signals.clone(), signals.clone());
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
            .unhandled_panic(UnhandledPanic::ShutdownRuntime)
            .max_blocking_threads(1)
            .on_work_available(move || {
                for_wakes.is_woken_from_outside.store(true, Ordering::Relaxed)
            })
            .on_task_spawn(move |_| {
                if SPAWNED.replace(SPAWNED.get() + 1) == MAX_TASKS {
                    abort(too_many_tasks(node));
                }
            })
            .build_local_event_loop(LocalOptions::default())
            .expect("a runtime without I/O needs no resources");
        // Tokio skips ahead on a paused clock, unless a blocking task is running. This one, the clock holder, also occupies
        // the only blocking thread, so that the service's blocking tasks stay queued, where they are detected.
        let (_release, released) = mpsc::channel::<()>();
        runtime.handle().spawn_blocking(move || {
            for_holder.is_clock_holder_running.store(true, Ordering::SeqCst);
            let _ = released.recv();
        });
        let metrics = runtime.handle().metrics();
        Self { node, _release, runtime, metrics, signals, now: Duration::ZERO }
    }

    /// Runs `action` in the context of the runtime, without running tasks.
    pub(super) fn enter<T>(&self, action: impl FnOnce() -> T) -> T {
        let _context = self.runtime.enter();
        action()
    }

    /// Moves the clock to `now`, calls `deliver`, and runs tasks until all of them wait. A task's panic unwinds from here.
    pub(super) fn run(
        &mut self,
        now: Duration,
        deliver: &mut dyn FnMut(),
    ) -> Result<Turn, Violation> {
        SPAWNED.set(0);
        take_last_panic();
        let result = catch_unwind(AssertUnwindSafe(|| self.tick(now, deliver)));
        if let Some(violation) = ABORTED.take() {
            return Err(violation);
        }
        let panic = match result {
            Ok(turn) => return self.check_threads().and(turn),
            Err(panic) => panic,
        };
        let (message, location) =
            take_last_panic().unwrap_or_else(|| (panic_text(&*panic), "an unknown line".into()));
        if message.contains("IO is disabled") {
            return Err(self.nondeterminism(REAL_IO));
        }
        resume_unwind(Box::new(format!("a task panicked at {location}: {message}")))
    }

    fn tick(&mut self, now: Duration, deliver: &mut dyn FnMut()) -> Result<Turn, Violation> {
        let elapsed = now.saturating_sub(self.now);
        self.now += elapsed;
        let (mut polls, ()) = self.runtime.tick_with(POLLS_PER_TICK, || {
            if !elapsed.is_zero() {
                // The first poll moves the clock, and the rest would only yield.
                let advance = pin!(tokio::time::advance(elapsed));
                let _ = advance.poll(&mut Context::from_waker(Waker::noop()));
            }
            deliver();
        });
        for ticks in 0.. {
            if self.metrics.num_alive_tasks() > MAX_TASKS {
                return Err(too_many_tasks(self.node));
            }
            match self.runtime.next_sleep() {
                Some(Duration::ZERO) if polls.max(ticks) > MAX_POLLS => break,
                Some(Duration::ZERO) => polls += self.runtime.tick(POLLS_PER_TICK),
                delay => return Ok(Turn { polls, deadline: delay.map(|delay| self.now + delay) }),
            }
        }
        let message = format!(
            "n{} exceeded {MAX_POLLS} polls in one step. Time passes only when all tasks wait, so look for a loop that \
             yields but never sleeps",
            self.node
        );
        Err(Violation::new(RUNAWAY, message))
    }

    fn check_threads(&self) -> Result<(), Violation> {
        let is_running = self.signals.is_clock_holder_running.load(Ordering::SeqCst);
        if self.metrics.blocking_queue_depth() > usize::from(!is_running) {
            Err(self.nondeterminism(BLOCKING))
        } else if self.signals.is_woken_from_outside.load(Ordering::Relaxed) {
            Err(self.nondeterminism(OUTSIDE_WAKE))
        } else {
            Ok(())
        }
    }

    fn nondeterminism(&self, cause: &str) -> Violation {
        Violation::new(DETERMINISM, format!("n{} {cause}", self.node))
    }
}
