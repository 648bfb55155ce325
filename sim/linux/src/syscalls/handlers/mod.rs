//! The handlers, each with the name and the parameters of its call. One may omit its last parameters.
//!
//! A handler reads its arguments from the program's memory, acts on the kernel, and returns an `Outcome`. Its result
//! must depend only on the simulation, never on the host.
//!
//! `Reply::Park` leaves the thread stopped. When it is woken, the handler runs again from its start. So it must be safe
//! to repeat up to the point at which it parks, and records in the thread's `Progress` what it must not do twice.
//!
//! A call that needs the real kernel takes one of two ways. With `Reply::Pass` the kernel runs it as the program made
//! it. With `Tracee::real_call` the handler makes a call of its own in the stopped thread, and sees the result.

pub(crate) mod attributes;
pub(crate) mod capabilities;
pub(crate) mod descriptors;
pub(crate) mod durability;
pub(crate) mod exec;
pub(crate) mod futex;
pub(crate) mod identity;
pub(crate) mod inotify;
pub(crate) mod io;
pub(crate) mod ipc;
pub(crate) mod locks;
pub(crate) mod memory;
pub(crate) mod messages;
pub(crate) mod names;
pub(crate) mod open;
pub(crate) mod pidfd;
pub(crate) mod poll;
pub(crate) mod process;
pub(crate) mod scheduling;
pub(crate) mod signal;
pub(crate) mod socket;
pub(crate) mod splice;
pub(crate) mod status;
pub(crate) mod system;
mod terminal;
pub(crate) mod time;
pub(crate) mod timers;
pub(crate) mod users;
