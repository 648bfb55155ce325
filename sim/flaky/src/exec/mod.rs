//! Runs one command to its end on one simulated node.

mod attempts;
mod command;
pub(crate) mod debugging;
pub(crate) mod input;
pub(crate) mod job;
mod outcome;
pub(crate) mod program;
pub(crate) mod project;
pub(crate) mod race;
pub mod runner;
pub mod schedule;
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
