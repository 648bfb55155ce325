//! `orrery backup` and `orrery restore`.

pub(super) mod create;
pub(super) mod format;
mod reader;
pub(super) mod restore;
