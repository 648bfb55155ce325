//! Urgent data, as tcp(7) describes it: one byte of the stream, the *mark*, which a reader can take ahead of those before it.
//!
//! A stream has one mark at a time. A read stops before it, and skips it unless urgent data is inline. A later mark turns the
//! earlier one into an ordinary byte.

use super::Connection;
use crate::platform::tcp::packet::{Ack, Body, Bytes};

impl Connection {
    /// Makes the last byte that was written the mark. Its segment must not have been sent.
    pub fn mark_last_byte(&mut self) {
        self.marks.sent = (self.sent + self.unsent.len() as u64).checked_sub(1);
    }

    /// Returns the body of the segment with these bytes.
    pub(super) fn data_body(&self, ack: Ack, offset: u64, bytes: Bytes) -> Body {
        let offsets = offset..offset + bytes.0.len() as u64;
        match self.marks.sent.filter(|mark| offsets.contains(mark)) {
            Some(mark) => Body::Urgent(ack, offset, bytes, mark),
            None => Body::Data(ack, offset, bytes),
        }
    }

    /// Notes the mark of a segment, unless that is a duplicate.
    pub(super) fn announce_mark(&mut self, mark: u64) {
        if mark >= self.progress.received {
            self.marks.announced = self.marks.announced.max(Some(mark));
        }
    }

    /// Adopts the announced mark, once its byte has arrived.
    pub(super) fn adopt_mark(&mut self) {
        let received = self.progress.received;
        let Some(mark) = self.marks.announced.take_if(|mark| *mark < received) else { return };

        // A reader that has reached the earlier mark never finds that byte in the stream.
        self.read(self.skipped_bytes());
        self.marks.arrived = Some(mark);
        self.marks.is_taken = false;
    }

    /// Returns the number of unread bytes before the mark, if there is one.
    pub fn bytes_before_mark(&self) -> Option<usize> {
        let distance = self.marks.arrived?.checked_sub(self.progress.read)?;
        Some(distance as usize)
    }

    fn skipped_bytes(&self) -> usize {
        usize::from(self.bytes_before_mark() == Some(0) && !self.options.is_urgent_inline)
    }

    /// Returns the byte at the mark unless it has been taken, and takes it unless it only `peeks`.
    pub fn read_urgent(&mut self, peeks: bool) -> Option<u8> {
        let index = self.bytes_before_mark().filter(|_| !self.marks.is_taken)?;
        self.marks.is_taken = !peeks;
        self.unread.get(index).copied()
    }

    /// Returns up to `limit` bytes from one side of the mark, and removes them unless it only `peeks`.
    pub fn read_beside_mark(&mut self, limit: usize, peeks: bool) -> Vec<u8> {
        let skipped = self.skipped_bytes();
        let limit = match self.bytes_before_mark() {
            Some(before @ 1..) => limit.min(before),
            Some(0) | None => limit,
        };

        if peeks {
            return self.unread.iter().skip(skipped).take(limit).copied().collect();
        }
        self.read(skipped);
        self.read(limit)
    }
}
