//! What nodes live in: clocks that lie, a network that loses, a disk, power that fails.

pub mod clock;
mod cluster;
pub mod disk;
pub mod host;
mod journals;
pub mod network;
mod own_disk;
mod power;
mod queue;
mod schedule;
mod script;
mod waiting;
mod wheel;

pub(crate) use self::own_disk::Ending;
pub use self::{
    cluster::{INVARIANT, Turn, World},
    queue::Wake,
};
