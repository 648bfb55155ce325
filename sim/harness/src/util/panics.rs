//! Panic handling.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    sync::Once,
};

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

thread_local! {
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
    /// The message and the location of the last panic.
    static LAST_PANIC: RefCell<Option<(String, String)>> = const { RefCell::new(None) };
}

/// The start of the panic with which tokio follows a task's. It hides the cause.
const TOKIO_SHUTDOWN: &str = "a spawned task panicked and the runtime";

/// Installs a panic hook that keeps each thread's last panic, and passes those of threads that are not quiet to the existing
/// hook.
pub(crate) fn track_panics() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let message = panic_text(panic.payload());
            if message.starts_with(TOKIO_SHUTDOWN) {
                return;
            }
            if let Some(location) = panic.location() {
                // The thread may be ending.
                let _ =
                    LAST_PANIC.try_with(|last| last.replace(Some((message, location.to_string()))));
            }
            if !IS_QUIET.get() {
                previous(panic);
            }
        }));
    });
}

/// Stops panics of the current thread from being printed. A search calls this on the threads of its runs, so that a panic
/// appears once, when its scenario is replayed.
pub(crate) fn quiet_this_thread() {
    track_panics();
    IS_QUIET.set(true);
}

/// Removes the message and the location of this thread's last panic.
#[cfg(any(feature = "fuzz", all(feature = "async", tokio_unstable)))]
pub(crate) fn take_last_panic() -> Option<(String, String)> {
    LAST_PANIC.take()
}

/// Adds the location of this thread's last panic to a report that quotes its message.
#[cfg(feature = "fuzz")]
pub(crate) fn add_panic_location(report: &mut String) {
    if let Some((message, location)) = take_last_panic()
        && report.contains(message.lines().next().unwrap_or_default())
    {
        *report = format!("{}\nThe panic is at {location}", report.trim_end());
    }
}
