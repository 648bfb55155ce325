//! The lines of our own on the standard error.

use std::time::Duration;

use harness::low_level::text::print_stderr;

/// The time between two lines of progress that stay.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Prints a line of our own, which may be among a command's errors.
pub(super) fn remark(text: &str) {
    print_stderr(&format!("orrery-sim: {text}"));
}
