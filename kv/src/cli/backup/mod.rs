//! `orrery backup` and `orrery restore`.

pub(super) mod create;
pub(super) mod format;
pub(super) mod restore;
