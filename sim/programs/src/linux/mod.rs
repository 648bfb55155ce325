//! The supervisor of a node's processes, on ptrace and seccomp.
//!
//! A seccomp filter stops a thread at each system call, except for a few that only manage its memory. The supervisor
//! then emulates the call: descriptors, files, sockets, clocks, futexes and signals exist only here, and the real
//! kernel sees no more than processes, threads and their mappings. One thread runs at a time. A call that would block
//! parks its thread, and is tried again when something has changed.
//!
//! `docs/internals/programs.md` shows the layers, and the path of one call through them.

mod abi;
mod boot;
mod code;
mod debugger;
mod kernel;
mod platform;
mod supervisor;
mod syscalls;
mod trace;

pub(crate) use self::{
    debugger::{check_debugger, debug},
    platform::recording::Recording,
    supervisor::Supervisor,
};

/// Why this platform cannot run programs, if it cannot.
pub(crate) const UNSUPPORTED: Option<&str> = None;
