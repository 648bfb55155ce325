//! What commands ask of a node, and what their answers look like.

use crate::{
    core::types::{Key, Slot},
    resp::command::{glob::Pattern, scan::Scan, value_query::Facet},
};

/// What a command's answer looks like.
#[derive(Debug)]
pub enum Shape {
    /// Bytes that are ready.
    Literal(Vec<u8>),
    /// A value or nothing.
    Get,
    /// Something of a value.
    Look(Facet),
    /// `OK`, once all writes are done.
    Written,
    /// Values or nothings.
    Mget,
    /// How many of the keys have a value.
    Exists,
    /// How many of the keys had a value: reads first, then as many tombstones.
    Del(Vec<Key>),
    /// Keys of slots, one after the other, and where the next ones are.
    Scan(Box<Scan>),
    /// The keys of all slots that this pattern takes.
    Keys(Box<Pattern>),
    /// Nothing: the keys of all slots are deleted then, and that is answered.
    Flush,
}

/// What requests on a key do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// They read.
    Read,
    /// They write.
    Write,
}

/// What is to be asked because of an answer.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// The reads of a DEL are answered.
    Tombstones {
        /// The first request's sequence number.
        first: u32,
        /// What to delete.
        keys: Vec<Key>,
    },
    /// A slot has more keys.
    Page {
        /// The request's sequence number, once more.
        sequence: u32,
        /// The slot.
        slot: Slot,
        /// The place of the first one.
        from: u32,
    },
    /// All keys are known, and are to be deleted: a command of its own.
    Flush {
        /// The keys.
        keys: Vec<Key>,
        /// The client wants no answer.
        is_silent: bool,
    },
}
