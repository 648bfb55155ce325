//! One run of a program, from its start to the record of its tests.
//!
//! The run [of a plan](of_plan) and that [of a seed](of_seed) both fill a [`record`] through the [`recorder`].

pub(crate) mod activity;
mod blame;
mod decoder;
mod lines;
mod of_plan;
pub(crate) mod of_seed;
pub(crate) mod record;
mod recorder;
pub(crate) mod set_up;
pub(crate) mod snapshot;
pub(crate) mod subject;
pub(crate) mod watcher;
