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
    /// The message and the location of the last panic that was not printed.
    static LAST_QUIET_PANIC: RefCell<Option<(String, String)>> = const { RefCell::new(None) };
}

/// Stops panics of the current thread from being printed. Other threads keep the existing hook. A search calls this on the
/// threads of its runs, so that a panic appears once, when its scenario is replayed.
pub(crate) fn quiet_this_thread() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if !IS_QUIET.get() {
                previous(panic);
            } else if let Some(location) = panic.location() {
                LAST_QUIET_PANIC.set(Some((panic_text(panic.payload()), location.to_string())));
            }
        }));
    });
    IS_QUIET.set(true);
}

/// Adds the location of this thread's last quiet panic to a report that quotes its message.
#[cfg(feature = "fuzz")]
pub(crate) fn add_panic_location(report: &mut String) {
    if let Some((message, location)) = LAST_QUIET_PANIC.take()
        && report.contains(message.lines().next().unwrap_or_default())
    {
        *report = format!("{}\nThe panic is at {location}", report.trim_end());
    }
}
