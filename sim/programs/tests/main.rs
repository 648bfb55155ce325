//! The tests of the crate.

mod front;
mod released;
mod supervisor;

use std::io::Write as _;

/// Reports a skipped check. Writes to stderr directly, because the test runner captures the output of passing tests.
fn skip(reason: &str) {
    let _ = writeln!(std::io::stderr(), "SKIPPED: {reason}");
}
