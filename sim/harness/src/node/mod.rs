//! The interface that your system implements, and the types that it meets there.
//!
//! A system under test is a cluster of state machines. Each implements [`Node`]: it takes one [`Input`] at a time, and
//! acts only through its [`Io`]. So the harness decides every delay, loss and crash, and can repeat a run exactly. One
//! implementation runs under [`Sim`](crate::Sim), which samples runs from seeds, and under `Model`, which explores
//! every order of events in a small cluster.
//!
//! | To | See |
//! | --- | --- |
//! | Write a node | [`Node`], which has a replicated example |
//! | Handle requests, messages, timers and fsyncs | [`Input`] |
//! | Send, reply, append to the log and set timers | [`Io`] |
//! | Name the types of a node's specification | [`Request`] and [`Response`] |
//! | Keep data in files instead of the log | [`fs`] |
//! | Test async code on tokio | the module `service`, with the feature `async` |
//! | State an invariant across several kinds of node | [`Nodes`] |
//! | Understand and replay a failed run | [`Failure`] |
//!
//! A system that needs monitors of its protocol, or its own journal on a simulated disk, implements the
//! [`System`](crate::low_level::system::System) of the low level instead.

// Code that is generic over a node is compiled again in each test, after each edit. Only `interface`, `process` and the
// two `boxed` modules are; everything else here works on their boxes.

pub(crate) mod adapter;
pub(crate) mod boxed_node;
pub(crate) mod boxed_spec;
pub(crate) mod checks;
pub(crate) mod context;
pub(crate) mod fault_points;
pub(crate) mod guest;
pub(crate) mod interface;
pub(crate) mod layout;
pub(crate) mod link;
pub(crate) mod membership;
pub(crate) mod process;
mod revision;
pub(crate) mod role;
pub(crate) mod run_settings;
pub(crate) mod scenario;
#[cfg(feature = "async")]
pub mod service;
pub(crate) mod shared;
pub(crate) mod task;
pub(crate) mod timers;
mod validation;
pub(crate) mod view;
pub(crate) mod watchdog;

#[doc(inline)]
pub use sim_engine::platform::fs;
#[doc(inline)]
pub use sim_engine::platform::topology::NodeId;

pub use self::{
    context::{NoMessage, RequestId},
    interface::{Input, Io, Node, Request, Response},
    view::Nodes,
};
pub use crate::verdict::failure::Failure;
