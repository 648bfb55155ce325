//! The file system: its tree of paths, the status of its files, and the locks and the watches on them.

pub(crate) mod claims;
pub(crate) mod dentries;
pub(crate) mod event_queue;
pub(crate) mod location;
pub(crate) mod locks;
pub(crate) mod mounts;
pub(crate) mod namespace;
pub(crate) mod status;
pub(crate) mod watches;
