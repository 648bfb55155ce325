//! Support library for the end-to-end tests: processes, clusters, client histories and load during membership changes.
//! Also holds the bodies of the fuzz targets.

#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the test runner captures the output"
)]

mod cargo;
pub mod cluster;
pub mod damage;
pub mod engines;
pub mod fuzz;
pub mod history;
pub mod http;
pub mod install;
pub mod kills;
pub mod load;
pub mod mock_peer;
mod ports;
pub mod process;
mod relay;
pub mod rings;
pub mod rolling;
pub mod session;
pub mod simulation;

pub use source_checks::documents;

/// Reports that a test is skipped. Unlike the output of `println!`, this is not captured, so `cargo verify` shows it.
pub fn skip(reason: &str) {
    use std::io::Write as _;
    writeln!(std::io::stderr(), "SKIPPED: {reason}").expect("an output");
}
