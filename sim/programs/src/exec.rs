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

pub use sim_flaky::exec::{Command, Date, Ending, Error, Output};
