//! Loom tests of the state that threads share. `docs/design/verification.md` describes them.
//!
//! Each rule below has the filters that select its tests in `cargo loom`.
//!
//! - Shards, topology, registers (`loom_pairs`, `locks::`, `shutdown::`). One step at a time.
//!   Compaction re-appends only what is still live.
//! - The detector's sets (`loom_pairs`). Copied under the detector's lock, so every state machine
//!   ends with the newest.
//! - Ring and epoch (`rings::`). Never go back. The epoch rises after all state machines have the
//!   ring.
//! - Limits on keys and values (`limit_bounds`). The lower bound rises after all state machines
//!   have the ring, and the upper one before any has.
//! - The lead of the hybrid clock (`clocks::`). A lead from a register reaches the first shard, and
//!   no concurrent write undoes it.
//! - Deferred batches (`backlog`). An open batch has a timer.
//! - Durability barrier (`barrier`). Reads the durable position under its lock. Releases each
//!   output once.
//! - Commit buffer (`commit`). Wakes the writer for every entry. In every durability mode, outputs
//!   that depend on an entry such as a Paxos promise wait for its fsync.
//! - Pause detector (`pause`). After a pause of the process, every thread learns of it before it
//!   goes on, and no earlier request runs.
//! - Queues, sessions (`queues`). Deliver each item once, and lose no wake-up or request to close.
//! - Peer directory (`directory`, `peer_adopted`). Each peer has one sender.
//! - Timers (`earlier_timer`). An earlier timer wakes the task.
//! - Client memory (`loom_client_`). Evicts on one view of all usage. Waiting connections wake once
//!   the total is below the limit. Requests in flight add up.
//! - Connection limit, registry (`loom_connection_`). Never above the limit. A kill counts once,
//!   and reaches its connection.
//! - Lobby (`lobby`). A new connection is served or returned.
//! - Login throttle (`throttle`). Every failure counts. Simultaneous attempts can exceed the burst
//!   by one for each further worker.
//! - Users, certificates (`reload`). The last reload wins, and a reader gets a value with its own
//!   generation number.
//! - Status (`status`). Agrees with its flags, and with the last count of the dataset.
//! - Memory limit (`memory_limit`). Input that arrives while the dataset is measured counts toward
//!   the limit.
//! - Peer links (`loom_link`). One instance for each id, saved before any link is used. Flags agree
//!   with the links. A new link inherits no time of an earlier one.
//! - Pending joins (`pending_join`). A proposal is withdrawn only while no request is open.
//! - Membership, its events (`loom_member`). The newest ring stays. No proposal follows `RING
//!   JOIN`.
//! - Scripts (`script`). The cache stays within its bound. A key with waiting calls has one worker.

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
