//! The simulated environment: skewed clocks, a lossy network, disks and power failures.

mod annotations;
mod cluster;
pub mod host;
mod journals;
pub mod network;
mod own_disk;
mod power;
mod queue;
mod schedule;
mod script;
mod waiting;
pub(crate) mod watch;
mod wheel;

pub(crate) use self::own_disk::CrashKind;
pub use self::{
    cluster::{INVARIANT, MISUSE, Turn, World},
    queue::Wake,
};
pub use crate::{input::clock, interface::ideal_journal as disk};
