//! The simulated environment: skewed clocks, a lossy network, disks and power failures.

pub(crate) mod aim;
mod annotations;
mod cluster;
mod connections;
mod copies;
mod files;
pub mod host;
pub(crate) mod invariant;
mod journals;
pub mod network;
mod own_disk;
mod planned;
mod power;
mod queue;
mod schedule;
mod script;
mod step;

pub use self::{
    cluster::{INVARIANT, MISUSE, Turn, World},
    queue::Wake,
};
pub(crate) use self::{files::FILE, own_disk::CrashKind};
pub use crate::{input::clock, interface::ideal_journal as disk};
