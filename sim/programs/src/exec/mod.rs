//! Runs one command to its end on one simulated node, as `orrery-sim exec` does.
//!
//! A seed decides the order of its threads, its clocks and its random numbers, so a flaky test becomes repeatable:
//!
//! ```no_run
//! use programs::exec::{Command, Date};
//!
//! let date = Date::tomorrow();
//! let tests = Command::new("python3").args(["-m", "unittest"]).directory("service").date(date);
//! if let Some(failure) = tests.find_failure(0..100)? {
//!     panic!("seed {} on {date}: {}", failure.seed, String::from_utf8_lossy(&failure.stderr));
//! }
//! # Ok::<(), programs::exec::Error>(())
//! ```

mod attempts;
mod command;
pub(crate) mod debugging;
pub(crate) mod input;
pub(crate) mod job;
mod outcome;
pub(crate) mod parallel;
pub(crate) mod program;
pub(crate) mod project;
pub(crate) mod race;
pub(crate) mod runner;
pub(crate) mod schedule;
pub(crate) mod search;
pub(crate) mod shrink;
pub(crate) mod suite;
pub(crate) mod summary;
pub(crate) mod target;
mod workers;

pub use harness::Date;

pub(crate) use self::command::DEFAULT_SHRINK_TIME;
pub use self::{
    command::Command,
    outcome::{Ending, Error, Output},
};
