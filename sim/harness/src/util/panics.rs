//! Panic handling.

use std::any::Any;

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
