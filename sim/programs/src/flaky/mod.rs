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
//!
//! `docs/internals/flaky.md` describes the algorithm.

mod activity;
mod builder;
mod calendar;
mod decoder;
mod diagnosis;
mod ending;
mod families;
mod lanes;
mod lines;
mod members;
pub(crate) mod options;
mod origin;
mod plan;
mod preparation;
mod queue;
mod record;
pub(crate) mod replay;
mod report;
mod run;
pub(crate) mod saved;
pub(crate) mod search;
mod series;
mod set_up;
mod subject;
mod survey;
mod tally;
pub(crate) mod trust;
mod values;
mod verdicts;
mod watcher;

pub use self::{
    builder::Search,
    report::{Cause, Finding, Period, Rate, Report, TestReport, Verdict},
};
