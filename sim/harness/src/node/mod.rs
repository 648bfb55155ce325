//! The short way to test a system: implement [`Node`], and run it under [`Sim`] or, exhaustively, under `Model`.
//!
//! Both engines drive the same implementation. They are adapters over [`crate::system::System`], which remains available
//! for systems that need monitors of their protocol, or a journal on a simulated disk.

// Code that is generic over a node is compiled again in each test, after each edit. Only `interface`, `process` and the
// two `boxed` modules are; everything else here works on their boxes.

pub(crate) mod adapter;
pub(crate) mod aimed_run;
pub(crate) mod auditor;
pub(crate) mod boxed_node;
pub(crate) mod boxed_spec;
pub(crate) mod checks;
pub(crate) mod context;
pub(crate) mod director;
pub(crate) mod escapes;
pub(crate) mod failure;
pub(crate) mod fault_points;
pub(crate) mod file_export;
pub mod fs;
pub(crate) mod guest;
pub(crate) mod interface;
pub(crate) mod isolation;
pub(crate) mod kernel;
pub(crate) mod layout;
pub(crate) mod limits;
pub(crate) mod link;
pub(crate) mod membership;
pub(crate) mod observer;
pub(crate) mod process;
pub(crate) mod program_run;
pub(crate) mod requests;
pub(crate) mod role;
pub(crate) mod role_plans;
pub(crate) mod runner;
pub(crate) mod scenario;
#[cfg(feature = "async")]
pub mod service;
pub(crate) mod settings;
pub(crate) mod shared;
pub(crate) mod site;
pub(crate) mod stats;
pub(crate) mod storage_run;
pub(crate) mod tcp;
pub(crate) mod topology;
pub(crate) mod verdict;
pub(crate) mod view;
pub(crate) mod watchdog;

pub use self::{
    context::{NodeId, RequestId},
    failure::Failure,
    interface::{Input, Io, NoMessage, Node, Request, Response},
    view::Nodes,
};

released_names!(node);
