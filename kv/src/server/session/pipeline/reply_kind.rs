//! Reply kinds, and the follow-up requests that a reply can trigger.
//!
//! A command sends one or more requests to the node, each under its own *sequence number*. Its [`ReplyKind`] says how
//! their results become the one reply to the client.

use std::sync::Arc;

use super::block::Block;
use crate::{
    core::{
        record::Record,
        types::{Key, Limits, Slot},
    },
    resp::{
        command::{scan::Scan, statement::KeyOperation, value_query::ValueQuery},
        glob::Pattern,
    },
};

/// The kind of reply that a command needs.
#[derive(Debug)]
pub(crate) enum ReplyKind {
    /// An already encoded reply.
    Literal(Vec<u8>),
    /// A value or null.
    Get,
    /// A property of a value, such as its length or TTL.
    Query(ValueQuery),
    /// `OK`, once all writes have succeeded.
    Written,
    /// An array of values or nulls.
    Mget,
    /// The number of keys that have a value.
    Exists,
    /// The number of these keys that had a value. DEL reads each key, then writes a tombstone for each.
    Del(Vec<Key>),
    /// The keys of consecutive slots, and the next cursor.
    Scan(Box<Scan>),
    /// The keys of all slots that match the pattern.
    Keys(Box<Pattern>),
    /// The number of keys in all slots.
    Count,
    /// No reply: a follow-up command deletes the listed keys, and replies.
    Flush,
    /// The reply of an operation, given the value on which it ran.
    Update(Box<Update>),
    /// The reply to EXEC.
    Block(Box<Block>),
    /// The reply of a script, which arrives already encoded, in place of a value. The field is the size of the script's
    /// arguments in bytes. The script holds a weak reference to it, so dropping it cancels the script.
    Encoded(Arc<usize>),
}

/// A conditional command on one key.
#[derive(Debug)]
pub(crate) struct Update {
    pub(crate) operation: KeyOperation,
    /// The limits under which the command began.
    pub(crate) limits: Limits,
}

/// The kind of access that a request makes to its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// A read.
    Read,
    /// A write.
    Write,
    /// A conditional command. The node runs those of one key in order.
    Update,
    /// A script or a WATCH, which runs beside no other request of its key.
    Exclusive,
}

/// Requests to send as a result of a reply.
#[derive(Debug, PartialEq, Eq)]
pub enum FollowUp {
    /// The tombstone writes of a DEL whose reads are complete.
    Tombstones {
        /// The first request's sequence number.
        first: u32,
        /// The keys to delete.
        keys: Vec<Key>,
    },
    /// The reads with which a conditional DEL at ALL finds the records to bring to every replica.
    Repairs {
        /// The first request's sequence number.
        first: u32,
        /// The deleted keys.
        keys: Vec<Key>,
    },
    /// The write to every replica of a record that one of the `Repairs` has found.
    Spread {
        /// The sequence number, reused from the read.
        sequence: u32,
        /// The key, and its record.
        record: Box<(Key, Record)>,
    },
    /// The next page of a slot's keys.
    Page {
        /// The sequence number, reused from the previous page.
        sequence: u32,
        /// The slot.
        slot: Slot,
        /// The cursor within the slot.
        from: u32,
    },
    /// The deletion of all keys that FLUSHALL listed, as a separate pipeline entry.
    Flush {
        /// The keys.
        keys: Vec<Key>,
        /// The client has disabled the reply.
        is_silent: bool,
    },
}
