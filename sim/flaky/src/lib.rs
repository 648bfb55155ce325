//! Finds the flaky tests of a suite. This crate is internal to `programs`, which re-exports the documented types.
//!
//! - A *runner* (`exec/runner`) is the adapter of one test framework. It starts the tests and reads their results.
//! - A *plan* (`plan.rs`) is the input of one run: the tests, their order, the date, the entropy, the order of threads and the stalls.
//! - A *run* (`run`) carries out a plan on the simulated node of [`exec`], and yields the *record* of each test.
//! - The [`Search`] (`search`) runs many plans. When a test fails, a *diagnosis* finds the part of the plan that causes it.
//! - A *sweep* (`search/sweep.rs`) is the search of `orrery-sim exec`. It runs consecutive seeds in place of plans, and leaves the
//!   command and its output as they are. It has the same pool of jobs, records, identity of a failure and shrinker.
//!
//! To add a runner, write one file in `exec/runner` that implements the trait of `interface.rs`, with the events of `report.rs`.
//! Declare it in `mod.rs` there, and list it in `registry.rs`. `docs/design/recipes.md` has the further steps.

#![allow(missing_docs, reason = "only the crates of `programs` use these items")]

mod builder;
mod calendar;
pub mod cli;
mod command;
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
mod test_id;
mod trust;
mod values;

pub use self::{
    builder::Search,
    report::{Cause, Finding, Period, Rate, Report, TestReport, Verdict},
};
