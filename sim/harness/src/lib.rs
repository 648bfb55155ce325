//! Deterministic simulation testing and model checking for distributed systems.
//!
//! The harness runs a whole cluster on one thread, under crashes, partitions and an unreliable network that a seed chooses.
//! It checks what the clients saw, shrinks a failure to a few steps, saves it as a regression, and draws it on a page.
//!
//! # A first test
//!
//! Implement [`Node`], a state machine that takes one [`Input`] at a time and acts only through its [`Io`]. Name the
//! sequential [`Spec`] that it implements, such as one of the stock [`specs`]. Then run it under [`Sim`]:
//!
//! ```
//! use harness::{
//!     Input, Io, NoMessage, Node, Sim,
//!     specs::{Counter, CounterRequest},
//! };
//!
//! /// A counter on one server, which logs each increment.
//! struct Server {
//!     count: u64,
//! }
//!
//! impl Node for Server {
//!     type Message = NoMessage;
//!     type Record = ();
//!     type Spec = Counter;
//!
//!     fn start(_: &mut Io<Self>, recovered: Vec<()>) -> Self {
//!         Self { count: recovered.len() as u64 }
//!     }
//!
//!     fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
//!         let Input::Request(id, request) = input else { return };
//!         if request == CounterRequest::Increment {
//!             self.count += 1;
//!             io.append(());
//!         }
//!
//!         // With `reply` instead, a crash could lose an acknowledged increment, and the test would fail.
//!         io.reply_after_sync(id, self.count);
//!     }
//! }
//!
//! Sim::<Server>::new().nodes(1..=1).seeds(20).check();
//! ```
//!
//! [`Sim::check`] panics on a failure, and [`Sim::run`] returns the [`Failure`] or a [`Summary`]. [`Sim::main`] makes a
//! command-line program of the test, as `examples/register.rs` does for a replicated register with a bug.
//!
//! # Three kinds of node
//!
//! | Your code is | Use | Needs |
//! | --- | --- | --- |
//! | A state machine, or a library without I/O of its own | [`Node`] | nothing |
//! | Async code on tokio | the module `service`, with the sockets of `net` | the feature `async`, and `--cfg tokio_unstable` |
//! | A Linux program in any language | the crate `programs`, or its command `orrery-sim` | Linux on x86-64 |
//!
//! # Next steps
//!
//! | To | Use |
//! | --- | --- |
//! | Check an invariant of the cluster after each step | [`Sim::always`], or [`Sim::cluster_always`] for the [`Nodes`] of several roles |
//! | Explore every order of events in a small cluster | `Model`, with the feature `model` |
//! | Keep data in files that a crash can tear | [`fs`] |
//! | Make std's clocks and randomness follow the seed | [`Sim::hooks`], with the [`Hooks`] of the crate `hooks` |
//! | Test several kinds of server together | [`Sim::cluster`], with a [`Role`] for each |
//! | Inject faults inside your own code | [`buggify`] and [`exit`] |
//! | Check transactions, logs or sets | [`workload`] |
//! | Check a history that was recorded elsewhere | [`linearizability`] |
//! | Let a coverage-guided fuzzer choose the runs | `Sim::fuzz`, with the feature `fuzz` |
//! | Monitor every message and journal entry, or build another engine | [`low_level`] |
//!
//! # Building on the harness
//!
//! A test needs none of these modules, and they may change in any release.
//!
//! | To build | Use |
//! | --- | --- |
//! | Another kind of node | [`guest`] |
//! | A search that suits that kind | [`policy`] |
//! | A command line | [`arguments`], [`interrupt`], [`reporting`], [`sharding`], and a [`Conclusion`] for its exit code |
//! | A runner of your own | [`watchdog`] |
//! | Replacements for the C library's clocks | [`ambient`] |
//!
//! # Cargo features
//!
//! | Feature | Adds |
//! | --- | --- |
//! | `async` | The modules `service` and `net` |
//! | `hyper` | A connector and an acceptor for hyper and tonic. Implies `async` |
//! | `model` | `Model`, on stateright |
//! | `fuzz` | `Sim::fuzz` and `Sim::run_input` |

mod generate;
#[cfg(feature = "model")]
mod model;
pub mod node;
pub mod policy;
mod runner;
mod sim;
mod verdict;

#[doc(inline)]
pub use sim_engine::{
    check::{linearizability, spec::Spec, violation::Violation},
    input::{
        date::{Date, DateError},
        fault::FaultName,
    },
    low_level,
    record::history::{Outcome, RecordedOperation},
    specs,
    util::{ambient::Hooks, conclusion::Conclusion, random::Random},
    workload,
};

#[cfg(feature = "model")]
pub use self::model::{Exploration, Model};
#[cfg(feature = "async")]
#[doc(inline)]
pub use self::node::service::{self, net};
#[doc(inline)]
pub use self::{
    node::{
        Failure, Input, Io, NoMessage, Node, NodeId, Nodes, RequestId, fs,
        link::{buggify, exit},
    },
    sim::{
        Sim,
        role::{Role, Roles},
        summary::Summary,
    },
};

/// The clocks and the randomness of a run with [`Hooks`], which the crate `hooks` returns in place of the C library's.
pub mod ambient {
    pub use sim_engine::util::ambient::{
        Escape, is_active, monotonic_clock, random_bytes, report, wall_clock,
    };
}

/// The arguments of [`Sim::main`], for a command line that embeds them in its own.
pub mod arguments {
    pub use sim_engine::util::duration::{parse_duration, parse_seconds_or_duration};

    pub use crate::sim::arguments::{
        Command, Invocation, ReplayArgs, Source, SweepArgs, story_time,
    };
}

/// The interface on which the crate `programs` builds its kind of node.
///
/// A [`Guest`](guest::Guest) is code that the harness runs after each event of its machine, and that never waits. Its
/// [`Machine`](guest::Machine) offers the same files, TCP and UDP that a service has, through calls that return at once.
pub mod guest {
    pub use crate::node::guest::*;
}

/// SIGINT and SIGTERM, which request that a command end in good order.
pub mod interrupt {
    pub use sim_engine::util::interrupt::{
        DebuggerGuard, Signal, SignalGuard, catch_signals, received, yield_to_debugger,
    };
}

/// The formats and the display that the commands of `orrery-sim` share.
pub mod reporting {
    pub use sim_engine::util::{
        junit, markup,
        status_line::{Status, StatusLine},
    };
}

/// The run of a [shard](low_level::shard) that another process may continue, and the distinct failures of a merge.
pub mod sharding {
    pub use sim_engine::explore::{
        distinct::distinct_failures,
        shard::run::{ShardEnd, ShardRun},
    };
}

/// The parts of a watchdog, which detects a step that never returns. Its owner sets the limits and the response.
pub mod watchdog {
    pub use sim_engine::util::watchdog::{POLL_INTERVAL, Registration, StallTimer, Watchlist};
}
