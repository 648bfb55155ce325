//! Runs unmodified Linux programs under the simulation harness.
//!
//! Use it to test a server that is not written for the harness, in any language. A [`Program`] becomes a role of a
//! [`cluster`]. Its threads, clocks, randomness, sockets and files are then the simulation's, so a seed repeats
//! exactly, and the harness's faults, checkers and shrinking apply.
//!
//! # A first test
//!
//! This test sends reads and writes to Redis while its machine crashes, and checks that the replies are linearizable:
//!
//! ```no_run
//! use programs::{Program, operations::KeyValue, protocol::RespBuilder};
//!
//! // How each operation of the workload is sent, and which error means that it had no effect.
//! let protocol = RespBuilder::new()
//!     .command("get", ["GET", "{key}"])
//!     .command("put", ["SET", "{key}", "{value}"])
//!     .not_applied("LOADING")
//!     .build::<KeyValue>()?;
//!
//! // One node, which takes requests on port 6379. With `everysec`, a power failure loses a write, and the test fails.
//! let redis = Program::new("redis-server").args(["--appendonly", "yes", "--appendfsync", "always"]);
//! programs::cluster().workload(KeyValue::default()).role(redis.serving("redis", 1..=1, 6379, protocol)).check();
//! # Ok::<(), programs::protocol::TemplateError>(())
//! ```
//!
//! # Next steps
//!
//! | To | Use |
//! | --- | --- |
//! | Set a program's arguments, environment and initial files | [`Program`] |
//! | Run a container image instead of a program of the host | [`Program::image`] |
//! | Choose the requests and their checker | A workload of [`operations`] |
//! | Send them to a server | [`Program::serving`], with RESP, HTTP or a [`protocol`] of your own |
//! | Send them through a real client library | [`Program::client`] |
//! | Add a server that only other nodes reach | [`Program::role`] |
//! | Prepare disks, order the starts, and run jobs | [`Program::setup`], [`Program::after`], [`Program::restart`] |
//! | Test an application's own operations and properties | [`operations::OwnOperations`], [`Check`], [`Action`] |
//! | Test a tool without a server | [`protocol::ToolBuilder`] |
//! | Set seeds, faults and limits | The [`Sim`](harness::Sim) that [`cluster`] returns |
//! | Find the flaky tests of a suite | [`flaky`] |
//! | Run one command repeatably | [`exec`] |
//! | Describe the test in TOML, without Rust | The command `orrery-sim`, which this crate builds |
//!
//! The manual is in `docs/orrery-sim`.
//!
//! # Limits
//!
//! It runs on Linux for x86-64 with glibc, and [`unsupported`] lets a test skip elsewhere. One thread runs at a time, so
//! a race that needs weak memory is not explored. It is
//! not a sandbox for hostile programs.

pub mod cli;
mod config;
pub mod exec;
pub mod flaky;
mod instance;
pub mod operations;
mod program;
pub mod protocol;
mod search;
mod web;

#[doc(hidden)]
pub use self::search::SEARCH;
pub use self::{
    instance::task::{Action, Check},
    program::{Program, ProgramNode, Restart, cluster},
};

/// The fuzz targets of the readers of users' input.
///
/// Each takes any bytes, and panics if its reader does, or if a control character of the input reaches a message.
pub mod fuzz {
    pub use crate::cli::fuzz::{history, image, junit_report, reply, test_file};
}

/// Returns why this platform cannot run programs, if it cannot. A test can print that and return.
pub fn unsupported() -> Option<&'static str> {
    sim_linux::launch::target::UNSUPPORTED
}
