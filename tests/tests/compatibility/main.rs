//! Compatibility with each release: its bytes, its data, its Rust API, and its nodes in the same cluster.
//!
//! `cargo verify --all` runs the ignored test of `api`. Those of `semver` and `upgrade` build the releases from the git
//! history, and `cargo verify --long` runs them.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

mod aliases;
mod api;
mod format_5;
mod format_6;
mod golden;
mod gossip;
mod journal;
mod messages;
mod newest_tokio;
mod protocol_text;
mod release;
mod released_data;
mod semver;
mod upgrade;
mod values;
