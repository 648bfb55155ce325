//! The simulated environment: skewed clocks, a lossy network, disks and power failures.
//!
//! A [`World`] is a discrete-event simulation on one thread. Each turn of its event loop has three parts:
//!
//! 1. The earliest event leaves the queue, and the simulated time jumps to it. Ties are broken by the order of queuing.
//! 2. The event becomes the input of one *step* of one node. The step takes no simulated time. Its timers, messages and
//!    replies are only collected, and the invariants are checked before any of them takes effect.
//! 3. Those effects become later events: the [`network`] decides the fate of each message, and the disk the latency of
//!    an fsync.
//!
//! The [`run`](mod@crate::low_level::run) drives the loop. It queues a [`Wake`] for each time at which it must act
//! itself, for example to send a client's request or to end a fault.

pub(crate) mod aim;
mod annotations;
mod cluster;
mod connections;
mod copies;
mod files;
mod healing;
mod held_timers;
pub mod host;
pub mod invariant;
mod journals;
mod logged_faults;
mod message_sites;
pub mod network;
mod omissions;
mod own_disk;
mod pause;
mod planned;
mod power;
mod queue;
mod schedule;
mod script;
mod shared_boot;
pub mod site_state;
mod sites;
mod stall;
mod step;
mod timer_slack;

pub use self::{
    cluster::{INVARIANT, MISUSE, Turn, World},
    queue::Wake,
};
pub(crate) use self::{
    files::{DISK, FILE},
    omissions::Incarnation,
    own_disk::CrashKind,
};
pub use crate::{input::clock, interface::ideal_journal as disk};
