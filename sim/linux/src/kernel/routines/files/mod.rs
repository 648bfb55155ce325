//! Paths, descriptors and terminals, as the current thread uses them.

mod descriptors;
pub(crate) mod inodes;
pub(crate) mod paths;
pub(crate) mod permissions;
mod sharing;
mod temporary_names;
mod terminals;
