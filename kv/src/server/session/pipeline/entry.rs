//! Pipeline entry: collects the results of one command's requests, and encodes its reply.
//!
//! A request's `part` is its index within its command. For KEYS, DBSIZE and FLUSHALL, that is also its slot.
//!
//! A DEL has two phases, each with one request for each key. A plain DEL reads the keys, to count them, and then
//! writes tombstones. A conditional DEL at ALL deletes them by consensus, and then reads each record to write it to
//! every replica. While a replica has no memory for tombstones, a plain DEL skips the keys without a value, and leaves the
//! last sequence numbers of its second phase unused.

use super::{
    reply_kind::{FollowUp, ReplyKind, Update},
    results::{
        CommandResults, LIMITS_RAISED, REPLY_TOO_LARGE, SlotPage, TOO_MANY_KEYS, bulk_or_null,
        encode_scan, size_of_keys,
    },
};
use crate::{
    core::{
        env::Reply,
        types::{Key, Limits, Slot, Value},
    },
    resp::codec::reply::{self, Dialect},
};

/// A command in flight.
#[derive(Debug)]
pub(crate) struct Entry {
    /// The sequence number of its first request; the others follow.
    pub(crate) first: u32,
    /// The number of requests.
    pub(crate) count: u32,
    /// The number of requests without a reply. The command is complete at zero.
    pub(crate) pending: u32,
    pub(crate) kind: ReplyKind,
    /// The results so far.
    pub(crate) results: CommandResults,
    /// The command gets no reply, because the client disabled replies or a follow-up command replies for it.
    pub(crate) is_silent: bool,
}

impl Entry {
    /// Returns the request that continues one under its sequence number: a slot's next page, if the command lists all keys
    /// and the slot has more, or the write that follows a read of a conditional DEL.
    pub(crate) fn next_request(&self, sequence: u32, part: u32, reply: &Reply) -> Option<FollowUp> {
        match (&self.kind, reply) {
            (ReplyKind::Del(keys), Reply::Found(Some(record))) => {
                // Only a request of the second phase continues. Those are numbered after the first phase's.
                let index = part.checked_sub(self.deleted_keys())?;
                let key = keys.get(index as usize)?;
                Some(FollowUp::Spread { sequence, record: Box::new((key.clone(), record.clone())) })
            }
            (
                ReplyKind::Keys(_) | ReplyKind::Count | ReplyKind::Flush,
                Reply::Listed(_, Some(from)),
            ) => {
                let slot = Slot(u16::try_from(part).expect("there is a request for each slot"));
                Some(FollowUp::Page { sequence, slot, from: *from })
            }
            _ => None,
        }
    }

    /// Returns the number of keys of a DEL. It has two phases, each with one request for each key.
    pub(super) fn deleted_keys(&self) -> u32 {
        self.count / 2
    }

    /// Completes the command with an error. Returns the number of additional bytes held.
    pub(crate) fn reject(&mut self, error: &str) -> usize {
        let mut bytes = Vec::new();
        reply::error(&mut bytes, error);
        let size = bytes.len();

        self.kind = ReplyKind::Literal(bytes);
        self.pending = 0;
        size
    }

    /// Takes the keys of a FLUSHALL once the listing is complete, with its `is_silent` flag. This entry then sends no
    /// reply.
    pub(crate) fn take_flushed(&mut self) -> Option<(Vec<Key>, bool)> {
        let is_listed = self.pending == 0 && matches!(self.kind, ReplyKind::Flush);
        if !is_listed || self.results.is_error() {
            return None;
        }

        let keys = self.results.bulk.take().unwrap_or_default().keys;
        let was_silent = self.is_silent;
        self.is_silent = true;
        Some((keys, was_silent))
    }

    /// Records a page of keys, and the position of the slot's `next` page. Returns the number of additional bytes held.
    fn record_page(&mut self, part: usize, mut keys: Vec<Key>, next: Option<u32>) -> usize {
        if let ReplyKind::Keys(pattern) = &self.kind {
            keys.retain(|key| pattern.matches(key.as_bytes()));
        }

        let bytes = size_of_keys(&keys);
        match self.kind {
            ReplyKind::Keys(_) | ReplyKind::Flush => self.results.bulk().keys.append(&mut keys),
            _ => self.results.bulk().slots[part] = SlotPage { keys, next },
        }
        self.results.bulk().bytes += bytes;
        bytes
    }

    /// Records the reply to request number `part`. Returns the number of additional bytes held.
    pub(crate) fn record_reply(&mut self, part: usize, reply: Reply) -> usize {
        // A record in the reply to a conditional command means that it ran. After WATCH, it means a conflict instead.
        let is_guarded = matches!(&self.kind, ReplyKind::Block(block) if block.watched.is_some());
        let has_record = matches!(reply, Reply::Found(_));
        if self.results.is_conditional && has_record && !is_guarded {
            self.results.is_written = true;
        }

        let is_second_phase =
            matches!(self.kind, ReplyKind::Del(_)) && part >= self.deleted_keys() as usize;
        match reply {
            // The reads of a conditional DEL follow its deletes, and do not count.
            Reply::Found(_) if is_second_phase => self.record_value(part, None),
            Reply::Found(Some(record)) => self.record_value(part, record.value),
            Reply::Found(None) => self.record_value(part, None),
            Reply::Written(_) => {
                self.results.is_written = true;
                self.record_value(part, None)
            }
            Reply::Listed(keys, _) if matches!(self.kind, ReplyKind::Count) => {
                self.results.found += u32::try_from(keys.len()).expect("a page is short");
                0
            }
            Reply::Listed(..) if self.results.is_too_large => 0,
            Reply::Listed(keys, next) => self.record_page(part, keys, next),
            Reply::Failed(failure) => {
                self.results.record_failure(failure);
                0
            }
        }
    }

    /// Counts a value, and keeps it if the reply needs it. Returns the number of additional bytes held.
    #[inline]
    fn record_value(&mut self, part: usize, value: Option<Value>) -> usize {
        let length = value.as_ref().map_or(0, |value| value.as_bytes().len());
        if value.is_some() {
            self.results.found += 1;
            if let Some(filter) = self.results.tombstone_filter() {
                filter.has_value[part] = true;
            }
        }

        match self.kind {
            ReplyKind::Get | ReplyKind::Query(_) | ReplyKind::Update(_) | ReplyKind::Encoded(_) => {
                self.results.value = value;
                length
            }
            ReplyKind::Mget | ReplyKind::Block(_) if !self.results.is_too_large => {
                let bulk = self.results.bulk();
                bulk.values[part] = value;
                bulk.bytes += length;
                length
            }
            ReplyKind::Mget
            | ReplyKind::Block(_)
            | ReplyKind::Written
            | ReplyKind::Exists
            | ReplyKind::Del(_)
            | ReplyKind::Scan(_)
            | ReplyKind::Keys(_)
            | ReplyKind::Count
            | ReplyKind::Flush
            | ReplyKind::Literal(_) => 0,
        }
    }

    /// Drops results that exceed the size limit. Returns the number of bytes freed.
    pub(crate) fn drop_results(&mut self) -> usize {
        let held_bytes = self.held_bytes();
        self.results.bulk = None;
        self.results.is_too_large = true;
        held_bytes - self.held_bytes()
    }

    /// Returns the number of bytes held.
    pub(crate) fn held_bytes(&self) -> usize {
        let value_bytes = self.results.value.as_ref().map_or(0, |value| value.as_bytes().len());
        match &self.kind {
            ReplyKind::Literal(bytes) => bytes.len(),
            ReplyKind::Mget => {
                let values = self.results.bulk.as_ref().map_or(0, |bulk| bulk.values.len());
                values * size_of::<Option<Value>>() + self.results.bytes()
            }
            ReplyKind::Get | ReplyKind::Query(_) | ReplyKind::Update(_) => value_bytes,
            ReplyKind::Encoded(argument_bytes) => **argument_bytes + value_bytes,
            ReplyKind::Block(block) => block.bytes + self.results.bytes(),
            ReplyKind::Scan(_) | ReplyKind::Keys(_) | ReplyKind::Flush => self.results.bytes(),
            ReplyKind::Written | ReplyKind::Exists | ReplyKind::Count | ReplyKind::Del(_) => 0,
        }
    }

    pub(crate) fn lists_keys(&self) -> bool {
        matches!(
            self.kind,
            ReplyKind::Scan(_) | ReplyKind::Keys(_) | ReplyKind::Count | ReplyKind::Flush
        )
    }

    /// Returns whether this is a DEL whose reads are complete and whose writes have not started. The writes are sent as
    /// soon as this holds, so it holds only once.
    pub(crate) fn is_ready_to_delete(&self) -> bool {
        matches!(self.kind, ReplyKind::Del(_)) && self.pending == self.deleted_keys()
    }

    /// Returns the second phase of a DEL whose first is complete. After a failure, completes the command instead.
    pub(crate) fn tombstones(&mut self) -> Option<FollowUp> {
        let first = self.first.wrapping_add(self.deleted_keys());
        let ReplyKind::Del(keys) = &mut self.kind else { return None };
        if self.results.failure.is_some() {
            self.pending = 0;
            return None;
        }

        if self.results.is_conditional {
            // The entry keeps the keys for the writes that follow these reads.
            return Some(FollowUp::Repairs { first, keys: keys.clone() });
        }

        let mut keys = std::mem::take(keys);
        if let Some(filter) = self.results.tombstone_filter() {
            let mut has_value = filter.has_value.iter();
            keys.retain(|_| has_value.next() == Some(&true));
            self.pending = self.results.found;
        }
        Some(FollowUp::Tombstones { first, keys })
    }

    /// Encodes the reply. For MGET, encodes only the array header, and returns the values for the caller to encode.
    /// The command ran under limits of at most `newest`.
    pub(crate) fn encode(
        self,
        out: &mut Vec<u8>,
        dialect: Dialect,
        newest: &Limits,
    ) -> Option<Vec<Option<Value>>> {
        let mut results = self.results;
        // A command that was rejected keeps that error, even if one of its requests failed too.
        if let Some(failure) = &results.failure
            && !matches!(self.kind, ReplyKind::Literal(_))
        {
            reply::error(out, &results.error_message(failure));
            return None;
        }

        match self.kind {
            ReplyKind::Literal(bytes) => out.extend_from_slice(&bytes),
            ReplyKind::Get => bulk_or_null(out, results.value.as_ref(), dialect),
            ReplyKind::Query(query) => query.encode(out, results.value.as_ref(), dialect),
            ReplyKind::Exists | ReplyKind::Count => reply::integer(out, results.found as usize),
            ReplyKind::Del(_) => match results.tombstone_filter() {
                Some(filter) if filter.has_value.contains(&false) => {
                    reply::error(out, &filter.full.partial_delete_error())
                }
                _ => reply::integer(out, results.found as usize),
            },
            ReplyKind::Written => reply::simple(out, "OK"),
            ReplyKind::Mget | ReplyKind::Scan(_) if results.is_too_large => {
                reply::error(out, REPLY_TOO_LARGE)
            }
            ReplyKind::Keys(_) | ReplyKind::Flush if results.is_too_large => {
                reply::error(out, TOO_MANY_KEYS)
            }
            // The follow-up command that deletes the keys replies instead.
            ReplyKind::Flush => {}
            ReplyKind::Update(update) => {
                // The result is the value before the operation, which runs again here to produce the reply.
                let Update { operation, limits } = &*update;

                // An operation that is too long for its own limits may have succeeded under higher ones.
                let is_outcome_unknown =
                    limits != newest && operation.exceeds(&mut results.value.clone(), limits);
                if is_outcome_unknown {
                    reply::error(out, LIMITS_RAISED);
                } else {
                    operation.run(&mut results.value, limits, out, dialect);
                }
            }
            ReplyKind::Block(block) => block.encode(results, out, dialect, newest),
            ReplyKind::Encoded(_) => {
                if let Some(value) = &results.value {
                    out.extend_from_slice(value.as_bytes());
                }
            }
            ReplyKind::Keys(_) => {
                let keys = &results.bulk().keys;
                reply::array(out, keys.len());
                for key in keys {
                    reply::bulk(out, key.as_bytes());
                }
            }
            ReplyKind::Scan(scan) => encode_scan(out, &scan, &results.bulk().slots),
            ReplyKind::Mget => {
                let values = std::mem::take(&mut results.bulk().values);
                reply::array(out, values.len());
                return Some(values);
            }
        }
        None
    }
}
