//! Compatibility with each release: its bytes, its data, its Rust API, and its nodes in the same cluster.
//!
//! The ignored tests build the releases from the git history. `cargo verify --long` runs them.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

mod aliases;
mod format_5;
mod format_6;
mod golden;
mod gossip;
mod journal;
mod messages;
#[path = "4475b2b/program.rs"]
mod program_4475b2b;
#[path = "97f7b88/program.rs"]
mod program_97f7b88;
mod protocol_text;
mod release;
mod released_data;
mod semver;
mod upgrade;
mod values;
