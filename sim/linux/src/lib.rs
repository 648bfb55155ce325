//! Runs a node's unmodified Linux programs as part of a simulation. This crate is internal to `programs`.
//!
//! Four nouns explain it:
//!
//! - A *recipe* ([`launch`]) says what a node runs, and on which files.
//! - The *supervisor* runs those processes under ptrace, one thread at a time. A seccomp filter stops a thread at each
//!   system call, except for a few that only manage its memory. [`supervision`] has the values that it exchanges with its node.
//! - The *kernel* emulates the call. Descriptors, files, sockets, clocks, futexes and signals exist only there, and the real
//!   kernel sees no more than processes, threads and their mappings. A call that would block parks its thread, and is tried
//!   again when something has changed.
//! - The *instruments* observe the kernel, which knows none of them. `races` stalls threads, `runtimes` traces the lines of Python
//!   and Java for that, `stacks` finds where a thread is, and `diagnostics` describes hangs and crashes.
//!
//! To add a system call, give it a row in `syscalls/table.rs` and a function in `syscalls/handlers`.

#![allow(missing_docs, reason = "only the crates of `programs` use these items")]

pub mod launch;
pub mod supervision;

// The supervisor needs Linux for x86-64 with glibc. Elsewhere `launch::target` has a stand-in, which reports that.
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod abi;
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod boot;
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod code;
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod debugger;
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod diagnostics;
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod kernel;
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod platform;
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod races;
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod runtimes;
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod stacks;
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod supervisor;
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod syscalls;
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod trace;
