//! Fan-out: turns commands into per-key requests. A command with more requests than may be in flight sends them in
//! waves, as replies arrive. No other command of its connection starts meanwhile.
//!
//! Each request has a *sequence number*, which matches it with its reply. `Pipeline::begin` reserves consecutive ones
//! for a command, and returns the `first`. The *window* is the connection's current limit on requests in flight.

use std::collections::{BTreeMap, VecDeque};

use super::{
    Session,
    pipeline::{
        Access, FollowUp, ReplyKind,
        parked::Parked,
        unsent::{MAX_IN_FLIGHT, PageRequest, Requests, UnsentRequests},
    },
    write_guard,
};
use crate::{
    core::{
        env::Request,
        quorum::Level,
        record::Record,
        ring::RING_SIZE,
        types::{Key, Slot, Value},
    },
    node::io::delivery::SessionRequest,
    resp::{codec::reply, command::scan::Scan, glob::Pattern},
    server::{admin::cluster, state::Server},
};

/// Maximum number of slots per SCAN while the number of keys per slot cannot be estimated.
const CAUTIOUS_SCAN_SLOTS: usize = 16;

/// Target number of records per wave of list requests, assuming slots of average size.
const RECORDS_PER_WAVE: usize = 8_192;

impl Session {
    /// Reads one key.
    #[inline(always)]
    pub(crate) fn read(&mut self, kind: ReplyKind, key: Key) {
        let sequence = self.pipeline.begin(kind, 1);
        self.send_or_park(Parked { sequence, key, value: None, deadline: None });
    }

    /// Reads several keys.
    pub(crate) fn read_all(&mut self, kind: ReplyKind, keys: Vec<Key>) {
        let count = keys.len();
        let first = self.pipeline.begin(kind, keys.len());
        self.send_requests(count, first, Requests::Reads(keys.into_iter()));
    }

    /// Writes one value.
    pub(crate) fn write(&mut self, key: Key, value: Value) {
        let sequence = self.pipeline.begin(ReplyKind::Written, 1);
        self.send_or_park(Parked { sequence, key, value: Some(value), deadline: None });
    }

    /// Sends a single-key request, or parks it until the earlier requests that it conflicts with are complete.
    #[inline(always)]
    fn send_or_park(&mut self, request: Parked) {
        let access = if request.value.is_some() { Access::Write } else { Access::Read };
        if self.must_wait_for_key(&request.key, access) {
            return self.pipeline.park(request);
        }

        self.pipeline.start_deadline(&request);
        let Parked { sequence, key, value, .. } = request;
        if value.is_some() {
            self.send_write(sequence, key, value);
        } else {
            self.send_read(sequence, key);
        }
    }

    /// Sends the parked requests that need not wait any longer. A killed connection starts none, because they could overwrite
    /// what others write after the kill.
    pub(super) fn send_parked(&mut self) {
        if self.memory.must_drain() {
            return self.pipeline.reject_parked("ERR the connection was killed; nothing was done");
        }
        for request in self.pipeline.take_parked() {
            self.send_or_park(request);
        }
    }

    /// Writes a record from a backup, keeping its version.
    pub(crate) fn restore(&mut self, key: Key, record: Record) {
        let first = self.pipeline.begin(ReplyKind::Written, 1);
        let level = self.write_level;
        self.send(first, Request::Restore { key, record, level }, Access::Write);
    }

    /// Writes several values.
    pub(crate) fn write_all(&mut self, mut pairs: Vec<(Key, Value)>) {
        if self.serializes_writes() {
            // If a key appears twice, write only its last value.
            let last_values: BTreeMap<Key, Value> = pairs.into_iter().collect();
            pairs = last_values.into_iter().collect();
        }

        let count = pairs.len();
        let first = self.pipeline.begin(ReplyKind::Written, pairs.len());
        self.send_requests(count, first, Requests::Writes(pairs.into_iter()));
    }

    /// Deletes keys. Reads them first to count those that exist, but writes a tombstone for every key.
    pub(crate) fn delete(&mut self, mut keys: Vec<Key>) {
        keys.sort_unstable();
        keys.dedup();
        let reads_and_writes = 2 * keys.len();
        let first = self.pipeline.begin(ReplyKind::Del(keys.clone()), reads_and_writes);

        // Deletes are allowed above the memory limit, but those of absent keys must not grow the dataset without bound.
        if let Some(handle) = &self.handle
            && let Err(full) = write_guard::check_tombstones(&handle.server, &keys)
        {
            self.pipeline.skip_absent_keys(full);
        }

        self.send_requests(keys.len(), first, Requests::Reads(keys.into_iter()));
    }

    /// Lists the keys of as many slots as are estimated to hold COUNT keys, and of at least one.
    pub(crate) fn scan(&mut self, scan: Scan) {
        if let Err(too_long) = scan.check_pattern() {
            return self.refuse(&too_long);
        }

        let server = self.server().expect("admission requires a serving node");
        let first_slot = usize::from(scan.cursor.slot.0);
        let slots = slots_to_scan(&server, &scan);

        // Only the first slot continues from the cursor.
        let mut from = scan.cursor.from;
        let mut sequence = self.pipeline.begin(ReplyKind::Scan(Box::new(scan)), slots);
        for slot in first_slot..first_slot + slots {
            let slot = Slot(u16::try_from(slot).expect("a slot is less than the size of the ring"));
            self.send_list(sequence, slot, from);
            sequence = sequence.wrapping_add(1);
            from = 0;
        }
    }

    /// Runs KEYS.
    pub(crate) fn list_matching(&mut self, pattern: &[u8]) {
        match Pattern::new(pattern) {
            Ok(pattern) => self.list_all(ReplyKind::Keys(Box::new(pattern))),
            Err(too_long) => self.refuse(&too_long),
        }
    }

    /// Runs DBSIZE. Cluster clients add up the counts of all nodes. For any other client, the slots are listed as for KEYS,
    /// because one member of several may lack keys.
    pub(crate) fn count_keys(&mut self) {
        let server = self.server().expect("admission requires a serving node");
        let ring = server.node.ring();
        let is_alone = ring.members().keys().eq([&server.node.id()]);
        if !is_alone && !server.settings.cluster_clients {
            return self.list_all(ReplyKind::Count);
        }

        let count = cluster::keys(&server);
        self.reply_with(|out, _| reply::integer(out, count));
    }

    /// Lists all keys of the cluster, for KEYS, DBSIZE or FLUSHALL.
    pub(crate) fn list_all(&mut self, kind: ReplyKind) {
        let count = usize::from(RING_SIZE);
        let first = self.pipeline.begin(kind, count);
        let records = self.server().map_or(0, |server| estimate_counts(&server).records);
        let requests = Requests::Slots { slots: 0..RING_SIZE, per_wave: slots_per_wave(records) };
        self.send_requests(count, first, requests);
    }

    /// Sends or queues a command's follow-up requests.
    pub(crate) fn send_follow_up(&mut self, next: FollowUp) {
        match next {
            FollowUp::Tombstones { first, keys } => {
                self.send_requests(keys.len(), first, Requests::Tombstones(keys.into_iter()));
            }
            FollowUp::Repairs { first, keys } => {
                self.send_requests(keys.len(), first, Requests::Repairs(keys.into_iter()))
            }
            FollowUp::Spread { sequence, record } => {
                let (key, record) = *record;
                let write = Request::Restore { key, record, level: Level::All };
                self.send(sequence, write, Access::Write);
            }
            FollowUp::Page { sequence, slot, from } => {
                self.unsent.pages.push_back(PageRequest { sequence, slot, from });
            }
            FollowUp::Flush { keys, is_silent } => {
                // This entry replies for FLUSHALL, so it takes that command's reply mode.
                let was_muted = std::mem::replace(&mut self.pipeline.is_muted, is_silent);
                let count = keys.len();
                let first = self.pipeline.begin(ReplyKind::Written, keys.len());
                self.pipeline.is_muted = was_muted;
                self.send_requests(count, first, Requests::Tombstones(keys.into_iter()));
            }
        }
    }

    /// Sends a command's requests, or only the first wave if there are too many.
    pub(super) fn send_requests(&mut self, count: usize, first: u32, requests: Requests) {
        let mut unsent = UnsentRequests { next: first, requests, pages: VecDeque::new() };

        // Only reads are held to the window. Other requests may be follow-ups, which must go out together even if the
        // window has shrunk since their command started, because other commands may be in flight by then.
        let is_read = matches!(unsent.requests, Requests::Reads(_));
        let limit = if is_read { self.window } else { self.max_in_flight() };

        if count > limit {
            // Nothing else is in flight: the command waited for an empty pipeline, or continues an exclusive DEL.
            self.is_exclusive = true;
            self.unsent = unsent;
            self.send_unsent();
        } else {
            while self.send_next(&mut unsent) {}
        }
    }

    /// Sends a large command's unsent requests, up to the in-flight limit.
    pub(crate) fn send_unsent(&mut self) {
        let is_all_sent = self.unsent.held_bytes() == 0;
        if is_all_sent {
            return;
        }

        let mut unsent = std::mem::take(&mut self.unsent);
        // Stop after a failure: without a quorum, every wave would wait for the full request timeout.
        let is_cancelled = self.pipeline.cancel_unsent(unsent.len());
        if is_cancelled {
            return;
        }

        let limit = match unsent.requests {
            Requests::Slots { per_wave, .. } => per_wave.min(self.max_in_flight()),
            Requests::Reads(_) => self.window,
            Requests::Writes(_)
            | Requests::Tombstones(_)
            | Requests::Updates(_)
            | Requests::Repairs(_) => self.max_in_flight(),
        };

        while self.pipeline.awaited() < limit {
            let was_sent = self.send_next(&mut unsent);
            if !was_sent {
                break;
            }
        }
        self.unsent = unsent;
    }

    /// Sends the next request. Returns false if there is none.
    fn send_next(&mut self, unsent: &mut UnsentRequests) -> bool {
        // A further page reuses the sequence number of its slot's first page.
        if let Some(PageRequest { sequence, slot, from }) = unsent.pages.pop_front() {
            self.send_list(sequence, slot, from);
            return true;
        }

        let sequence = unsent.next;
        unsent.next = sequence.wrapping_add(1);

        match &mut unsent.requests {
            Requests::Reads(keys) => {
                let Some(key) = keys.next() else { return false };
                self.send_read(sequence, key);
            }
            Requests::Writes(pairs) => {
                let Some((key, value)) = pairs.next() else { return false };
                self.send_write(sequence, key, Some(value));
            }
            Requests::Tombstones(keys) => {
                let Some(key) = keys.next() else { return false };
                self.send_write(sequence, key, None);
            }
            Requests::Updates(commands) => {
                let Some(command) = commands.next() else { return false };
                self.send_update(sequence, command);
            }
            Requests::Repairs(keys) => {
                let Some(key) = keys.next() else { return false };
                let read = Request::Get { key, level: Level::All, at_least: None };
                // It counts as a write, so that later reads wait for it.
                self.send(sequence, read, Access::Write);
            }
            Requests::Slots { slots, .. } => {
                let Some(slot) = slots.next() else { return false };
                self.send_list(sequence, Slot(slot), 0);
            }
        }
        true
    }

    /// Adds a request to the batch that the node runs next.
    pub(super) fn send(&mut self, sequence: u32, request: Request, access: Access) {
        self.track(sequence, request.key(), access);
        let handle = self.handle.as_mut().expect("admission requires a serving node");
        let id = SessionRequest { session: handle.session, sequence }.id();
        handle.server.node.request(&mut handle.batch, id, request);
    }

    /// Records that a request for a key is in flight.
    #[inline]
    pub(super) fn track(&mut self, sequence: u32, key: &Key, access: Access) {
        self.pipeline.sent(sequence, key, access);
        match access {
            // Of the exclusive requests, only some scripts write, and `eval` records those.
            Access::Read | Access::Exclusive => {}
            Access::Write => self.note_write(self.write_level),
            // For WAIT, every conditional write counts as QUORUM, even a DEL at ALL.
            Access::Update => self.note_write(Level::Quorum),
        }

        let handle = self.handle.as_mut().expect("admission requires a serving node");
        handle.refresh_routes();
        if let Some(versions) = &mut self.versions {
            versions.sent(sequence, key, handle.server.node.epoch());
        }
        if handle.routes.is_forwarded(key) {
            self.counters.forwarded += 1;
        }
    }

    /// Records the level of a write. WAIT answers from the weakest one.
    pub(super) fn note_write(&mut self, level: Level) {
        self.weakest_write =
            Some(self.weakest_write.map_or(level, |weakest| weakest.weaker(level)));
    }

    /// Requests the page of a slot's keys that starts at position `from`. The first page is at zero.
    fn send_list(&mut self, sequence: u32, slot: Slot, from: u32) {
        let handle = self.handle.as_mut().expect("admission requires a serving node");
        self.pipeline.sent_keyless();
        self.did_bulk_work = true;
        let id = SessionRequest { session: handle.session, sequence }.id();
        handle.server.node.list(&mut handle.batch, id, slot, from);
    }

    /// Requests a key's value at the connection's read level, unless WATCH or SESSION needs a higher one.
    fn send_read(&mut self, sequence: u32, key: Key) {
        let level = self.read_level;

        // Read a watched key at QUORUM, as WATCH did. A weaker read could return an older value than the one EXEC checks.
        if !level.is_majority() && self.watch.as_ref().is_some_and(|watch| watch.covers(&key)) {
            let request = Request::Get { key, level: Level::Quorum, at_least: None };
            return self.send(sequence, request, Access::Read);
        }

        let request = match &self.versions {
            Some(versions) => versions.read(key),
            None => Request::Get { key, level, at_least: None },
        };
        // SESSION raises the level once the connection has seen more keys than it can track.
        if request.level() != level {
            self.counters.overflowed += 1;
        }
        self.send(sequence, request, Access::Read);
    }

    /// Requests the write of a value, or of a tombstone for `None`.
    fn send_write(&mut self, sequence: u32, key: Key, value: Option<Value>) {
        let level = self.write_level;
        self.send(sequence, Request::Put { key, value, level }, Access::Write);
    }
}

/// Returns the number of slots that a SCAN lists.
fn slots_to_scan(server: &Server, scan: &Scan) -> usize {
    let ring = server.node.ring();
    let ClusterCounts { records, live_keys } = estimate_counts(server);

    // This many slots of average size hold COUNT keys.
    let wanted = scan.count.saturating_mul(usize::from(RING_SIZE)) / live_keys.max(1);

    // A node that is still pulling slots underestimates the number of keys.
    let has_all_slots = !ring.is_joint() && !is_pulling_slots(server);
    let max_slots = if has_all_slots { knob!(MAX_IN_FLIGHT) } else { knob!(CAUTIOUS_SCAN_SLOTS) };

    // A reply ends at the first slot that has more pages, which is likely for a slot that already needed paging.
    let is_within_slot = scan.cursor.from != 0;
    let limit = if is_within_slot { 1 } else { max_slots.min(slots_per_wave(records)) };

    let remaining = usize::from(RING_SIZE) - usize::from(scan.cursor.slot.0);
    wanted.clamp(1, limit.min(remaining))
}

/// Returns whether the node has gained slots whose records it has yet to fetch.
fn is_pulling_slots(server: &Server) -> bool {
    let (to_pull, _to_hand_over) = server.node.moving();
    to_pull > 0
}

/// The size of the cluster's data, without its copies.
struct ClusterCounts {
    /// Tombstones count too.
    records: usize,
    live_keys: usize,
}

/// Estimates the counts of the cluster, assuming that all nodes hold equal shares.
fn estimate_counts(server: &Server) -> ClusterCounts {
    let ring = server.node.ring();
    let (records, live) = server.node.counts();
    let members = ring.members().len();
    let replicas = ring.replication().min(members).max(1);
    ClusterCounts { records: records * members / replicas, live_keys: live * members / replicas }
}

/// Returns the number of slots to list at a time in a cluster with this many records. Tombstones count, because a
/// listing reads them too.
fn slots_per_wave(records: usize) -> usize {
    (knob!(RECORDS_PER_WAVE) * usize::from(RING_SIZE) / records.max(1))
        .clamp(1, knob!(MAX_IN_FLIGHT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wave_of_listings_narrows_as_the_cluster_grows() {
        let records = [0, 100_000, 16 << 20, 1 << 30];
        assert_eq!(records.map(slots_per_wave), [MAX_IN_FLIGHT, MAX_IN_FLIGHT, 8, 1]);
    }
}
