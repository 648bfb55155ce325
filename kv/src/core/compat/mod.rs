//! Typed views of the released enums that cannot grow.
//!
//! Newer kinds of messages and journal entries travel inside older variants. Only this module knows how. Other code matches
//! on [`Payload`] and [`JournalItem`], in which each variant has one meaning.

mod bundle;
mod journal;
mod message;

#[allow(unused_imports, reason = "only the server uses it")]
pub(crate) use self::bundle::MAX_BUNDLE_MESSAGES;
pub(crate) use self::message::{NEWEST_PROTOCOL, WITH_FLOW_CONTROL};
pub(crate) use self::{journal::ItemTag, message::MessageTag};
pub use self::{
    journal::{EncodedItem, JournalItem},
    message::{Encoded, EncodedBundle, Payload},
};
pub use super::message::batch::{EncodedBatch, EncodedBatchAck};
