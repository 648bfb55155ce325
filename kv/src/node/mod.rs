//! A node: shards and topology, each behind a lock, and the gate that holds effects back until the
//! journal has what they rest on.
//!
//! The way of an input: [`Node::request`] or [`Node::message`] sorts it into a [`Batch`];
//! [`Node::run`] takes one lock per machine that has inputs, runs them, releases the lock, and leaves
//! what may leave now in the [`Outbox`]; [`Node::flush`] hands that to the world.

pub mod config;
pub mod durability;
mod exec;
pub mod io;
pub mod pause;
mod state;
pub mod sync;
#[cfg(test)]
mod tests;

pub use self::{
    exec::{
        export::{Page, RingMoves},
        fast_path::{MOST_LOCAL, Ran},
    },
    io::{
        outbox::{Batch, Outbox},
        ports::{Alarm, Ports, Position},
    },
    pause::era::{Era, Pause},
    state::Node,
};

released_names!(node);
