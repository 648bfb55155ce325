//! What a test takes from the host: its executables, copies of its files, and a cache.

pub(crate) mod aliases;
pub(crate) mod cache;
pub(crate) mod directory_copy;
pub(crate) mod executable;
pub(crate) mod file_tree;
pub(crate) mod generated;
mod shebang;
pub(crate) mod tool;
