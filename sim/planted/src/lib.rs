//! Planted bugs: real mistakes from other stores and from this one, as patches to this code. All are applied to one
//! copy of the source tree, behind a switch. Every engine (a bug finder, such as the simulation or the model checker)
//! that a patch lists must find its bug, with a failure that does not occur while the bug is switched off.

#[path = "../../../tests/src/cargo.rs"]
mod cargo;
mod cli;
mod combine;
mod diff;
mod engine;
mod hunts;
mod libtest;
mod patch;
mod process;
mod programs;
mod report;
mod search;
pub mod tree;
mod witness;

use anyhow::Result;

pub use self::cli::Options;

/// Searches for the bugs in `only`, or for all if it is empty, and returns whether each was found. With `hunts`,
/// compares focused scenarios with plain seeds instead, over that many trials. Results are never cached.
///
/// # Errors
///
/// As for [`Options::run`].
pub fn command(only: &[String], hunts: Option<u32>, _no_cache: bool, json: bool) -> Result<bool> {
    let mut options = Options::default();
    options.only = only.into();
    options.hunts = hunts;
    options.json = json;
    options.run()
}

/// Returns whether the tree compiles with the bugs. A patch may still apply after the code that it calls has changed.
///
/// # Errors
///
/// As for [`Options::run`].
pub fn check(only: &[String]) -> Result<bool> {
    let mut options = Options::default();
    options.only = only.into();
    options.check = true;
    options.run()
}
