//! Checks a history that was recorded elsewhere.
//!
//! [`syntax`] splits a file into records, one at a time. [`native`] or [`jepsen`] turns those into calls with outcomes. One of the
//! [`models`] keeps each call as a small request, in which [`symbols`] stand for the user's values, and then runs its checker.

mod check;
mod evidence;
mod jepsen;
mod models;
mod native;
mod operation;
mod options;
mod report;
mod symbols;
mod syntax;

pub(crate) use self::{check::check, options::Options, report::Report};

/// The maximum size of a history, after decompression.
pub(crate) const MAX_MEBIBYTES: u64 = 64;
