//! The supervisor of a node's processes, on ptrace and seccomp.
//!
//! A seccomp filter stops a thread at each system call, except for a few that only manage its memory. The supervisor then
//! emulates the call: descriptors, files, sockets, clocks, futexes and signals exist only here, and the real kernel sees no
//! more than processes, threads and their mappings. One thread runs at a time. A call that would block parks its thread, and is
//! tried again when something has changed.
//!
//! | Files | Contents |
//! | --- | --- |
//! | `tracee`, `launch`, `image`, `vdso`, `spin`, `affinity` | ptrace, and what a program can learn or do without a call |
//! | `state`, `scheduler`, `memory`, `calls` | The threads, their order, and the table of calls |
//! | `processes`, `futex`, `signals`, `signal_calls`, `time`, `identity` | The calls on those |
//! | `object`, `descriptors`, `transfer`, `poll`, `readiness`, `pipe` | Descriptors, and reads and writes on any of them |
//! | `namespace`, `paths`, `system_files`, `files`, `status`, `mappings`, `locks` | Files |
//! | `address`, `socket`, `sockets`, `socket_options`, `messages`, `interfaces` | Sockets |

#![allow(non_upper_case_globals, reason = "libc names the system calls `SYS_read` and so on")]

mod address;
mod affinity;
mod bytes;
mod call_names;
mod calls;
mod descriptors;
mod files;
mod futex;
mod identity;
mod image;
mod interfaces;
mod launch;
mod locks;
mod mappings;
mod memory;
mod messages;
mod namespace;
mod object;
mod paths;
mod pipe;
mod poll;
mod processes;
mod readiness;
mod scheduler;
mod signal_calls;
mod signals;
mod socket;
mod socket_options;
mod sockets;
mod spin;
mod state;
mod status;
mod system_files;
mod time;
mod tracee;
mod transfer;
mod vdso;

pub(crate) use self::state::Supervisor;

/// Why this platform cannot run programs, if it cannot.
pub(crate) const UNSUPPORTED: Option<&str> = None;
