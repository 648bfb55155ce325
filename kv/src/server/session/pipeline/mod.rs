//! Pipeline: the in-flight commands of a connection. Replies are sent in command order, and a connection sees its own
//! writes in the order in which it sent them.
//!
//! A command has a *number*. Its requests to the node have consecutive *sequence numbers*, from its `first`.

pub(crate) mod block;
mod deadlines;
mod entry;
pub(crate) mod parked;
mod parking;
pub(crate) mod reply_kind;
pub(crate) mod results;
pub(crate) mod throttle;
pub(crate) mod unsent;

use std::{
    cell::LazyCell,
    collections::VecDeque,
    time::{Duration, Instant},
};

use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::reply_kind::{Access, FollowUp, ReplyKind};
use self::{
    entry::Entry,
    parked::Parked,
    results::{
        CommandResults, OutOfMemory, ReplyRemainder, SlotPage, TombstoneFilter, bulk_or_null,
        size_of_keys,
    },
};
use crate::{
    core::{
        env::Reply,
        types::{Key, Limits, Value},
    },
    resp::codec::reply::Dialect,
    server::stats::commands::Outcome,
};

/// The sequence number of a connection's first request. Sequence numbers wrap around.
const FIRST_SEQUENCE: u32 = 0;

/// A request that later requests of its key may have to wait for.
#[derive(Debug)]
struct Tracked {
    /// A collision only makes a request wait needlessly.
    key_hash: u64,
    sequence: u32,
}

/// The in-flight commands of one connection.
#[derive(Debug)]
pub struct Pipeline {
    entries: VecDeque<Entry>,
    /// The number of the oldest command in flight, or of the next command if there is none. Commands are numbered in
    /// arrival order.
    pub(crate) first_number: u64,
    /// The sequence number of the next request.
    next: u32,
    /// The number of requests that the node has not replied to.
    in_flight: usize,
    /// The number of in-flight requests whose commands have timed out. The node has yet to reply to them.
    abandoned: usize,
    /// The rest of an MGET reply, encoded as the client reads it.
    remainder: ReplyRemainder,
    /// Commands that are added now get no reply (CLIENT REPLY).
    pub(crate) is_muted: bool,
    /// Bytes of buffered replies and of partial results.
    held_bytes: usize,
    /// Maximum total size of the values in one reply, in bytes.
    max_reply_bytes: usize,
    /// The requests in flight, with one queue for each kind of [`Access`].
    reads: VecDeque<Tracked>,
    writes: VecDeque<Tracked>,
    updates: VecDeque<Tracked>,
    exclusive: VecDeque<Tracked>,
    /// The parked requests, in command order, each with the hash of its key.
    parked: Vec<(u64, Parked)>,
    /// The time limit for each command (CLIENT DEADLINE). With `None`, only the node's own timeout applies.
    pub(crate) deadline: Option<Duration>,
    /// The first sequence number and the deadline of each command that has one, earliest deadline first.
    due: VecDeque<(u32, Instant)>,
    /// The keys of each DEL that has yet to write its tombstones, under the command's first sequence number.
    deletes: Vec<Tracked>,
    /// The highest limits under which the commands that have their replies may have run.
    pub(crate) newest_limits: Limits,
    /// The number of in-flight commands that list keys.
    lists: usize,
    /// The numbers and codes of the error replies that were encoded, until the session takes them.
    pub(crate) errors: Vec<(u64, Outcome)>,
}

impl Pipeline {
    /// Creates an empty pipeline. The values in one reply may total `max_reply_bytes`.
    pub fn new(max_reply_bytes: usize) -> Self {
        Self {
            entries: VecDeque::new(),
            first_number: 0,
            next: knob!(FIRST_SEQUENCE),
            in_flight: 0,
            abandoned: 0,
            remainder: ReplyRemainder::default(),
            is_muted: false,
            held_bytes: 0,
            max_reply_bytes,
            reads: VecDeque::new(),
            writes: VecDeque::new(),
            updates: VecDeque::new(),
            exclusive: VecDeque::new(),
            parked: Vec::new(),
            deadline: None,
            due: VecDeque::new(),
            deletes: Vec::new(),
            newest_limits: Limits::default(),
            lists: 0,
            errors: Vec::new(),
        }
    }

    /// Returns the number of in-flight requests.
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Returns the number of in-flight requests that count toward the limit. Timed-out requests pile up while the disk
    /// hangs, so they block new ones only once the total is four times the limit.
    pub fn awaited(&self) -> usize {
        let not_abandoned = self.in_flight - self.abandoned;
        not_abandoned.max(self.in_flight / 4)
    }

    /// Returns `awaited`, plus one future tombstone write for each key that a DEL is reading.
    pub fn expected(&self) -> usize {
        self.awaited() + self.deletes.len()
    }

    /// Returns the number of commands whose replies are unsent, including complete ones queued behind others.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the number of the next command.
    pub fn next_number(&self) -> u64 {
        self.first_number + self.entries.len() as u64
    }

    /// Returns the bytes of buffered replies and of partial results.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Drops the `unsent` requests of the only command in flight if its reply is certain to be an error: a request failed,
    /// or the reply is too large. Returns whether it did.
    pub fn cancel_unsent(&mut self, unsent: usize) -> bool {
        let Some(entry) = self.entries.back_mut() else { return false };
        if !entry.results.is_error() {
            return false;
        }

        entry.pending = entry.pending.saturating_sub(u32::try_from(unsent).unwrap_or(u32::MAX));
        if entry.is_ready_to_delete() {
            // No reply remains that would complete this DEL, which writes no tombstones.
            entry.pending = 0;
            self.deletes.clear();
        }
        true
    }

    /// Returns whether no command is in flight.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.remainder.values.len() == 0
    }

    /// Shrinks the queues to `capacity`. Called while no command is in flight.
    pub fn shrink(&mut self, capacity: usize) {
        self.entries.shrink_to(capacity);
        self.reads.shrink_to(capacity);
        self.writes.shrink_to(capacity);
        self.updates.shrink_to(capacity);
        self.parked.shrink_to(capacity);
        self.exclusive.shrink_to(capacity);
    }

    /// Returns whether a reply, or part of one, can be sent now.
    pub fn is_ready(&self) -> bool {
        self.remainder.values.len() > 0
            || self.entries.front().is_some_and(|entry| entry.pending == 0)
    }

    /// Returns whether an access to `key` must wait for this connection's earlier requests.
    ///
    /// A read waits for writes, so that it sees them, and a write waits for reads, so that they do not see it, unless
    /// the node runs the key's requests in arrival order. (To order a write after writes, the caller also checks it as
    /// a read.) Both wait for a DEL that has yet to write its tombstones, and writes wait for commands that list keys.
    ///
    /// A conditional command or a script is ordered with any other request only by waiting, and the reverse.
    pub fn must_wait(&self, key: &Key, access: Access, is_in_order: impl Fn() -> bool) -> bool {
        // The key is hashed only if there is a request to compare it with.
        let key_hash = LazyCell::new(|| hash(key));
        let is_match = |request: &Tracked| request.key_hash == *key_hash;
        let is_in = |requests: &VecDeque<Tracked>| requests.iter().any(is_match);

        let waits_for_listing = access != Access::Read && self.lists > 0;
        let waits_for_plain = match access {
            Access::Read => is_in(&self.writes) && !is_in_order(),
            Access::Write => is_in(&self.reads) && !is_in_order(),
            Access::Update | Access::Exclusive => is_in(&self.reads) || is_in(&self.writes),
        };

        if waits_for_listing || waits_for_plain {
            return true;
        }

        // No kind of access may overtake a parked request, a DEL between its phases, or an exclusive request.
        let is_parked = self.parked.iter().any(|(parked_hash, _)| *parked_hash == *key_hash);
        if is_parked || self.deletes.iter().any(is_match) || is_in(&self.exclusive) {
            return true;
        }

        // Conditional commands need not wait for each other, because the node runs them in order.
        access != Access::Update && is_in(&self.updates)
    }

    /// Adds a command that waits for `count` requests. Returns the sequence number of the first.
    #[inline(always)]
    pub(crate) fn begin(&mut self, kind: ReplyKind, count: usize) -> u32 {
        let first = self.next;
        let count = u32::try_from(count).expect("commands have a bounded number of arguments");

        match &kind {
            ReplyKind::Literal(bytes) => self.held_bytes += bytes.len(),
            ReplyKind::Del(keys) => {
                let track = |key| Tracked { key_hash: hash(key), sequence: first };
                self.deletes.extend(keys.iter().map(track));
            }
            ReplyKind::Mget => self.held_bytes += count as usize * size_of::<Option<Value>>(),
            ReplyKind::Encoded(argument_bytes) => self.held_bytes += **argument_bytes,
            ReplyKind::Block(block) => self.held_bytes += block.bytes,
            ReplyKind::Get
            | ReplyKind::Query(_)
            | ReplyKind::Written
            | ReplyKind::Exists
            | ReplyKind::Update(_) => {}
            ReplyKind::Scan(_) | ReplyKind::Keys(_) | ReplyKind::Count | ReplyKind::Flush => {
                self.lists += 1
            }
        }

        // Replies arrive in any order, so each result gets its position now.
        let mut results = CommandResults::default();
        match &kind {
            ReplyKind::Mget | ReplyKind::Block(_) => {
                results.bulk().values = vec![None; count as usize]
            }
            ReplyKind::Scan(_) => results.bulk().slots = vec![SlotPage::default(); count as usize],
            _ => {}
        }

        if count > 0
            && let Some(deadline) = self.deadline
        {
            self.add_deadline(first, deadline);
        }

        self.next = self.next.wrapping_add(count);
        let is_silent = self.is_muted;
        self.entries.push_back(Entry { first, count, pending: count, kind, results, is_silent });
        first
    }

    /// Like [`Pipeline::begin`], for requests that are conditional commands.
    pub(crate) fn begin_conditional(&mut self, kind: ReplyKind, count: usize) -> u32 {
        let first = self.begin(kind, count);
        self.entries.back_mut().expect("the entry was just added").results.is_conditional = true;
        first
    }

    /// Makes the DEL that was just added write no tombstone for a key that turns out to have no value. It then replies
    /// `OOM` if that leaves no key, and `PARTIAL` if it leaves only some.
    pub(crate) fn skip_absent_keys(&mut self, full: OutOfMemory) {
        let entry = self.entries.back_mut().expect("the entry was just added");
        let has_value = vec![false; entry.deleted_keys() as usize];
        entry.results.bulk().tombstone_filter = Some(TombstoneFilter { full, has_value });
    }

    /// Returns whether a request in flight is a conditional command, or an exclusive one.
    #[inline]
    pub fn is_update(&self, sequence: u32) -> bool {
        self.updates.iter().chain(&self.exclusive).any(|request| request.sequence == sequence)
    }

    /// Returns whether any conditional command, or any exclusive request, is in flight.
    #[inline]
    pub fn has_updates(&self) -> bool {
        !self.updates.is_empty() || !self.exclusive.is_empty()
    }

    /// Returns the sequence number of the next request.
    pub fn next_sequence(&self) -> u32 {
        self.next
    }

    /// Skips one sequence number.
    pub fn skip_sequence(&mut self) {
        self.next = self.next.wrapping_add(1);
    }

    /// Records that a request was sent to the node.
    pub fn sent(&mut self, sequence: u32, key: &Key, access: Access) {
        let request = Tracked { key_hash: hash(key), sequence };
        match access {
            Access::Read => self.reads.push_back(request),
            Access::Write => self.writes.push_back(request),
            Access::Update => self.updates.push_back(request),
            Access::Exclusive => self.exclusive.push_back(request),
        }
        self.in_flight += 1;
    }

    /// Records that a request without a key was sent to the node.
    pub fn sent_keyless(&mut self) {
        self.in_flight += 1;
    }

    /// Records the reply to a request. Returns the follow-up requests that its command needs, if any.
    pub fn on_reply(&mut self, sequence: u32, reply: Reply) -> Option<FollowUp> {
        self.untrack(sequence);
        let index = self.index_of(sequence)?;
        let entry = self.entries.get_mut(index)?;
        let part = sequence.wrapping_sub(entry.first);
        // Ignore a late reply, whose command is gone or has already failed.
        if part >= entry.count || entry.pending == 0 {
            return None;
        }

        // A request that continues under the same sequence number stays pending.
        let next = if entry.results.is_error() {
            None
        } else {
            entry.next_request(sequence, part, &reply)
        };
        if next.is_none() {
            entry.pending -= 1;
        }
        self.held_bytes += entry.record_reply(part as usize, reply);

        // The keys that FLUSHALL lists are never sent, so they get a higher limit. They still count toward the client
        // memory budget, of which `max_reply_bytes` is an eighth.
        let limit = match entry.kind {
            ReplyKind::Flush => 6 * self.max_reply_bytes,
            _ => self.max_reply_bytes,
        };
        if entry.results.bytes() > limit {
            self.held_bytes -= entry.drop_results();
        }

        if let Some((keys, is_silent)) = entry.take_flushed() {
            self.held_bytes -= size_of_keys(&keys);
            return Some(FollowUp::Flush { keys, is_silent });
        }

        if next.is_some() || !entry.is_ready_to_delete() {
            return next;
        }

        // A DEL has read all its keys. Its tombstones follow, unless they would only use up scarce memory.
        self.deletes.retain(|delete| delete.sequence != entry.first);
        if entry.results.found == 0
            && let Some(filter) = entry.results.tombstone_filter()
        {
            let error = filter.full.to_string();
            self.held_bytes += entry.reject(&error);
        }
        entry.tombstones()
    }

    /// Returns the index of the only command that the request can belong to. The caller must check it, because the
    /// request's command may be complete and gone.
    fn index_of(&self, sequence: u32) -> Option<usize> {
        let front = self.entries.front()?.first;
        let offset = sequence.wrapping_sub(front);

        // If every command has one request, the index equals the offset.
        let guess = offset as usize;
        let is_match = |entry: &Entry| entry.first == sequence && entry.count == 1;
        if self.entries.get(guess).is_some_and(is_match) {
            return Some(guess);
        }

        // An entry without requests shares its sequence number with the next entry, so take the last match.
        let is_at_or_before = |entry: &Entry| entry.first.wrapping_sub(front) <= offset;
        self.entries.partition_point(is_at_or_before).checked_sub(1)
    }

    /// Removes an answered request from those in flight.
    fn untrack(&mut self, sequence: u32) {
        self.in_flight -= 1;
        if self.in_flight == 0 {
            self.abandoned = 0;
            self.reads.clear();
            self.writes.clear();
            self.updates.clear();
            self.exclusive.clear();
            return;
        }

        for requests in [&mut self.reads, &mut self.writes, &mut self.updates, &mut self.exclusive]
        {
            // Usually the first matches, because replies arrive roughly in request order.
            if let Some(at) = requests.iter().position(|request| request.sequence == sequence) {
                requests.swap_remove_front(at);
                return;
            }
        }

        // The request is in no queue: it was abandoned, or has no key.
        self.abandoned = self.abandoned.saturating_sub(1);
    }

    /// Encodes the replies of the complete commands at the front, until `out` holds at least `limit` bytes.
    pub fn drain(&mut self, out: &mut Vec<u8>, dialect: Dialect, limit: usize) {
        while out.len() < limit {
            // The rest of an MGET reply precedes the next command's.
            if let Some(value) = self.remainder.values.next() {
                bulk_or_null(out, value.as_ref(), dialect);
                continue;
            }
            self.held_bytes -= self.remainder.held_bytes;
            self.remainder = ReplyRemainder::default();

            let Some(entry) = self.entries.pop_front_if(|entry| entry.pending == 0) else { return };
            self.first_number += 1;
            if entry.lists_keys() {
                self.lists -= 1;
            }

            // A command without requests has no deadline, and shares its sequence number with the next.
            if entry.count > 0 {
                self.remove_deadline(entry.first);
            }

            let held_bytes = entry.held_bytes();
            if entry.is_silent {
                self.held_bytes -= held_bytes;
                continue;
            }

            let start = out.len();
            match entry.encode(out, dialect, &self.newest_limits) {
                // The values of an MGET stay charged until the last one is encoded.
                Some(values) => {
                    self.remainder = ReplyRemainder { values: values.into_iter(), held_bytes }
                }
                None => self.held_bytes -= held_bytes,
            }
            match Outcome::of(&out[start..]) {
                Outcome::Ok => {}
                error => self.errors.push((self.first_number - 1, error)),
            }
        }
    }
}

fn hash(key: &Key) -> u64 {
    xxh3_64(key.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{
        env::Failure,
        record::{Record, Version},
        ring::RING_SIZE,
        time::Timestamp,
        types::{NodeId, Value},
    };

    const MAX_BYTES: usize = 1_000;

    /// A connection may hold a thousand entries.
    #[test]
    fn entry_is_small() {
        assert!(size_of::<Entry>() <= 136, "{}", size_of::<Entry>());
    }

    fn found(text: &str) -> Reply {
        let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
        Reply::Found(Some(Record { version, value: Some(Value::trusted(text)) }))
    }

    fn all_keys() -> ReplyKind {
        ReplyKind::Keys(Box::new(crate::resp::glob::Pattern::new(b"*").unwrap()))
    }

    fn written() -> Reply {
        Reply::Written(Version { timestamp: Timestamp(1), node: NodeId(1) })
    }

    fn begin(pipeline: &mut Pipeline, kind: ReplyKind, keys: &[&str], access: Access) -> u32 {
        let first = pipeline.begin(kind, keys.len());
        for (at, key) in (0..).zip(keys) {
            pipeline.sent(first + at, &Key::trusted(key), access);
        }
        first
    }

    fn drained(pipeline: &mut Pipeline) -> String {
        let mut out = Vec::new();
        pipeline.drain(&mut out, Dialect::Resp2, MAX_BYTES);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn update_that_only_the_raised_limit_admits_has_an_unknown_outcome() {
        use crate::resp::{
            codec::args::OwnedArgs,
            command::statement::Statement,
            table::{Lookup, spec::CommandSpec},
        };

        let old = Limits { key: 9, value: 4 };
        let new = Limits { key: 9, value: 8 };
        let words = OwnedArgs::new(["APPEND", "k", "cd"]);
        let Lookup::Entry(spec) = CommandSpec::lookup(b"APPEND", std::iter::empty()) else {
            panic!("APPEND is a command")
        };

        for (held, newest, reply) in
            [("ab", new, ":4"), ("abc", old, "-ERR"), ("abc", new, "-TIMEOUT")]
        {
            let append = Statement::parse(spec, words.args(), &old, &|| Timestamp(1)).unwrap();
            let block = block::Block {
                statements: Vec::new(),
                keys: vec![Key::trusted("k")],
                watched: None,
                limits: old,
                max_reply_bytes: MAX_BYTES,
                bytes: 0,
            };
            let update =
                reply_kind::Update { operation: append.operations()[0].clone(), limits: old };

            for kind in [
                ReplyKind::Update(Box::new(update)),
                ReplyKind::Block(Box::new(block::Block { statements: vec![append], ..block })),
            ] {
                let mut pipeline = Pipeline::new(MAX_BYTES);
                let sequence = begin(&mut pipeline, kind, &["k"], Access::Write);
                pipeline.newest_limits = newest;
                pipeline.on_reply(sequence, found(held));
                assert!(drained(&mut pipeline).contains(reply), "{held} under {newest:?}");
            }
        }
    }

    #[test]
    fn replies_are_sent_in_command_order() {
        let mut pipeline = Pipeline::new(MAX_BYTES);
        let get = begin(&mut pipeline, ReplyKind::Get, &["a"], Access::Read);
        pipeline.begin(ReplyKind::Literal(b"+PONG\r\n".to_vec()), 0);
        let mget = begin(&mut pipeline, ReplyKind::Mget, &["b", "c"], Access::Read);

        pipeline.on_reply(mget + 1, found("2"));
        pipeline.on_reply(mget, Reply::Found(None));
        assert_eq!(drained(&mut pipeline), "");

        pipeline.on_reply(get, found("1"));
        assert_eq!(drained(&mut pipeline), "$1\r\n1\r\n+PONG\r\n*2\r\n$-1\r\n$1\r\n2\r\n");
        assert!(pipeline.is_empty());
        assert_eq!(pipeline.in_flight(), 0);
    }

    /// FLUSHALL must fail with an error before its key list exceeds the client memory budget and closes the connection.
    #[test]
    fn flushall_of_too_many_keys_is_refused() {
        let mut pipeline = Pipeline::new(MAX_BYTES);
        let slots = u32::from(RING_SIZE);
        let first = pipeline.begin(ReplyKind::Flush, RING_SIZE.into());
        let key = Key::trusted("k");
        let limit = 6 * MAX_BYTES / size_of_keys(std::slice::from_ref(&key));

        for slot in 0..slots {
            let keys = if slot as usize <= limit { vec![key.clone()] } else { Vec::new() };
            pipeline.sent_keyless();
            assert!(pipeline.on_reply(first + slot, Reply::Listed(keys, None)).is_none());
        }

        assert_eq!(pipeline.held_bytes(), 0);
        assert!(drained(&mut pipeline).starts_with("-ERR too many keys"));
    }

    #[test]
    fn queued_replies_count_as_memory_until_sent() {
        let mut pipeline = Pipeline::new(MAX_BYTES);
        let get = begin(&mut pipeline, ReplyKind::Get, &["a"], Access::Read);
        for _ in 0..3 {
            pipeline.begin(ReplyKind::Literal(b"+PONG\r\n".to_vec()), 0);
        }
        assert_eq!((pipeline.len(), pipeline.held_bytes(), pipeline.in_flight()), (4, 21, 1));

        pipeline.on_reply(get, Reply::Found(None));
        drained(&mut pipeline);
        assert_eq!((pipeline.len(), pipeline.held_bytes(), pipeline.in_flight()), (0, 0, 0));
    }

    #[test]
    fn reads_and_writes_of_one_key_wait_for_each_other() {
        let mut pipeline = Pipeline::new(MAX_BYTES);
        let set = begin(&mut pipeline, ReplyKind::Written, &["a"], Access::Write);
        begin(&mut pipeline, ReplyKind::Get, &["b"], Access::Read);
        let must_wait = |pipeline: &Pipeline, key, access| {
            pipeline.must_wait(&Key::trusted(key), access, || false)
        };

        assert!(must_wait(&pipeline, "a", Access::Read));
        assert!(!must_wait(&pipeline, "a", Access::Write));
        assert!(!must_wait(&pipeline, "b", Access::Read));
        assert!(must_wait(&pipeline, "b", Access::Write));
        assert!(
            !pipeline.must_wait(&Key::trusted("a"), Access::Read, || true),
            "in-order keys do not wait"
        );

        pipeline.on_reply(set, written());
        assert!(!must_wait(&pipeline, "a", Access::Read));
    }

    /// A later command on the same key must not wait for the disk on behalf of a command that has timed out.
    #[test]
    fn timed_out_command_blocks_no_later_command() {
        let mut pipeline = Pipeline::new(MAX_BYTES);
        let must_wait = |pipeline: &Pipeline, key| {
            pipeline.must_wait(&Key::trusted(key), Access::Read, || false)
        };
        let late = begin(&mut pipeline, ReplyKind::Written, &["b"], Access::Write);
        pipeline.deadline = Some(Duration::ZERO);
        let expired = begin(&mut pipeline, ReplyKind::Written, &["a"], Access::Write);
        assert!(must_wait(&pipeline, "a"));

        assert_eq!(pipeline.expire_overdue(), [(expired, 1)]);
        assert!(!must_wait(&pipeline, "a"));
        assert!(must_wait(&pipeline, "b"));
        assert_eq!(
            (pipeline.in_flight(), pipeline.expected()),
            (2, 1),
            "timed-out requests do not count"
        );

        pipeline.on_reply(expired, written());
        pipeline.on_reply(late, written());
        assert!(drained(&mut pipeline).starts_with("+OK\r\n-TIMEOUT "));
        assert_eq!(pipeline.in_flight(), 0);
    }

    #[test]
    fn shorter_deadline_expires_before_that_of_an_earlier_command() {
        for is_parked in [false, true] {
            let mut pipeline = Pipeline::new(MAX_BYTES);
            pipeline.deadline = Some(Duration::from_secs(3_600));
            begin(&mut pipeline, ReplyKind::Get, &["a"], Access::Read);
            pipeline.deadline = Some(Duration::ZERO);
            let sequence = pipeline.begin(ReplyKind::Get, 1);

            if is_parked {
                let key = Key::trusted("b");
                pipeline.park(Parked { sequence, key, value: None, deadline: None });
                assert_eq!(pipeline.expire_overdue(), [], "the deadline runs only once it is sent");

                let request = pipeline.take_parked().next().unwrap();
                pipeline.start_deadline(&request);
            }
            assert_eq!(pipeline.expire_overdue(), [(sequence, 1)], "parked: {is_parked}");
        }
    }

    /// Without a quorum, KEYS would otherwise wait for each wave to time out, which takes a minute.
    #[test]
    fn failed_listing_sends_no_further_requests() {
        let mut pipeline = Pipeline::new(MAX_BYTES);
        let first = pipeline.begin(all_keys(), 10);
        for _ in 0..4 {
            pipeline.sent_keyless();
        }

        assert!(!pipeline.cancel_unsent(6));
        pipeline.on_reply(first, Reply::Failed(Failure::Timeout));
        assert!(pipeline.cancel_unsent(6), "the unsent requests are dropped");

        for number in 1..4 {
            assert_eq!(drained(&mut pipeline), "");
            pipeline.on_reply(first + number, Reply::Failed(Failure::Timeout));
        }
        assert!(drained(&mut pipeline).starts_with("-TIMEOUT "));
    }

    #[test]
    fn oversized_reply_stops_further_requests_and_pages() {
        let listed = || Reply::Listed(vec![Key::trusted("k"); 100], Some(7));
        for (kind, reply) in [
            (all_keys(), listed()),
            (ReplyKind::Flush, listed()),
            (ReplyKind::Mget, found(&"v".repeat(99))),
        ] {
            let mut pipeline = Pipeline::new(10);
            let lists = !matches!(kind, ReplyKind::Mget);
            let first = pipeline.begin(kind, 10);
            for _ in 0..2 {
                pipeline.sent_keyless();
            }

            let queued_page = pipeline.on_reply(first, reply.clone());
            assert_eq!(queued_page.is_some(), lists);
            assert!(pipeline.cancel_unsent(8 + usize::from(lists)));
            assert_eq!(pipeline.on_reply(first + 1, reply), None);

            let error = if lists { "-ERR too many keys" } else { "-ERR reply too large" };
            assert!(drained(&mut pipeline).starts_with(error));
            assert_eq!(pipeline.held_bytes(), 0);
        }
    }

    #[test]
    fn failed_request_stops_further_waves_of_mset_and_del() {
        let keys: Vec<Key> = (0..10).map(|number| Key::trusted(&number.to_string())).collect();
        for (is_del, in_flight) in [(false, 0), (false, 1), (true, 0), (true, 1)] {
            let mut pipeline = Pipeline::new(MAX_BYTES);
            let first = if is_del {
                pipeline.begin(ReplyKind::Del(keys.clone()), 20)
            } else {
                pipeline.begin(ReplyKind::Written, 10)
            };
            for _ in 0..=in_flight {
                pipeline.sent_keyless();
            }

            pipeline.on_reply(first, Reply::Failed(Failure::Timeout));
            assert!(pipeline.cancel_unsent(9 - in_flight));
            if in_flight == 1 {
                assert_eq!(drained(&mut pipeline), "");
                assert_eq!(pipeline.on_reply(first + 1, Reply::Failed(Failure::Timeout)), None);
            }

            assert!(drained(&mut pipeline).starts_with("-TIMEOUT "));
            assert_eq!(pipeline.expected(), 0);
        }
    }

    /// Otherwise SCAN on a slow node could return keys that the connection set after the SCAN.
    #[test]
    fn write_waits_for_key_listing() {
        let mut pipeline = Pipeline::new(MAX_BYTES);
        let list = pipeline.begin(all_keys(), 1);
        pipeline.sent_keyless();
        let must_wait =
            |pipeline: &Pipeline, access| pipeline.must_wait(&Key::trusted("a"), access, || true);
        assert!(must_wait(&pipeline, Access::Write));
        assert!(!must_wait(&pipeline, Access::Read));

        pipeline.on_reply(list, Reply::Listed(Vec::new(), None));
        assert_eq!(drained(&mut pipeline), "*0\r\n");
        assert!(!must_wait(&pipeline, Access::Write));
    }

    #[test]
    fn delete_reads_first_and_counts_existing_keys() {
        let mut pipeline = Pipeline::new(MAX_BYTES);
        let keys = vec![Key::trusted("a"), Key::trusted("b")];
        let del = pipeline.begin(ReplyKind::Del(keys.clone()), 4);
        for (key, sequence) in keys.iter().zip(del..) {
            pipeline.sent(sequence, key, Access::Read);
        }

        assert_eq!(pipeline.on_reply(del, found("x")), None);
        for access in [Access::Read, Access::Write] {
            assert!(
                pipeline.must_wait(&keys[0], access, || true),
                "the tombstone is not written yet"
            );
        }

        let tombstones = pipeline.on_reply(del + 1, Reply::Found(None)).unwrap();
        assert_eq!(tombstones, FollowUp::Tombstones { first: del + 2, keys: keys.clone() });
        for (key, sequence) in keys.iter().zip(del + 2..) {
            pipeline.sent(sequence, key, Access::Write);
        }

        pipeline.on_reply(del + 3, written());
        assert_eq!(drained(&mut pipeline), "");
        pipeline.on_reply(del + 2, written());
        assert_eq!(drained(&mut pipeline), ":1\r\n");
        assert!(!pipeline.must_wait(&keys[0], Access::Read, || false));
    }

    /// Starts a DEL of `a`, `b` and `c` while n1 is full, and answers its reads in reverse order.
    fn delete_while_full(has_value: [bool; 3]) -> (Pipeline, Option<FollowUp>) {
        let mut pipeline = Pipeline::new(MAX_BYTES);
        let keys = ["a", "b", "c"].map(Key::trusted);
        let first = pipeline.begin(ReplyKind::Del(keys.to_vec()), 6);
        pipeline.skip_absent_keys(OutOfMemory(NodeId(1)));
        for (key, sequence) in keys.iter().zip(first..) {
            pipeline.sent(sequence, key, Access::Read);
        }

        let mut follow_up = None;
        for part in [2, 1, 0] {
            let reply = if has_value[part as usize] { found("x") } else { Reply::Found(None) };
            follow_up = pipeline.on_reply(first + part, reply);
        }
        (pipeline, follow_up)
    }

    #[test]
    fn tombstone_filter_deletes_only_keys_with_a_value() {
        for (has_value, deleted, reply) in [
            ([true, true, true], &["a", "b", "c"][..], ":3\r\n"),
            ([true, false, true], &["a", "c"], "-PARTIAL the keys with a value are deleted"),
            ([false, false, true], &["c"], "-PARTIAL the keys with a value are deleted"),
        ] {
            let (mut pipeline, follow_up) = delete_while_full(has_value);
            let Some(FollowUp::Tombstones { first, keys }) = follow_up else {
                panic!("{has_value:?} is followed by {follow_up:?}")
            };
            assert_eq!(keys, deleted.iter().map(Key::trusted).collect::<Vec<_>>());

            for (key, sequence) in keys.iter().zip(first..) {
                assert_eq!(drained(&mut pipeline), "", "a tombstone is not written yet");
                pipeline.sent(sequence, key, Access::Write);
                assert_eq!(pipeline.on_reply(sequence, written()), None);
            }

            let output = drained(&mut pipeline);
            assert!(output.starts_with(reply), "{has_value:?}: {output}");
            assert_eq!((pipeline.expected(), pipeline.held_bytes()), (0, 0));
        }
    }

    #[test]
    fn tombstone_filter_rejects_delete_that_finds_no_value() {
        let (mut pipeline, follow_up) = delete_while_full([false; 3]);

        assert_eq!(follow_up, None);
        assert!(drained(&mut pipeline).starts_with("-OOM "));
        assert_eq!((pipeline.expected(), pipeline.held_bytes()), (0, 0));
    }

    /// The reply must not claim that the keys with a value are deleted.
    #[test]
    fn tombstone_filter_reports_failed_write() {
        for failure in [Failure::Timeout, Failure::Busy] {
            let (mut pipeline, follow_up) = delete_while_full([false, true, false]);
            let Some(FollowUp::Tombstones { first, keys }) = follow_up else {
                panic!("the reads are followed by {follow_up:?}")
            };

            pipeline.sent(first, &keys[0], Access::Write);
            pipeline.on_reply(first, Reply::Failed(failure));
            assert_eq!(drained(&mut pipeline), format!("-{failure}\r\n"));
        }
    }

    #[test]
    fn delete_writes_nothing_after_failed_read() {
        let mut pipeline = Pipeline::new(MAX_BYTES);
        let del = pipeline.begin(ReplyKind::Del(vec![Key::trusted("a")]), 2);
        pipeline.sent(del, &Key::trusted("a"), Access::Read);

        assert_eq!(pipeline.on_reply(del, Reply::Failed(Failure::Busy)), None);
        assert!(drained(&mut pipeline).starts_with("-BUSY "));
        assert!(!pipeline.must_wait(&Key::trusted("a"), Access::Read, || false));
    }

    #[test]
    fn partly_applied_command_replies_partial() {
        let mut pipeline = Pipeline::new(MAX_BYTES);
        for replies in
            [[written(), Reply::Failed(Failure::Busy)], [Reply::Failed(Failure::Busy), written()]]
        {
            let set = begin(&mut pipeline, ReplyKind::Written, &["a", "b"], Access::Write);
            for (part, reply) in (set..).zip(replies) {
                drop(pipeline.on_reply(part, reply));
            }

            let output = drained(&mut pipeline);
            assert!(output.starts_with("-PARTIAL "), "{output}");
            assert!(output.ends_with("(BUSY)\r\n"), "{output}");
        }

        let set = begin(&mut pipeline, ReplyKind::Written, &["a", "b"], Access::Write);
        for part in set..set + 2 {
            drop(pipeline.on_reply(part, Reply::Failed(Failure::Busy)));
        }
        assert!(drained(&mut pipeline).starts_with("-BUSY "));
    }

    /// A conditional command does not settle a plain write: its result takes the version of the record that it read.
    #[test]
    fn timeout_names_the_commands_that_settle_it() {
        let mut pipeline = Pipeline::new(MAX_BYTES);
        let set = begin(&mut pipeline, ReplyKind::Written, &["a"], Access::Write);
        pipeline.on_reply(set, Reply::Failed(Failure::Timeout));

        let output = drained(&mut pipeline);
        for advice in ["UNLINK or a plain SET", "outside MULTI", "twice --max-clock-drift"] {
            assert!(output.contains(advice), "{output}");
        }
    }

    #[test]
    fn sequence_numbers_may_wrap() {
        let mut pipeline = Pipeline { next: u32::MAX, ..Pipeline::new(MAX_BYTES) };
        let first = pipeline.begin(ReplyKind::Mget, 2);
        pipeline.sent(first, &Key::trusted("a"), Access::Read);
        pipeline.sent(first.wrapping_add(1), &Key::trusted("b"), Access::Read);

        pipeline.on_reply(first.wrapping_add(1), found("2"));
        pipeline.on_reply(first, found("1"));
        assert_eq!(drained(&mut pipeline), "*2\r\n$1\r\n1\r\n$1\r\n2\r\n");
    }
}
