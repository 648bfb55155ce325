//! The routines that involve several subsystems. They hold no state, and act for the current thread.

pub(crate) mod call;
mod call_sites;
mod cores;
mod delays;
mod descriptors;
mod execution;
mod explanations;
pub(crate) mod inodes;
mod lifecycle;
mod limits;
pub(crate) mod loading;
pub(crate) mod paths;
pub(crate) mod permissions;
mod preemption;
pub(crate) mod process_files;
mod process_status;
mod robust_mutexes;
mod sdk;
mod sharing;
mod stalls;
pub(crate) mod system_files;
mod terminals;
mod tracing;
pub(crate) mod user_memory;
mod watching;
