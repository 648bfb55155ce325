//! The input of a run, as plain data.

pub mod clock;
pub mod date;
pub(crate) mod disks;
pub mod fault;
pub mod fault_table;
mod fault_text;
pub mod fault_titles;
pub mod network;
pub mod plan;
pub mod scenario;
mod site;
