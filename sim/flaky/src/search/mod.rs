//! The choice of the runs, and the verdict on each test.
//!
//! [`phases`] has the steps of a search, whose [`lanes`] draw the plans that the [`searcher`] runs. A [`sweep`] runs seeds instead.

pub(crate) mod failed_seed;
mod families;
pub(crate) mod inputs;
mod lanes;
mod members;
pub(crate) mod phases;
pub(crate) mod preparation;
mod queue;
mod regressions;
mod searcher;
pub(crate) mod sweep;
mod tally;
mod verdicts;
