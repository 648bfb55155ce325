//! The debugger of Java. It has no I/O: `routines/runtimes/jvm.rs` and `routines/java_hangs.rs` connect it to a process.

pub(super) mod agent;
mod breakpoints;
mod bytecode;
pub(crate) mod classes;
mod connection;
mod credit;
pub(crate) mod debugger;
mod jdwp;
pub(crate) mod thread_dump;
pub(crate) mod traced;
