//! The terminal: progress on standard error, and results on standard output.

use std::{
    io::{self, Write as _},
    sync::{LazyLock, Mutex},
};

use indicatif::ProgressBar;

/// The width of the column with the names of steps.
pub const NAME_WIDTH: usize = 22;

/// The status line, which names the running steps. It is hidden unless standard error is a terminal.
pub static STATUS: LazyLock<ProgressBar> = LazyLock::new(ProgressBar::new_spinner);
/// The names of the running steps.
static RUNNING: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Updates the list of running steps, and the status line.
pub fn update_status(change: impl FnOnce(&mut Vec<String>)) {
    let mut running = RUNNING.lock().expect("no step panics");
    change(&mut running);
    STATUS.set_message(format!("running {}", running.join(", ")));
}

/// Prints a line of progress. A closed output is not an error.
pub fn log(line: &str) {
    let _ = STATUS.suspend(|| writeln!(io::stderr(), "{line}"));
}

/// Prints a line of the result.
pub fn print(line: &str) {
    let _ = writeln!(io::stdout(), "{line}");
}
