//! The choice of the runs, and the verdict on each test.

mod families;
mod lanes;
mod members;
pub(crate) mod phases;
pub(crate) mod preparation;
mod queue;
mod tally;
mod verdicts;
