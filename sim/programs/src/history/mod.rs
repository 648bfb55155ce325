//! Checks a history that was recorded elsewhere.
//!
//! [`syntax`] splits a file of JSON or EDN into records. [`native`] or [`jepsen`] turns those into operations, and [`check`]
//! passes them to the workload's checker.

mod check;
mod jepsen;
mod jepsen_models;
mod native;
mod operation;
mod report;
mod syntax;

pub(crate) use self::{check::check_file, report::Report};
