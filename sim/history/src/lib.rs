//! The vocabulary of clients' [`operations`], and the checker of recorded histories. This crate is internal to `programs`.
//!
//! A *history* is a file of *records*, which pair up as *calls*, and a *model* decides whether those are consistent.
//! `syntax` splits a file into records, one at a time. `native` or `jepsen` turns those into calls with outcomes. One of the
//! `models` keeps each call as a small request, in which `symbols` stand for the user's values, and then runs its checker.

#![allow(missing_docs, reason = "only the crates of `programs` use these items")]

mod check;
mod evidence;
mod jepsen;
mod models;
mod native;
mod operation;
pub mod operations;
mod options;
mod report;
mod symbols;
mod syntax;

pub use self::{check::check, options::Options, report::Report};

/// The maximum size of a history, after decompression.
pub const MAX_MEBIBYTES: u64 = 64;
