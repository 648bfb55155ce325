//! The state that the server's threads share, if it carries a rule. These types use no runtime, socket or file, so that
//! loom can explore them. Each method is atomic. `kv/tests/interleavings/main.rs` lists the rules and their tests.

pub mod clients;
pub mod journal;
pub mod keyed_queue;
pub mod member_events;
pub mod membership;
pub mod memory_limit;
pub mod peers;
pub mod reloadable;
pub mod script_cache;
pub mod serving;
mod signal;
pub mod status;
pub mod timer_queue;

#[cfg(not(loom))]
use super::platform::watch;
// As in the simulation, this stands in for tokio's channel.
#[cfg(loom)]
#[path = "../../simnet/watch.rs"]
pub mod watch;
