//! Panic handling.

use std::{any::Any, cell::Cell, sync::Once};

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
            }
        }));
    });
    IS_QUIET.set(true);
}
