//! Runs unmodified Linux programs under the simulation harness.
//!
//! A [`Program`] becomes a role of a [`cluster`]. Its threads, clocks, randomness, sockets and files are then the simulation's,
//! so a seed repeats exactly, and the harness's faults, checkers and shrinking apply. The manual is `docs/testing/programs.md`.
//!
//! It runs on Linux for x86-64, and is not a sandbox for hostile programs.

#[doc(hidden)]
pub mod cli;
mod config;
mod driver;
mod executable;
mod history;
mod instance;
pub mod operations;
mod placeholders;
mod platform;
mod program;
mod program_log;
pub mod protocol;
mod recipe;
mod supervision;
mod text;
mod text_file;

pub use self::program::{Program, ProgramNode, cluster};

/// Returns why this platform cannot run programs, if it cannot. A test can print that and return.
pub fn unsupported() -> Option<&'static str> {
    platform::UNSUPPORTED
}
