//! Testing of async services that run on tokio. It needs the cargo feature `async`, and `--cfg tokio_unstable`.
//!
//! Implement [`Service`], whose page has an example, and run it with `Sim::<Async<MyService>>::new().check()`. A server
//! that only needs sockets can be a plain function instead, as in the example of [`net`].
//!
//! Each node gets a tokio runtime of its own, whose clock only the simulation moves, so `tokio::spawn`, `tokio::time`
//! and `tokio::sync` are the real ones. The service must reach its peers and its disk through its [`Env`], [`net`] or
//! [`fs`], because nothing intercepts `tokio::net` or `tokio::fs`.
//!
//! A step moves the clock, delivers one input, and runs tasks until all of them wait. In some runs a task yields at any await,
//! and may be delayed there. So the simulation explores races between nodes, timers and tasks, but not between threads. A
//! crash drops the runtime, and nothing that a destructor then does has any effect.
//!
//! The jobs of `spawn_blocking` run one at a time and in their order, each after a delay that the seed chooses. No task runs
//! during a job, so one that waits for a task fails the run.
//!
//! # Limits
//!
//! A node that exceeds one of these fails the run.
//!
//! | Quantity | Limit |
//! | --- | --- |
//! | Live tasks, and tasks spawned in one step | 100,000 |
//! | Polls in one step | 200,000 |
//! | Messages, records and notes in one step | 100,000, or about 256 MiB |
//! | Open streams | 1,024 |
//!
//! A stream buffers 64 KiB in each direction, and then its writer waits.

pub(crate) mod client;
pub(crate) mod control;
#[cfg_attr(not(tokio_unstable), path = "no_executor.rs")]
mod executor;
pub mod fs;
pub(crate) mod host;
#[cfg(feature = "hyper")]
mod http;
mod instance;
mod interface;
pub mod net;
mod node;
#[cfg(feature = "model")]
mod replay;
mod stream;

pub use sim_engine::platform::tcp::packet::Packet;

#[cfg(feature = "hyper")]
pub use self::http::Connector;
#[cfg(feature = "model")]
pub use self::replay::Replayed;
pub use self::{
    client::{Client, Operation},
    control::Control,
    host::{Host, HostResult},
    interface::{Env, Refusal, Service},
    node::Async,
    stream::{Listener, Stream},
};
