//! Finds the flaky tests of a suite, as `orrery-sim flaky` does.
//!
//! It runs the tests of the current directory under disturbances, and names the cause of each failure by experiment:
//!
//! ```no_run
//! use programs::flaky::{Search, Verdict};
//!
//! let report = Search::new(["python3", "-m", "pytest"]).seeds(200).run()?;
//! let flaky: Vec<_> = report.tests.iter().filter(|test| test.verdict == Verdict::Flaky).collect();
//! assert!(flaky.is_empty(), "{flaky:#?}");
//! # Ok::<(), programs::exec::Error>(())
//! ```
//!
//! `docs/internals/flaky.md` describes the algorithm.

mod builder;
mod calendar;
mod diagnosis;
mod families;
mod lanes;
mod lines;
pub(crate) mod options;
mod origin;
mod plan;
mod queue;
mod record;
pub(crate) mod replay;
mod report;
mod run;
pub(crate) mod saved;
pub(crate) mod search;
mod subject;
mod survey;
mod tally;
mod verdicts;
mod watcher;

pub use self::{
    builder::Search,
    report::{Cause, Finding, Period, Rate, Report, TestReport, Verdict},
};
