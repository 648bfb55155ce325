//! Compatibility with the previous release: its bytes, its data, its Rust API, and its nodes in the same cluster.
//!
//! The ignored tests build that release from the git history. `cargo verify --long` runs them.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

mod aliases;
mod format_5;
mod golden;
mod gossip;
mod journal;
mod messages;
mod protocol_text;
mod release;
mod released_data;
mod semver;
mod upgrade;
mod values;
