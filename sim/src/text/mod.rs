//! Text formatting of messages, actions and versions.

pub(super) mod actions;
pub mod as_text;
pub(super) mod messages;
pub mod versions;
