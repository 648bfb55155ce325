//! Panic handling.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    fmt,
    panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind},
    sync::{
        Arc, Once, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use super::abort::block_before_abort;

/// Extracts the message from a panic payload.
pub fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    let text = text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
    text.unwrap_or_else(|| "without a message".into())
}

/// Installs a panic hook that prints nothing. The harness reports each panic as an invariant violation instead.
pub fn quiet_panics() {
    std::panic::set_hook(Box::new(|_| {}));
}

/// The words with which a report gives the location of a panic.
const LOCATION_PREFIX: &str = "\nThe panic is at ";

/// Returns the location of the panic that a report describes, if any.
pub(crate) fn panic_location(report: &str) -> Option<&str> {
    let (_, rest) = report.split_once(LOCATION_PREFIX)?;
    rest.lines().next()
}

/// A panic that the hook has seen.
#[derive(Clone)]
pub struct Panic {
    pub message: String,
    location: String,
}

impl fmt::Display for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{LOCATION_PREFIX}{}", self.message.trim_end(), self.location)
    }
}

/// The hook's report on a thread, for its watchdog.
#[derive(Default)]
pub struct AbortTrap {
    pub has_panicked: AtomicBool,
    /// The first panic of a thread that would abort the process, and blocks forever instead.
    pub fatal_panic: OnceLock<Panic>,
}

thread_local! {
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
    /// Whether `FIRST_PANIC` has been set since [`forget_panics`].
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
    static FIRST_PANIC: RefCell<Option<Panic>> = const { RefCell::new(None) };
    static LAST_PANIC: RefCell<Option<Panic>> = const { RefCell::new(None) };
    static ABORT_TRAP: RefCell<Option<Arc<AbortTrap>>> = const { RefCell::new(None) };
}

/// The start of the panic with which tokio follows a task's. It hides the cause.
const TOKIO_SHUTDOWN: &str = "a spawned task panicked and the runtime";

/// Installs a panic hook that keeps each thread's first and last panic, and passes those of threads that are not quiet
/// to the existing hook.
pub fn track_panics() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let message = panic_text(info.payload());
            if message.starts_with(TOKIO_SHUTDOWN) {
                return;
            }

            let location = info.location().map(ToString::to_string).unwrap_or_default();
            record(Panic { message, location });
            if !IS_QUIET.get() {
                previous(info);
            }
            report_to_trap(info);
        }));
    });
}

fn record(panic: Panic) {
    // The thread may be ending, and its variables gone.
    if !HAS_PANICKED.replace(true) {
        let _ = FIRST_PANIC.try_with(|first| first.replace(Some(panic.clone())));
    }
    let _ = LAST_PANIC.try_with(|last| last.replace(Some(panic)));
}

/// A destructor that panics while its thread unwinds cannot be caught: std raises one more panic, which cannot unwind,
/// and aborts once the hook returns. The thread is then stopped for good.
fn report_to_trap(info: &PanicHookInfo<'_>) {
    let Ok(Some(trap)) = ABORT_TRAP.try_with(|trap| trap.borrow().clone()) else { return };
    trap.has_panicked.store(true, Ordering::Relaxed);

    // The method `can_unwind` is unstable.
    if !format!("{info:?}").contains("can_unwind: false") {
        return;
    }
    let Some(first) = first_panic() else { return };

    let _ = block_before_abort(move || _ = trap.fatal_panic.set(first));
}

/// Makes the current thread set `trap` and block, where it would abort the process.
pub fn trap_aborts(trap: &Arc<AbortTrap>) {
    track_panics();
    ABORT_TRAP.set(Some(trap.clone()));
}

/// Stops panics of the current thread from being printed. A search calls this on the threads of its runs, so that a
/// panic appears once, when its scenario is replayed.
pub fn quiet_this_thread() {
    track_panics();
    IS_QUIET.set(true);
}

pub fn is_quiet() -> bool {
    IS_QUIET.get()
}

/// Runs `action`, and returns the description of its panic instead of printing it.
pub fn catch_quietly<T>(action: impl FnOnce() -> T) -> Result<T, String> {
    let was_quiet = IS_QUIET.replace(true);
    let result = catch_unwind(AssertUnwindSafe(action));
    IS_QUIET.set(was_quiet);
    result.map_err(|panic| describe_panic(&*panic))
}

/// Makes this thread's next panic its first.
#[inline]
pub fn forget_panics() {
    HAS_PANICKED.set(false);
}

/// Returns this thread's first panic since [`forget_panics`].
pub fn first_panic() -> Option<Panic> {
    FIRST_PANIC.with_borrow(|first| first.clone().filter(|_| HAS_PANICKED.get()))
}

/// Describes a panic that this thread has just caught, with its file and line.
pub fn describe_panic(payload: &(dyn Any + Send)) -> String {
    let message = panic_text(payload);
    let last = LAST_PANIC.take().filter(|last| last.message == message);
    last.map_or(message, |last| last.to_string())
}

/// Adds the location of this thread's last panic to a report that quotes its message.
#[cfg(feature = "fuzz")]
pub(crate) fn add_panic_location(report: &mut String) {
    if let Some(Panic { message, location }) = LAST_PANIC.take()
        && report.contains(message.lines().next().unwrap_or_default())
        && !report.contains(&location)
    {
        *report = format!("{}{LOCATION_PREFIX}{location}", report.trim_end());
    }
}
