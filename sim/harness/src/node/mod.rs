//! The short way to test a system: implement [`Node`], and run it under [`Sim`] or, exhaustively, under `Model`.
//!
//! Both engines drive the same implementation. They are adapters over [`crate::system::System`], which remains available
//! for systems that need membership changes, stateful clients or a journal on a simulated disk.

mod adapter;
mod checks;
mod cli;
mod failure;
mod interface;
#[cfg(feature = "model")]
mod model;
mod process;
mod sim;
mod workload;

#[cfg(feature = "model")]
pub use self::model::{Exploration, Model};
pub use self::{
    failure::Failure,
    interface::{Input, Io, Node, NodeId, Request, RequestId, Response},
    sim::{Sim, Summary},
};
