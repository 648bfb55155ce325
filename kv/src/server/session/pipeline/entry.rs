//! Pipeline entry: collects the results of one command's requests, and encodes its reply.

use super::{
    reply_kind::{Next, Shape},
    results::{TOO_MANY_KEYS, TOO_MUCH, Told, bulk_or_null, held_of, scanned},
};
use crate::{
    core::{
        env::Reply,
        types::{Key, Slot, Value},
    },
    resp::codec::reply::{self, Dialect},
};

/// A command in flight.
#[derive(Debug)]
pub(crate) struct Entry {
    /// The sequence number of its first request; the others follow.
    pub(crate) first: u32,
    /// The number of requests, and how many of them have no reply yet.
    pub(crate) count: u32,
    pub(crate) missing: u32,
    pub(crate) shape: Shape,
    /// The results so far.
    pub(crate) told: Told,
    /// The command gets no reply, because the client disabled replies or a follow-up command replies for it.
    pub(crate) is_silent: bool,
}

impl Entry {
    /// Returns the request for a slot's next page, if the command lists all keys and the slot has more.
    pub(crate) fn next_page(&self, sequence: u32, part: u32, reply: &Reply) -> Option<Next> {
        let (Shape::Keys(_) | Shape::Flush, Reply::Listed(_, Some(from))) = (&self.shape, reply)
        else {
            return None;
        };
        let slot = Slot(u16::try_from(part).expect("there is a request for each slot"));
        Some(Next::Page { sequence, slot, from: *from })
    }

    /// Takes the keys of a FLUSHALL once the listing is complete, with its `is_silent` flag. This entry then sends no
    /// reply.
    pub(crate) fn take_flushed(&mut self) -> Option<(Vec<Key>, bool)> {
        let is_known = self.missing == 0 && matches!(self.shape, Shape::Flush);
        if !is_known || self.told.is_refused() {
            return None;
        }
        let keys = self.told.much.take().unwrap_or_default().keys;
        Some((keys, std::mem::replace(&mut self.is_silent, true)))
    }

    /// Records the reply to request number `part`. Returns the number of additional bytes held.
    pub(crate) fn heard(&mut self, part: usize, reply: Reply) -> usize {
        let value = match reply {
            Reply::Failed(failure) => {
                self.told.failed(failure);
                return 0;
            }
            Reply::Found(Some(record)) => record.value,
            Reply::Found(None) => None,
            Reply::Written(_) => {
                self.told.is_written = true;
                None
            }
            Reply::Listed(..) if self.told.is_too_much => return 0,
            Reply::Listed(mut keys, next) => {
                if let Shape::Keys(pattern) = &self.shape {
                    keys.retain(|key| pattern.matches(key.as_bytes()));
                }
                let bytes = held_of(&keys);
                match self.shape {
                    Shape::Keys(_) | Shape::Flush => self.told.much().keys.append(&mut keys),
                    _ => self.told.much().slots[part] = (keys, next),
                }
                self.told.much().bytes += bytes;
                return bytes;
            }
        };
        let length = value.as_ref().map_or(0, |value| value.as_bytes().len());
        self.told.found += u32::from(value.is_some());
        match self.shape {
            Shape::Get | Shape::Look(_) => {
                self.told.value = value;
                return length;
            }
            Shape::Mget if !self.told.is_too_much => {
                let much = self.told.much();
                much.values[part] = value;
                much.bytes += length;
                return length;
            }
            Shape::Mget
            | Shape::Written
            | Shape::Exists
            | Shape::Del(_)
            | Shape::Scan(_)
            | Shape::Keys(_)
            | Shape::Flush
            | Shape::Literal(_) => {}
        }
        0
    }

    /// Drops results that exceed the size limit. Returns the number of bytes freed.
    pub(crate) fn forget_values(&mut self) -> usize {
        let held = self.held();
        (self.told.much, self.told.is_too_much) = (None, true);
        held
    }

    /// Returns the number of bytes held.
    pub(crate) fn held(&self) -> usize {
        match &self.shape {
            Shape::Literal(bytes) => bytes.len(),
            Shape::Mget => {
                let values = self.told.much.as_ref().map_or(0, |much| much.values.len());
                values * size_of::<Option<Value>>() + self.told.bytes()
            }
            Shape::Get | Shape::Look(_) => {
                self.told.value.as_ref().map_or(0, |value| value.as_bytes().len())
            }
            Shape::Scan(_) | Shape::Keys(_) | Shape::Flush => self.told.bytes(),
            Shape::Written | Shape::Exists | Shape::Del(_) => 0,
        }
    }

    pub(crate) fn lists(&self) -> bool {
        matches!(self.shape, Shape::Scan(_) | Shape::Keys(_) | Shape::Flush)
    }

    /// Returns whether this is a DEL whose reads are complete and whose writes have not started. The writes are sent as
    /// soon as this holds, so it holds only once.
    pub(crate) fn has_just_read(&self) -> bool {
        matches!(self.shape, Shape::Del(_)) && self.missing == self.count / 2
    }

    /// Returns the tombstone writes of a DEL whose reads are complete, or `None` if a read failed.
    pub(crate) fn tombstones(&mut self) -> Option<Next> {
        let Shape::Del(keys) = &mut self.shape else { return None };
        if self.told.failure.is_some() {
            self.missing = 0;
            return None;
        }
        let first = self.first.wrapping_add(self.count / 2);
        Some(Next::Tombstones { first, keys: std::mem::take(keys) })
    }

    /// Encodes the reply. For MGET, encodes only the array header, and returns the values for the caller to encode.
    pub(crate) fn encode(self, out: &mut Vec<u8>, dialect: Dialect) -> Option<Vec<Option<Value>>> {
        let (mut told, shape) = (self.told, self.shape);
        match shape {
            Shape::Literal(bytes) => out.extend_from_slice(&bytes),
            _ if told.failure.is_some() => {
                told.failure.iter().for_each(|failure| reply::error(out, &told.why(failure)));
            }
            Shape::Get => bulk_or_null(out, told.value.as_ref(), dialect),
            Shape::Look(facet) => facet.encode(out, told.value.as_ref(), dialect),
            Shape::Exists | Shape::Del(_) => reply::integer(out, told.found as usize),
            Shape::Written => reply::simple(out, "OK"),
            Shape::Mget | Shape::Scan(_) if told.is_too_much => reply::error(out, TOO_MUCH),
            Shape::Keys(_) | Shape::Flush if told.is_too_much => reply::error(out, TOO_MANY_KEYS),
            Shape::Flush => {}
            Shape::Keys(_) => {
                let keys = &told.much().keys;
                reply::array(out, keys.len());
                keys.iter().for_each(|key| reply::bulk(out, key.as_bytes()));
            }
            Shape::Scan(scan) => scanned(out, &scan, &told.much().slots),
            Shape::Mget => {
                let values = std::mem::take(&mut told.much().values);
                reply::array(out, values.len());
                return Some(values);
            }
        }
        None
    }
}
