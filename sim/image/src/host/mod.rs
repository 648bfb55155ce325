//! What a test takes from the host: its executables, copies of its files, and a cache.

pub mod aliases;
pub mod cache;
pub mod directory_copy;
pub mod executable;
pub mod file_tree;
pub mod generated;
mod shebang;
pub mod tool;
