//! A session of gdb on the recording of a run.
//!
//! The run has ended before the session begins, so nothing that the user does can change it. The debugger sees a
//! [playback](super::platform::playback) of one program. It goes forward by running the recorded turns, and backward by running them again
//! up to an earlier [moment]. `docs/design/linux.md` has an overview.
//!
//! | Modules | Contents |
//! | --- | --- |
//! | [`session`] | The start of gdb, or the wait for it |
//! | [`server`], [`connection`] | The loop of the remote protocol, and its socket |
//! | [`target`], [`registers`], [`monitor`], [`linker`] | The answers to gdb's requests |
//! | [`choice`] | The program and the moment at which a session starts |
//! | [`history`], [`reverse`], [`predecessor`] | The movements that gdb requests |
//! | [`cursor`], [`moment`], [`user_triggers`] | The place of the playback, its name, and the user's breakpoints |
//!
//! Watchpoints and hardware breakpoints share three debug registers. A breakpoint takes a free one
//! while the program has replaced the first byte under it, and is passed if none is free. If a
//! system call or another process writes a watched word, gdb stops at the next instruction of any
//! thread.

mod choice;
mod connection;
mod cursor;
mod history;
mod linker;
mod moment;
mod monitor;
mod predecessor;
mod registers;
mod reverse;
mod server;
mod session;
mod target;
mod user_triggers;

pub use self::session::{check_debugger, debug};
