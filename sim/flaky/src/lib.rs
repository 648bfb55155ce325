//! Finds the flaky tests of a suite. This crate is internal to `programs`, which re-exports the documented types.
//!
//! - A *runner* (`exec/runner`) is the adapter of one test framework. It starts the tests and reads their results.
//! - A *plan* is the input of one run: the tests, their order, the date, the entropy, the order of threads and the stalls.
//!   [`exec`] runs one command under such an input, on one simulated node.
//! - The [`Search`] runs many plans. When a test fails, a *diagnosis* finds the part of the plan that causes it.
//!
//! To add a runner, implement `exec/runner/interface.rs`, and list it in `exec/runner/registry.rs`.

#![allow(missing_docs, reason = "only the crates of `programs` use these items")]

mod activity;
mod builder;
mod calendar;
pub mod cli;
mod decoder;
mod diagnosis;
mod ending;
pub mod exec;
mod families;
mod lanes;
mod lines;
mod members;
pub mod options;
mod origin;
mod plan;
mod preparation;
mod queue;
mod record;
pub(crate) mod replay;
mod report;
mod run;
pub mod saved;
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
