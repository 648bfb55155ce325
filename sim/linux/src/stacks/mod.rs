//! Where a thread is, in the highest language that it runs and in the user's own lines. That only reads, so it changes no run.

pub(crate) mod files;
pub(crate) mod frames;
pub(crate) mod go;
pub(crate) mod sources;
pub(crate) mod threads;
