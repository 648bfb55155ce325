//! Fan-out: turns commands into per-key requests. A command with more requests than may be in flight sends them in
//! waves, as replies arrive. No other command of its connection starts meanwhile.

use std::collections::{BTreeMap, VecDeque};

use super::{
    Session,
    pipeline::{
        Access, Next, Shape,
        unsent::{MOST_IN_FLIGHT, Requests, Rest},
    },
};
use crate::{
    core::{
        env::Request,
        record::Record,
        ring::RING_SIZE,
        types::{Key, Slot, Value},
    },
    resp::{command::scan::Scan, glob::Pattern},
    server::state::Server,
};

/// Maximum number of slots per SCAN while the number of keys per slot cannot be estimated.
const FEW_SLOTS: usize = 16;

/// Records that one wave of list requests reads, at the average number of records in a slot.
const RECORDS_PER_WAVE: usize = 8_192;

impl Session {
    /// Reads one key.
    pub(crate) fn read(&mut self, shape: Shape, key: Key) {
        let first = self.pipeline.begin(shape, 1);
        self.send_read(first, key);
    }

    /// Reads several keys.
    pub(crate) fn read_all(&mut self, shape: Shape, keys: Vec<Key>) {
        let (count, first) = (keys.len(), self.pipeline.begin(shape, keys.len()));
        self.begin(count, first, Requests::Reads(keys.into_iter()));
    }

    /// Writes one value.
    pub(crate) fn write(&mut self, key: Key, value: Value) {
        let first = self.pipeline.begin(Shape::Written, 1);
        self.send_write(first, key, Some(value));
    }

    /// Writes a record from a backup, keeping its version.
    pub(crate) fn restore(&mut self, key: Key, record: Record) {
        let first = self.pipeline.begin(Shape::Written, 1);
        let level = self.write_level;
        self.send(first, Request::Restore { key, record, level }, Access::Write);
    }

    /// Writes several values.
    pub(crate) fn write_all(&mut self, mut pairs: Vec<(Key, Value)>) {
        if self.writes_take_turns() {
            // If a key appears twice, write only its last value.
            pairs = pairs.into_iter().collect::<BTreeMap<_, _>>().into_iter().collect();
        }
        let (count, first) = (pairs.len(), self.pipeline.begin(Shape::Written, pairs.len()));
        self.begin(count, first, Requests::Writes(pairs.into_iter()));
    }

    /// Deletes keys. Reads them first to count those that exist, but writes a tombstone for every key.
    pub(crate) fn delete(&mut self, mut keys: Vec<Key>) {
        keys.sort_unstable();
        keys.dedup();
        let first = self.pipeline.begin(Shape::Del(keys.clone()), 2 * keys.len());
        self.begin(keys.len(), first, Requests::Reads(keys.into_iter()));
    }

    /// Lists the keys of as many slots as are estimated to hold COUNT keys, and of at least one.
    pub(crate) fn scan(&mut self, scan: Scan) {
        if let Err(too_long) = scan.check_pattern() {
            return self.refuse(&too_long);
        }
        let server = self.server().expect("admission requires a serving node");
        let (ring, slot) = (server.node.ring(), usize::from(scan.cursor.slot.0));
        let (records, keys) = cluster_counts(&server);
        let slots = scan.count.saturating_mul(usize::from(RING_SIZE)) / keys.max(1);
        // A node that is still pulling slots underestimates the number of keys.
        let is_filled = !ring.is_joint() && server.node.moving().0 == 0;
        let most = if is_filled { MOST_IN_FLIGHT } else { FEW_SLOTS };
        // A reply ends at the first slot that has more pages, which is likely for a slot that already needed paging.
        let most = if scan.cursor.from == 0 { most.min(slots_per_wave(records)) } else { 1 };
        let slots = slots.clamp(1, most.min(usize::from(RING_SIZE) - slot));
        let mut from = scan.cursor.from;
        let mut sequence = self.pipeline.begin(Shape::Scan(Box::new(scan)), slots);
        for slot in slot..slot + slots {
            let slot = Slot(u16::try_from(slot).expect("a slot is less than the size of the ring"));
            self.send_list(sequence, slot, from);
            (sequence, from) = (sequence.wrapping_add(1), 0);
        }
    }

    /// Runs KEYS.
    pub(crate) fn list_matching(&mut self, pattern: &[u8]) {
        match Pattern::new(pattern) {
            Ok(pattern) => self.list_all(Shape::Keys(Box::new(pattern))),
            Err(too_long) => self.refuse(&too_long),
        }
    }

    /// Lists all keys of the cluster, for KEYS or FLUSHALL.
    pub(crate) fn list_all(&mut self, shape: Shape) {
        let count = usize::from(RING_SIZE);
        let first = self.pipeline.begin(shape, count);
        let (records, _) = self.server().map_or((0, 0), |server| cluster_counts(&server));
        self.begin(count, first, Requests::Slots(0..RING_SIZE, slots_per_wave(records)));
    }

    /// Sends or queues a command's follow-up requests.
    pub(crate) fn go_on(&mut self, next: Next) {
        match next {
            Next::Tombstones { first, keys } => {
                self.begin(keys.len(), first, Requests::Tombstones(keys.into_iter()));
            }
            Next::Page { sequence, slot, from } => {
                self.rest.pages.push_back((sequence, slot, from))
            }
            Next::Flush { keys, is_silent } => {
                let mutes = std::mem::replace(&mut self.pipeline.mutes, is_silent);
                let (count, first) = (keys.len(), self.pipeline.begin(Shape::Written, keys.len()));
                self.pipeline.mutes = mutes;
                self.begin(count, first, Requests::Tombstones(keys.into_iter()));
            }
        }
    }

    /// Sends a command's requests, or only the first wave if there are too many.
    fn begin(&mut self, count: usize, first: u32, requests: Requests) {
        let mut rest = Rest { next: first, requests, pages: VecDeque::new() };
        if count > self.most_in_flight() {
            // Nothing else is in flight: the command waited for an empty pipeline, or continues an exclusive DEL.
            self.is_alone = true;
            self.rest = rest;
            self.send_rest();
        } else {
            while self.send_next(&mut rest) {}
        }
    }

    /// Sends a large command's unsent requests, up to the in-flight limit.
    pub(crate) fn send_rest(&mut self) {
        if self.rest.held() == 0 {
            return;
        }
        let mut rest = std::mem::take(&mut self.rest);
        // Stop after a failure: without a quorum, every wave would wait for the full request timeout.
        if self.pipeline.spare(rest.len()) {
            return;
        }
        let most = match rest.requests {
            Requests::Slots(_, most) => most.min(self.most_in_flight()),
            Requests::Reads(_) | Requests::Writes(_) | Requests::Tombstones(_) => {
                self.most_in_flight()
            }
        };
        while self.pipeline.awaited() < most && self.send_next(&mut rest) {}
        self.rest = rest;
    }

    /// Sends the next request. Returns false if there is none.
    fn send_next(&mut self, rest: &mut Rest) -> bool {
        if let Some((sequence, slot, from)) = rest.pages.pop_front() {
            self.send_list(sequence, slot, from);
            return true;
        }
        let sequence = rest.next;
        let is_sent = match &mut rest.requests {
            Requests::Reads(keys) => keys.next().map(|key| self.send_read(sequence, key)),
            Requests::Writes(pairs) => {
                pairs.next().map(|(key, value)| self.send_write(sequence, key, Some(value)))
            }
            Requests::Tombstones(keys) => {
                keys.next().map(|key| self.send_write(sequence, key, None))
            }
            Requests::Slots(slots, _) => {
                slots.next().map(|slot| self.send_list(sequence, Slot(slot), 0))
            }
        };
        rest.next = sequence.wrapping_add(1);
        is_sent.is_some()
    }

    fn send_read(&mut self, sequence: u32, key: Key) {
        let level = self.read_level;
        let request = match &self.recall {
            Some(recall) => recall.read(key),
            None => Request::Get { key, level, at_least: None },
        };
        self.outcomes.overflowed += u64::from(request.level() != level);
        self.send(sequence, request, Access::Read);
    }

    fn send_write(&mut self, sequence: u32, key: Key, value: Option<Value>) {
        let level = self.write_level;
        self.send(sequence, Request::Put { key, value, level }, Access::Write);
    }
}

/// Estimates the records and the live keys of the cluster, assuming that all nodes hold equal shares.
fn cluster_counts(server: &Server) -> (usize, usize) {
    let (ring, (records, live)) = (server.node.ring(), server.node.counts());
    let replicas = ring.replication().min(ring.members().len()).max(1);
    (records * ring.members().len() / replicas, live * ring.members().len() / replicas)
}

/// Returns the number of slots to list at a time in a cluster with this many records. Tombstones count, because a
/// listing reads them too.
fn slots_per_wave(records: usize) -> usize {
    (RECORDS_PER_WAVE * usize::from(RING_SIZE) / records.max(1)).clamp(1, MOST_IN_FLIGHT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wave_of_listings_narrows_as_the_cluster_grows() {
        let records = [0, 100_000, 16 << 20, 1 << 30];
        assert_eq!(records.map(slots_per_wave), [MOST_IN_FLIGHT, MOST_IN_FLIGHT, 8, 1]);
    }
}
