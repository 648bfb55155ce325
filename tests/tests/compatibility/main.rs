//! Compatibility: the stored data of every release, and the bytes and the nodes of the previous one.
//!
//! The tests of `upgrade` build the previous release from the git history, and `cargo verify --long` runs them.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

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
mod upgrade;
mod values;
