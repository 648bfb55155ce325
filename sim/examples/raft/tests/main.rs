//! The tests of the raft-rs node, and of the tutorial.

mod raft;
mod tutorial;
