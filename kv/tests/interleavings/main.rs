//! Loom tests of the state that threads share. `docs/design/verification.md` describes them.

#![cfg(loom)]
#![allow(clippy::disallowed_types, reason = "the tests' own records must add no interleavings")]
#![allow(clippy::disallowed_methods, clippy::print_stdout, reason = "the tests print their times")]

#[macro_use]
mod support;

mod barrier;
mod clients;
mod clocks;
mod commit;
mod entry_points;
mod locks;
mod pauses;
mod peers;
mod queues;
mod rings;
mod server;
mod shutdown;
// Tests run in alphabetical order, and this one must be last.
mod unreached;

use kv::core::types::NodeId;
use support::{
    log::Log,
    node::{Session, Setup, TestNode, get, next, put},
    search::{explore, explore_large},
};

const ME: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);
/// More entries than any test appends.
const EVERYTHING: u64 = 1_000;
