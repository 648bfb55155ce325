//! The file system: its tree of paths, the status of its files, and the locks on them.

pub(crate) mod locks;
pub(crate) mod namespace;
pub(crate) mod status;
