//! Runs one command to its end on one simulated node.

mod attempts;
mod command;
pub(crate) mod debugging;
pub(crate) mod input;
pub(crate) mod job;
pub(crate) mod notes;
mod outcome;
pub(crate) mod program;
pub(crate) mod project;
pub mod runner;
pub mod schedule;

pub(crate) mod shrink;
pub(crate) mod suite;

pub(crate) mod target;

pub use harness::Date;

pub use self::{
    command::Command,
    outcome::{Ending, Error, Output},
};
