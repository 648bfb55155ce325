//! Command results: accumulates the replies to one command's requests, and picks the error to report.
//!
//! A *definite* failure means that the request had no effect. After an *indeterminate* one, such as a timeout, it may
//! have been applied.

use std::{fmt, vec};

use crate::{
    core::{
        env::Failure,
        ring::RING_SIZE,
        types::{Key, NodeId, Slot, Value},
    },
    resp::{
        codec::reply::{self, Dialect},
        command::scan::{Cursor, Scan},
    },
};

/// Results of one command's requests, reduced to what its reply needs.
#[derive(Debug, Default)]
pub struct CommandResults {
    /// The number of keys that have a value.
    pub found: u32,
    /// The value, for a command that reads one.
    pub value: Option<Value>,
    /// Results of MGET, SCAN, KEYS, FLUSHALL and some DELs. Boxed, because most commands have none.
    pub bulk: Option<Box<BulkResults>>,
    /// The failure to report.
    pub failure: Option<Failure>,
    /// At least one write succeeded.
    pub is_written: bool,
    /// The requests are conditional commands.
    pub is_conditional: bool,
    /// The results exceeded the size limit, and were dropped.
    pub is_too_large: bool,
}

/// The rest of an MGET reply whose header is already encoded.
#[derive(Debug, Default)]
pub struct ReplyRemainder {
    /// The values not yet encoded.
    pub values: vec::IntoIter<Option<Value>>,
    /// The bytes charged for the reply until it is fully encoded.
    pub held_bytes: usize,
}

/// Results of a command on many keys.
#[derive(Debug, Default)]
pub struct BulkResults {
    /// The values of MGET, in request order.
    pub values: Vec<Option<Value>>,
    /// For SCAN: one page of each slot.
    pub slots: Vec<SlotPage>,
    /// For KEYS and FLUSHALL: the matching keys of all slots.
    pub keys: Vec<Key>,
    /// For a plain DEL, while a replica has no memory for tombstones that free nothing.
    pub tombstone_filter: Option<TombstoneFilter>,
    /// The total size of these results, in bytes.
    pub bytes: usize,
}

/// Restricts the tombstones of a plain DEL to the keys that its reads found with a value.
///
/// A DEL that skips a key must not reply with a count. An acknowledged delete supersedes the writes that its read
/// missed, and only a tombstone does that.
#[derive(Debug)]
pub struct TombstoneFilter {
    /// The replica that has no memory for the other tombstones.
    pub full: OutOfMemory,
    /// Whether each key was found with a value, in request order.
    pub has_value: Vec<bool>,
}

/// A page of a slot's keys.
#[derive(Clone, Debug, Default)]
pub struct SlotPage {
    pub keys: Vec<Key>,
    /// The cursor of the slot's next page, if it has one.
    pub next: Option<u32>,
}

impl CommandResults {
    /// Returns the bulk results, allocating them on first use.
    pub fn bulk(&mut self) -> &mut BulkResults {
        self.bulk.get_or_insert_default()
    }

    /// Returns [`BulkResults::tombstone_filter`], without allocating the bulk results.
    pub fn tombstone_filter(&mut self) -> Option<&mut TombstoneFilter> {
        self.bulk.as_mut()?.tombstone_filter.as_mut()
    }

    /// Returns the size of the bulk results, in bytes.
    pub fn bytes(&self) -> usize {
        self.bulk.as_ref().map_or(0, |bulk| bulk.bytes)
    }

    /// Returns whether the command's reply is certain to be an error.
    pub fn is_error(&self) -> bool {
        self.failure.is_some() || self.is_too_large
    }

    /// Records a failure. An indeterminate failure takes precedence over a definite one.
    pub fn record_failure(&mut self, failure: Failure) {
        let takes_precedence = match self.failure {
            Some(earlier) => earlier.is_definite() && !failure.is_definite(),
            None => true,
        };
        if takes_precedence {
            self.failure = Some(failure);
        }
    }

    /// Returns the error reply. A definite failure covers only its own request, so it becomes PARTIAL if another write
    /// succeeded.
    pub fn error_message(&self, failure: &Failure) -> String {
        let text = failure.to_string();
        let is_partial = self.is_written && failure.is_definite();
        // The first word of an error is its code.
        if is_partial && let Some((code, _)) = text.split_once(' ') {
            return format!("{PARTIAL} ({code})");
        }
        if self.is_conditional && *failure == Failure::Timeout {
            return CONDITIONAL_TIMEOUT.into();
        }
        text
    }
}

/// The error for a command that wrote some keys and failed on others. The code of the failure follows it. A block is not
/// safe to repeat, because it would run twice on the keys that were written.
const PARTIAL: &str = "PARTIAL only some keys were written; read the keys to find out which, or retry the command unless it is EXEC";

/// The error for a conditional command that timed out. Unlike a plain write, it is not safe to repeat.
const CONDITIONAL_TIMEOUT: &str = "TIMEOUT too few replicas responded in time; the command may have been applied, once at most; settle the outcome with GETEX before you retry: on this connection, or on another after a wait (8 s by default)";

/// The error for a conditional command that is too long for the limits under which it began, but may have run under higher
/// ones. Replicas report only the value before it, so its outcome is unknown.
pub const LIMITS_RAISED: &str = "TIMEOUT --max-value was raised while the command ran; it may have been applied, once at most; settle the outcome with GETEX before you retry: on this connection, or on another after a wait (8 s by default)";

/// The error for a reply that would exceed the size limit.
pub const REPLY_TOO_LARGE: &str = "ERR reply too large; request fewer keys";

/// The error for a KEYS or FLUSHALL whose key list would exceed the size limit.
pub const TOO_MANY_KEYS: &str = "ERR too many keys for one command; use SCAN to list them in pages";

/// The error for a write that this member has no memory for. It starts with the text that Redis sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutOfMemory(pub NodeId);

impl fmt::Display for OutOfMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "OOM command not allowed when used memory > 'maxmemory'. Member {} is full and nothing was written; delete \
             keys, add nodes or raise --max-memory",
            self.0
        )
    }
}

impl OutOfMemory {
    /// Returns the error for a DEL that has deleted its keys with a value, and has written nothing for the others.
    pub fn partial_delete_error(self) -> String {
        format!(
            "PARTIAL the keys with a value are deleted, and the others were left as they are, because member {} has no \
             memory for their tombstones; delete keys, add nodes or raise --max-memory (OOM)",
            self.0
        )
    }
}

/// Returns the bytes charged for holding `keys`.
pub fn size_of_keys(keys: &[Key]) -> usize {
    keys.iter().map(|key| size_of::<Key>() + key.as_bytes().len()).sum()
}

/// Encodes a SCAN reply with the keys up to and including the first slot that has more pages. A later SCAN lists the
/// slots after it again.
pub fn encode_scan(out: &mut Vec<u8>, scan: &Scan, slots: &[SlotPage]) {
    // `slots` has one page for each slot, from that of the cursor on.
    let complete_slots = slots.iter().take_while(|page| page.next.is_none()).count();
    let next_slot = usize::from(scan.cursor.slot.0) + complete_slots;
    let next_page = slots.get(complete_slots).and_then(|page| page.next);
    let next = next_cursor(next_slot, next_page);

    let listed = slots.iter().take(complete_slots + 1).flat_map(|page| &page.keys);
    let keys: Vec<&Key> = listed.filter(|key| scan.wants(key.as_bytes())).collect();

    reply::array(out, 2);
    reply::bulk(out, next.number().to_string().as_bytes());
    reply::array(out, keys.len());
    for key in keys {
        reply::bulk(out, key.as_bytes());
    }
}

/// Returns the cursor at which a scan continues in `slot`: at `next_page`, or else at the slot's start.
fn next_cursor(slot: usize, next_page: Option<u32>) -> Cursor {
    let Ok(slot) = u16::try_from(slot) else { return Cursor::START };
    match next_page {
        Some(from) => Cursor { slot: Slot(slot), from },
        None if slot < RING_SIZE => Cursor { slot: Slot(slot), from: 0 },
        // The ring's last slot is complete, which ends the iteration.
        None => Cursor::START,
    }
}

/// Encodes a value, or null.
pub fn bulk_or_null(out: &mut Vec<u8>, value: Option<&Value>, dialect: Dialect) {
    match value {
        Some(value) => reply::bulk(out, value.as_bytes()),
        None => reply::null(out, dialect),
    }
}
