//! The supervisor of a node's processes, on ptrace and seccomp.
//!
//! A seccomp filter stops a thread at each system call, except for a few that only manage its memory. The supervisor then
//! emulates the call: descriptors, files, sockets, clocks, futexes and signals exist only here, and the real kernel sees no
//! more than processes, threads and their mappings. One thread runs at a time. A call that would block parks its thread, and is
//! tried again when something has changed.
//!
//! # The way of one call
//!
//! 1. The scheduler resumes a thread, which runs its own code until the filter stops it. The call has not begun.
//! 2. When the thread is next chosen, `dispatch` *attempts* the call. A handler reads its arguments from the program's
//!    memory, acts on the supervisor's state, and returns an `Outcome`.
//! 3. A value or an error *finishes* the call. The result goes into the thread's registers, and the kernel skips the
//!    real call.
//! 4. `Reply::Park` leaves the thread stopped. When it is woken, the handler runs again from its start. So a handler
//!    must be safe to repeat up to the point at which it parks, and records in the thread's `Progress` what it must not
//!    do twice. Only the waker of a futex and the child of a vfork finish another thread's call directly.
//!
//! A call that needs the real kernel takes one of two ways. With `Reply::Pass` the kernel runs it as the program made
//! it. With `real_call` the handler makes a call of its own in the stopped thread, and sees the result.
//!
//! Each trapped call joins a hash, with its arguments, its data and its result, by which the harness finds a run that
//! does not repeat.
//!
//! # Files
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
