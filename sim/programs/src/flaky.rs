//! Finds the flaky tests of a suite, as `orrery-sim flaky` does.
//!
//! It runs the tests of the current directory under disturbances, and names the cause of each failure by experiment:
//!
//! ```no_run
//! use programs::flaky::Search;
//!
//! let report = Search::new(["python3", "-m", "pytest"]).seeds(200).run()?;
//! assert!(report.has_passed(), "{report:#?}");
//! # Ok::<(), programs::exec::Error>(())
//! ```

pub use sim_flaky::{Cause, Finding, Period, Rate, Report, Search, TestReport, Verdict};
