//! The routines that involve several subsystems. They hold no state, and act for the current thread.
//!
//! The files here concern every call, and each directory has one subject.

pub(crate) mod call;
pub(crate) mod files;
mod limits;
pub(crate) mod processes;
pub(crate) mod system;
mod tracing;
pub(crate) mod user_memory;
