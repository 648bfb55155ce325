//! The prefix cache, with which runs share the work of their programs up to the point at which they differ.
//!
//! A start of a node is a function of the supervisor's requests. The [`tape`] has the answers of earlier runs, and while a
//! [`Session`] finds its requests there, no process exists. At the first new one it restores the latest [`snapshot`] that it
//! has passed, and repeats the requests since then. The engine and the emulated kernel always run from time zero, so their
//! state is never copied, and each node leaves the tape by itself.

mod layout;
mod session;
mod snapshot;
mod tape;
mod template;

pub(crate) use self::session::Session;
pub(super) use self::{session::Answer, snapshot::Snapshot};
