//! The node runtime: the core's state machines, each behind its own lock, and the durability barrier, which holds their
//! outputs until the journal entries behind them are durable.
//!
//! [`Node::request`] and [`Node::message`] route an input into a [`Batch`]. [`Node::run`] locks each state machine that
//! has inputs once, feeds it, and puts the outputs that need not wait into the [`Outbox`]. [`Node::flush`] hands those
//! to the environment.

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
        export::{Page, RingChanging},
        fast_path::{FastPathOutcome, MAX_LOCAL_REQUESTS},
    },
    io::{
        outbox::{Batch, Outbox},
        ports::{Alarm, Ports, Position},
    },
    pause::era::{Era, Pause},
    state::Node,
};
