//! The operations that involve several subsystems. They hold no state, and act for the current thread.

pub(crate) mod call;
mod descriptors;
mod execution;
mod lifecycle;
pub(crate) mod paths;
pub(crate) mod system_files;
pub(crate) mod user_memory;
