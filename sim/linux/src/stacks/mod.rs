//! Where a thread is, in the user's own lines. That only reads, so it changes no run.

pub(crate) mod go;
pub(crate) mod threads;
