//! What a test takes from the host: its executables, and copies of its files.

pub(crate) mod directory_copy;
pub(crate) mod executable;
pub(crate) mod file_tree;
