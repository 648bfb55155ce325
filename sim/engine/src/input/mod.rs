//! The input of a run, as plain data.

pub mod clock;
pub(crate) mod date;
pub(crate) mod disks;
pub mod fault;
pub(crate) mod fault_table;
mod fault_text;
pub(crate) mod fault_titles;
pub(crate) mod network;
pub mod plan;
pub mod scenario;
mod site;
