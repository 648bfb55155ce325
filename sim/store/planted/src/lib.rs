//! Planted bugs: real mistakes from other stores and from this one, as patches to this code. All are applied to one
//! copy of the source tree, behind a switch. Every engine (a bug finder, such as the simulation or the model checker)
//! that a patch lists must find its bug, with a failure that does not occur while the bug is switched off.

#[path = "../../../../tests/src/cargo.rs"]
mod cargo;
mod cli;
mod combine;
mod diff;
mod engine;
mod libtest;
mod patch;
mod process;
mod programs;
mod report;
mod search;
mod tree;
mod witness;

pub use self::cli::Options;
