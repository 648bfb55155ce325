//! One run of a program, from its start to the record of its tests.

pub(crate) mod activity;
mod blame;
mod decoder;
mod lines;
mod of_plan;
pub(crate) mod record;
pub(crate) mod set_up;
pub(crate) mod snapshot;
pub(crate) mod subject;
pub(crate) mod watcher;
