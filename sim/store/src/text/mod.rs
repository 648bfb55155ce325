//! Text formatting of messages, journal entries, actions and versions.

pub(crate) mod abridge;
pub(super) mod actions;
pub mod as_text;
pub(super) mod entries;
pub(super) mod messages;
pub mod versions;
