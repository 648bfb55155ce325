//! Finds the flaky tests of a suite. This crate is internal to `programs`, which re-exports the documented types.
//!
//! - A *runner* (`exec/runner`) is the adapter of one test framework. It starts the tests and reads their results.
//! - A *plan* is the input of one run: the tests, their order, the date, the entropy, the order of threads and the stalls.
//!   [`exec`] runs one command under such an input, on one simulated node.
//! - The [`Search`] runs many plans. When a test fails, a *diagnosis* finds the part of the plan that causes it.
//!
//! To add a runner, implement `exec/runner/interface.rs`, and list it in `exec/runner/registry.rs`.

#![allow(missing_docs, reason = "only the crates of `programs` use these items")]

mod builder;
mod calendar;
pub mod cli;
mod diagnosis;
pub mod exec;
pub mod options;
mod plan;
mod pool;
mod replay;
mod report;
mod run;
pub mod saved;
mod search;
mod series;
mod survey;
mod trust;
mod values;

pub use self::{
    builder::Search,
    report::{Cause, Finding, Period, Rate, Report, TestReport, Verdict},
};
