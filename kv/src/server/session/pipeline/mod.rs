//! Pipeline: the in-flight commands of a connection. Replies are sent in command order, and a connection sees its own
//! writes in the order in which it sent them.

mod entry;
pub(crate) mod reply_kind;
pub(crate) mod results;
pub(crate) mod unsent;

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use xxhash_rust::xxh3::xxh3_64;

use self::entry::Entry;
pub use self::reply_kind::{Access, Next, Shape};
use self::results::{Leaving, Told, bulk_or_null, held_of};
use crate::{
    core::{
        env::{Failure, Reply},
        types::{Key, Value},
    },
    resp::codec::reply::{self, Dialect},
};

/// The in-flight commands of one connection.
#[derive(Debug)]
pub struct Pipeline {
    entries: VecDeque<Entry>,
    /// The number of the oldest command in flight, or of the next command if there is none. Commands are numbered in
    /// arrival order.
    pub(crate) left: u64,
    next: u32,
    in_flight: usize,
    /// The number of in-flight requests whose commands have timed out. The node has yet to reply to them.
    given_up: usize,
    /// The rest of an MGET reply, encoded as the client reads it.
    leaving: Leaving,
    /// Commands that are added now get no reply (CLIENT REPLY).
    pub(crate) mutes: bool,
    /// Bytes of buffered replies and of partial results.
    held: usize,
    /// Maximum total size of the values in one reply, in bytes.
    most_answer: usize,
    /// The key hash and sequence number of each in-flight read, and of each in-flight write.
    reads: VecDeque<(u64, u32)>,
    writes: VecDeque<(u64, u32)>,
    /// The time limit for each command (CLIENT DEADLINE). With `None`, only the node's own timeout applies.
    pub(crate) deadline: Option<Duration>,
    /// The first sequence number and the deadline of each command that has a deadline.
    due: VecDeque<(u32, Instant)>,
    /// The key hashes and first sequence number of each DEL that has yet to write its tombstones.
    deletes: Vec<(u64, u32)>,
    /// The error for a DEL that finds no value, while a replica has no memory for tombstones that free nothing.
    pub(crate) idle_delete_error: Option<Box<str>>,
    /// The number of in-flight commands that list keys.
    lists: usize,
}

impl Pipeline {
    /// Creates an empty pipeline. The values in one reply may total `max_reply_bytes`.
    pub fn new(most_answer: usize) -> Self {
        Self {
            entries: VecDeque::new(),
            left: 0,
            next: 0,
            in_flight: 0,
            given_up: 0,
            leaving: Leaving::default(),
            mutes: false,
            held: 0,
            most_answer,
            reads: VecDeque::new(),
            writes: VecDeque::new(),
            deadline: None,
            due: VecDeque::new(),
            deletes: Vec::new(),
            idle_delete_error: None,
            lists: 0,
        }
    }

    /// Returns the number of in-flight requests.
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Returns the number of in-flight requests that count toward the limit. Timed-out requests pile up while the disk
    /// hangs, so they block new ones only once the total is four times the limit.
    pub fn awaited(&self) -> usize {
        (self.in_flight - self.given_up).max(self.in_flight / 4)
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
        self.left + self.entries.len() as u64
    }

    /// Returns the bytes of buffered replies and of partial results.
    pub fn held(&self) -> usize {
        self.held
    }

    /// Drops the `unsent` requests of the only command in flight if its reply is certain to be an error: a request failed,
    /// or the reply is too large. Returns whether it did.
    pub fn spare(&mut self, unsent: usize) -> bool {
        let Some(entry) = self.entries.back_mut().filter(|entry| entry.told.is_refused()) else {
            return false;
        };
        entry.missing = entry.missing.saturating_sub(u32::try_from(unsent).unwrap_or(u32::MAX));
        if entry.has_just_read() {
            // No reply remains that would complete this DEL, which writes no tombstones.
            entry.missing = 0;
            self.deletes.clear();
        }
        true
    }

    /// Returns whether no command is in flight.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.leaving.values.len() == 0
    }

    /// Shrinks the queues to `capacity`. Called while no command is in flight.
    pub fn shrink(&mut self, usual: usize) {
        self.entries.shrink_to(usual);
        self.reads.shrink_to(usual);
        self.writes.shrink_to(usual);
    }

    /// Returns whether a reply, or part of one, can be sent now.
    pub fn is_ready(&self) -> bool {
        self.leaving.values.len() > 0
            || self.entries.front().is_some_and(|entry| entry.missing == 0)
    }

    /// Returns whether an access to `key` must wait for this connection's earlier requests.
    ///
    /// A read waits for writes, so that it sees them, and a write waits for reads, so that they do not see it, unless
    /// the node runs the key's requests in arrival order. (To order a write after writes, the caller also checks it as
    /// a read.) Both wait for a DEL that has yet to write its tombstones, and writes wait for commands that list keys.
    pub fn must_wait(&self, key: &Key, access: Access, is_in_order: impl Fn() -> bool) -> bool {
        let (others, lists) = match access {
            Access::Read => (&self.writes, false),
            Access::Write => (&self.reads, self.lists > 0),
        };
        if others.is_empty() && self.deletes.is_empty() {
            return lists;
        }
        let hash = hash(key);
        let is_there = |(other, _): &(u64, u32)| *other == hash;
        lists || self.deletes.iter().any(is_there) || others.iter().any(is_there) && !is_in_order()
    }

    /// Adds a command that waits for `count` requests. Returns the sequence number of the first.
    pub fn begin(&mut self, shape: Shape, count: usize) -> u32 {
        let first = self.next;
        let count = u32::try_from(count).expect("commands have a bounded number of arguments");
        match &shape {
            Shape::Literal(bytes) => self.held += bytes.len(),
            Shape::Del(keys) => self.deletes.extend(keys.iter().map(|key| (hash(key), first))),
            Shape::Mget => self.held += count as usize * size_of::<Option<Value>>(),
            Shape::Get | Shape::Look(_) | Shape::Written | Shape::Exists => {}
            Shape::Scan(_) | Shape::Keys(_) | Shape::Flush => self.lists += 1,
        }
        let mut told = Told::default();
        match &shape {
            Shape::Mget => told.much().values = vec![None; count as usize],
            Shape::Scan(_) => told.much().slots = vec![(Vec::new(), None); count as usize],
            _ => {}
        }
        if let Some(deadline) = self.deadline.filter(|_| count > 0) {
            self.due.push_back((first, Instant::now() + deadline));
        }
        self.next = self.next.wrapping_add(count);
        let is_silent = self.mutes;
        self.entries.push_back(Entry { first, count, missing: count, shape, told, is_silent });
        first
    }

    /// Returns the sequence number of the next request.
    pub fn next_sequence(&self) -> u32 {
        self.next
    }

    /// Skips one sequence number.
    pub fn skip_sequence(&mut self) {
        self.next = self.next.wrapping_add(1);
    }

    /// Returns the earliest command deadline.
    pub fn due(&self) -> Option<Instant> {
        self.due.front().map(|(_, due)| *due)
    }

    /// Fails incomplete commands whose deadline has passed. Returns their requests as `(first sequence number, count)`
    /// ranges.
    pub fn give_up_what_is_due(&mut self) -> Vec<(u32, u32)> {
        let mut given_up: Vec<(u32, u32)> = Vec::new();
        while let Some((first, _)) = self.due.pop_front_if(|(_, due)| *due <= Instant::now()) {
            let Some(place) = self.place_of(first) else { continue };
            let entry = &mut self.entries[place];
            if entry.first == first && entry.missing > 0 {
                entry.missing = 0;
                entry.told.failed(Failure::Timeout);
                self.deletes.retain(|(_, delete)| *delete != first);
                // Later commands on the same keys need not wait for the node's replies.
                let (first, count) = (entry.first, entry.count);
                let is_other = |(_, of): &(u64, u32)| of.wrapping_sub(first) >= count;
                let before = self.reads.len() + self.writes.len();
                self.reads.retain(is_other);
                self.writes.retain(is_other);
                self.given_up += before - self.reads.len() - self.writes.len();
                match given_up.last_mut() {
                    // The ranges are usually adjacent.
                    Some((first, count)) if first.wrapping_add(*count) == entry.first => {
                        *count += entry.count;
                    }
                    _ => given_up.push((entry.first, entry.count)),
                }
            }
        }
        given_up
    }

    /// Records that a request was sent to the node.
    pub fn sent(&mut self, sequence: u32, key: &Key, access: Access) {
        match access {
            Access::Read => self.reads.push_back((hash(key), sequence)),
            Access::Write => self.writes.push_back((hash(key), sequence)),
        }
        self.in_flight += 1;
    }

    /// Records that a request without a key was sent to the node.
    pub fn sent_without_a_key(&mut self) {
        self.in_flight += 1;
    }

    /// Records the reply to a request. Returns the follow-up requests that its command needs, if any.
    pub fn answered(&mut self, sequence: u32, reply: Reply) -> Option<Next> {
        self.forget(sequence);
        let place = self.place_of(sequence)?;
        let entry = self.entries.get_mut(place)?;
        let part = sequence.wrapping_sub(entry.first);
        if part >= entry.count || entry.missing == 0 {
            return None;
        }
        let next = entry.next_page(sequence, part, &reply).filter(|_| !entry.told.is_refused());
        entry.missing -= u32::from(next.is_none());
        self.held += entry.heard(part as usize, reply);
        // The keys that FLUSHALL lists are never sent, so they get a higher limit. They still count toward the client
        // memory budget, of which `max_reply_bytes` is an eighth.
        let most = match entry.shape {
            Shape::Flush => 6 * self.most_answer,
            _ => self.most_answer,
        };
        if entry.told.bytes() > most {
            self.held -= entry.forget_values();
        }
        if let Some((keys, is_silent)) = entry.take_flushed() {
            self.held -= held_of(&keys);
            return Some(Next::Flush { keys, is_silent });
        }
        if next.is_some() || !entry.has_just_read() {
            return next;
        }
        let first = entry.first;
        self.deletes.retain(|(_, delete)| *delete != first);
        if let Some(error) = self.idle_delete_error.as_ref().filter(|_| entry.told.found == 0) {
            let mut bytes = Vec::new();
            reply::error(&mut bytes, error);
            self.held += bytes.len();
            (entry.shape, entry.missing) = (Shape::Literal(bytes), 0);
        }
        entry.tombstones()
    }

    /// Returns the index of the only command that the request can belong to. The caller must check it, because the
    /// request's command may be complete and gone.
    fn place_of(&self, sequence: u32) -> Option<usize> {
        let front = self.entries.front()?.first;
        let offset = sequence.wrapping_sub(front);
        // If every command has one request, the index equals the offset.
        let guess = offset as usize;
        let is_there = |entry: &Entry| entry.first == sequence && entry.count == 1;
        if self.entries.get(guess).is_some_and(is_there) {
            return Some(guess);
        }
        // An entry without requests shares its sequence number with the next entry, so take the last match.
        let upto = |entry: &Entry| entry.first.wrapping_sub(front) <= offset;
        self.entries.partition_point(upto).checked_sub(1)
    }

    fn forget(&mut self, sequence: u32) {
        self.in_flight -= 1;
        if self.in_flight == 0 {
            self.given_up = 0;
            self.reads.clear();
            self.writes.clear();
            return;
        }
        for requests in [&mut self.reads, &mut self.writes] {
            // Usually the first matches, because replies arrive roughly in request order.
            if let Some(at) = requests.iter().position(|(_, other)| *other == sequence) {
                requests.swap_remove_front(at);
                return;
            }
        }
        self.given_up = self.given_up.saturating_sub(1);
    }

    /// Encodes the replies of the complete commands at the front, until `out` holds at least `limit` bytes.
    pub fn drain(&mut self, out: &mut Vec<u8>, dialect: Dialect, most: usize) {
        while out.len() < most {
            if let Some(value) = self.leaving.values.next() {
                bulk_or_null(out, value.as_ref(), dialect);
                continue;
            }
            self.held -= std::mem::take(&mut self.leaving).held;
            let Some(entry) = self.entries.pop_front_if(|entry| entry.missing == 0) else { return };
            self.left += 1;
            self.lists -= usize::from(entry.lists());
            self.due.pop_front_if(|(first, _)| entry.count > 0 && *first == entry.first);
            let held = entry.held();
            if entry.is_silent {
                self.held -= held;
                continue;
            }
            match entry.encode(out, dialect) {
                Some(values) => self.leaving = Leaving { values: values.into_iter(), held },
                None => self.held -= held,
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

    const MOST: usize = 1_000;

    /// A connection may hold a thousand entries.
    #[test]
    fn what_is_kept_of_a_command_is_little() {
        assert!(size_of::<Entry>() <= 136, "{}", size_of::<Entry>());
    }

    fn found(text: &str) -> Reply {
        let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
        Reply::Found(Some(Record { version, value: Some(Value::trusted(text)) }))
    }

    fn all_keys() -> Shape {
        Shape::Keys(Box::new(crate::resp::glob::Pattern::new(b"*").unwrap()))
    }

    fn written() -> Reply {
        Reply::Written(Version { timestamp: Timestamp(1), node: NodeId(1) })
    }

    fn begin(pipeline: &mut Pipeline, shape: Shape, keys: &[&str], access: Access) -> u32 {
        let first = pipeline.begin(shape, keys.len());
        for (at, key) in (0..).zip(keys) {
            pipeline.sent(first + at, &Key::trusted(key), access);
        }
        first
    }

    fn drained(pipeline: &mut Pipeline) -> String {
        let mut out = Vec::new();
        pipeline.drain(&mut out, Dialect::Resp2, MOST);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn answers_leave_in_the_order_of_the_commands() {
        let mut pipeline = Pipeline::new(MOST);
        let get = begin(&mut pipeline, Shape::Get, &["a"], Access::Read);
        pipeline.begin(Shape::Literal(b"+PONG\r\n".to_vec()), 0);
        let mget = begin(&mut pipeline, Shape::Mget, &["b", "c"], Access::Read);
        pipeline.answered(mget + 1, found("2"));
        pipeline.answered(mget, Reply::Found(None));
        assert_eq!(drained(&mut pipeline), "");
        pipeline.answered(get, found("1"));
        assert_eq!(drained(&mut pipeline), "$1\r\n1\r\n+PONG\r\n*2\r\n$-1\r\n$1\r\n2\r\n");
        assert!(pipeline.is_empty() && pipeline.in_flight() == 0);
    }

    /// FLUSHALL must fail with an error before its key list exceeds the client memory budget and closes the connection.
    #[test]
    fn flushall_of_too_many_keys_is_refused() {
        let mut pipeline = Pipeline::new(MOST);
        let slots = u32::from(RING_SIZE);
        let first = pipeline.begin(Shape::Flush, RING_SIZE.into());
        let key = Key::trusted("k");
        let most = 6 * MOST / held_of(std::slice::from_ref(&key));
        for slot in 0..slots {
            let keys = if slot as usize <= most { vec![key.clone()] } else { Vec::new() };
            pipeline.sent_without_a_key();
            assert!(pipeline.answered(first + slot, Reply::Listed(keys, None)).is_none());
        }
        assert_eq!(pipeline.held(), 0);
        assert!(drained(&mut pipeline).starts_with("-ERR too many keys"));
    }

    #[test]
    fn answers_that_wait_for_their_turn_are_counted_until_they_leave() {
        let mut pipeline = Pipeline::new(MOST);
        let get = begin(&mut pipeline, Shape::Get, &["a"], Access::Read);
        for _ in 0..3 {
            pipeline.begin(Shape::Literal(b"+PONG\r\n".to_vec()), 0);
        }
        assert_eq!((pipeline.len(), pipeline.held(), pipeline.in_flight()), (4, 21, 1));
        pipeline.answered(get, Reply::Found(None));
        drained(&mut pipeline);
        assert_eq!((pipeline.len(), pipeline.held(), pipeline.in_flight()), (0, 0, 0));
    }

    #[test]
    fn a_read_waits_for_writes_of_its_key_and_a_write_for_reads() {
        let mut pipeline = Pipeline::new(MOST);
        let set = begin(&mut pipeline, Shape::Written, &["a"], Access::Write);
        begin(&mut pipeline, Shape::Get, &["b"], Access::Read);
        let must_wait =
            |p: &Pipeline, key, access| p.must_wait(&Key::trusted(key), access, || false);
        assert!(must_wait(&pipeline, "a", Access::Read));
        assert!(!must_wait(&pipeline, "a", Access::Write));
        assert!(!must_wait(&pipeline, "b", Access::Read));
        assert!(must_wait(&pipeline, "b", Access::Write));
        assert!(
            !pipeline.must_wait(&Key::trusted("a"), Access::Read, || true),
            "in-order keys do not wait"
        );
        pipeline.answered(set, written());
        assert!(!must_wait(&pipeline, "a", Access::Read));
    }

    /// A later command on the same key must not wait for the disk on behalf of a command that has timed out.
    #[test]
    fn nothing_waits_for_a_command_that_was_given_up() {
        let mut pipeline = Pipeline::new(MOST);
        let must_wait = |p: &Pipeline, key| p.must_wait(&Key::trusted(key), Access::Read, || false);
        let late = begin(&mut pipeline, Shape::Written, &["b"], Access::Write);
        pipeline.deadline = Some(Duration::ZERO);
        let hasty = begin(&mut pipeline, Shape::Written, &["a"], Access::Write);
        assert!(must_wait(&pipeline, "a"));
        assert_eq!(pipeline.give_up_what_is_due(), [(hasty, 1)]);
        assert!(!must_wait(&pipeline, "a") && must_wait(&pipeline, "b"));
        assert_eq!(
            (pipeline.in_flight(), pipeline.expected()),
            (2, 1),
            "timed-out requests do not count"
        );
        pipeline.answered(hasty, written());
        pipeline.answered(late, written());
        assert!(drained(&mut pipeline).starts_with("+OK\r\n-TIMEOUT "));
        assert_eq!(pipeline.in_flight(), 0);
    }

    /// Without a quorum, KEYS would otherwise wait for each wave to time out, which takes a minute.
    #[test]
    fn a_list_of_keys_that_failed_needs_no_further_requests() {
        let mut pipeline = Pipeline::new(MOST);
        let first = pipeline.begin(all_keys(), 10);
        (0..4).for_each(|_| pipeline.sent_without_a_key());
        assert!(!pipeline.spare(6));
        pipeline.answered(first, Reply::Failed(Failure::Timeout));
        assert!(pipeline.spare(6), "the unsent requests are dropped");
        for number in 1..4 {
            assert_eq!(drained(&mut pipeline), "");
            pipeline.answered(first + number, Reply::Failed(Failure::Timeout));
        }
        assert!(drained(&mut pipeline).starts_with("-TIMEOUT "));
    }

    #[test]
    fn oversized_reply_stops_further_requests_and_pages() {
        let listed = || Reply::Listed(vec![Key::trusted("k"); 100], Some(7));
        for (shape, reply) in [
            (all_keys(), listed()),
            (Shape::Flush, listed()),
            (Shape::Mget, found(&"v".repeat(99))),
        ] {
            let (mut pipeline, lists) = (Pipeline::new(10), !matches!(shape, Shape::Mget));
            let first = pipeline.begin(shape, 10);
            (0..2).for_each(|_| pipeline.sent_without_a_key());
            let queued_page = pipeline.answered(first, reply.clone());
            assert_eq!(queued_page.is_some(), lists);
            assert!(pipeline.spare(8 + usize::from(lists)));
            assert_eq!(pipeline.answered(first + 1, reply), None);
            let error = if lists { "-ERR too many keys" } else { "-ERR reply too large" };
            assert!(drained(&mut pipeline).starts_with(error));
            assert_eq!(pipeline.held(), 0);
        }
    }

    #[test]
    fn failed_request_stops_further_waves_of_mset_and_del() {
        let keys: Vec<Key> = (0..10).map(|number| Key::trusted(&number.to_string())).collect();
        for (is_del, in_flight) in [(false, 0), (false, 1), (true, 0), (true, 1)] {
            let mut pipeline = Pipeline::new(MOST);
            let first = match is_del {
                true => pipeline.begin(Shape::Del(keys.clone()), 20),
                false => pipeline.begin(Shape::Written, 10),
            };
            (0..=in_flight).for_each(|_| pipeline.sent_without_a_key());
            pipeline.answered(first, Reply::Failed(Failure::Timeout));
            assert!(pipeline.spare(9 - in_flight));
            if in_flight == 1 {
                assert_eq!(drained(&mut pipeline), "");
                assert_eq!(pipeline.answered(first + 1, Reply::Failed(Failure::Timeout)), None);
            }
            assert!(drained(&mut pipeline).starts_with("-TIMEOUT "));
            assert_eq!(pipeline.expected(), 0);
        }
    }

    /// Otherwise SCAN on a slow node could return keys that the connection set after the SCAN.
    #[test]
    fn a_write_waits_for_whoever_lists_keys() {
        let mut pipeline = Pipeline::new(MOST);
        let list = pipeline.begin(all_keys(), 1);
        pipeline.sent_without_a_key();
        let must_wait = |p: &Pipeline, access| p.must_wait(&Key::trusted("a"), access, || true);
        assert!(must_wait(&pipeline, Access::Write) && !must_wait(&pipeline, Access::Read));
        pipeline.answered(list, Reply::Listed(Vec::new(), None));
        assert_eq!(drained(&mut pipeline), "*0\r\n");
        assert!(!must_wait(&pipeline, Access::Write));
    }

    #[test]
    fn a_delete_reads_first_and_counts_what_was_there() {
        let mut pipeline = Pipeline::new(MOST);
        let keys = vec![Key::trusted("a"), Key::trusted("b")];
        let del = pipeline.begin(Shape::Del(keys.clone()), 4);
        keys.iter().zip(del..).for_each(|(k, at)| pipeline.sent(at, k, Access::Read));
        assert_eq!(pipeline.answered(del, found("x")), None);
        for access in [Access::Read, Access::Write] {
            assert!(
                pipeline.must_wait(&keys[0], access, || true),
                "the tombstone is not written yet"
            );
        }
        let tombstones = pipeline.answered(del + 1, Reply::Found(None)).unwrap();
        assert_eq!(tombstones, Next::Tombstones { first: del + 2, keys: keys.clone() });
        keys.iter().zip(del + 2..).for_each(|(k, at)| pipeline.sent(at, k, Access::Write));
        pipeline.answered(del + 3, written());
        assert_eq!(drained(&mut pipeline), "");
        pipeline.answered(del + 2, written());
        assert_eq!(drained(&mut pipeline), ":1\r\n");
        assert!(!pipeline.must_wait(&keys[0], Access::Read, || false));
    }

    #[test]
    fn a_delete_whose_read_failed_writes_nothing_and_says_so() {
        let mut pipeline = Pipeline::new(MOST);
        let del = pipeline.begin(Shape::Del(vec![Key::trusted("a")]), 2);
        pipeline.sent(del, &Key::trusted("a"), Access::Read);
        assert_eq!(pipeline.answered(del, Reply::Failed(Failure::Busy)), None);
        assert!(drained(&mut pipeline).starts_with("-BUSY "));
        assert!(!pipeline.must_wait(&Key::trusted("a"), Access::Read, || false));
    }

    #[test]
    fn a_command_that_was_done_in_part_does_not_say_that_nothing_was_done() {
        let mut pipeline = Pipeline::new(MOST);
        for replies in
            [[written(), Reply::Failed(Failure::Busy)], [Reply::Failed(Failure::Busy), written()]]
        {
            let set = begin(&mut pipeline, Shape::Written, &["a", "b"], Access::Write);
            (set..).zip(replies).for_each(|(part, reply)| drop(pipeline.answered(part, reply)));
            let told = drained(&mut pipeline);
            assert!(told.starts_with("-PARTIAL ") && told.ends_with("(BUSY)\r\n"), "{told}");
        }
        let set = begin(&mut pipeline, Shape::Written, &["a", "b"], Access::Write);
        (set..set + 2).for_each(|part| drop(pipeline.answered(part, Reply::Failed(Failure::Busy))));
        assert!(drained(&mut pipeline).starts_with("-BUSY "));
    }

    #[test]
    fn sequence_numbers_may_wrap() {
        let mut pipeline = Pipeline { next: u32::MAX, ..Pipeline::new(MOST) };
        let first = pipeline.begin(Shape::Mget, 2);
        pipeline.sent(first, &Key::trusted("a"), Access::Read);
        pipeline.sent(first.wrapping_add(1), &Key::trusted("b"), Access::Read);
        pipeline.answered(first.wrapping_add(1), found("2"));
        pipeline.answered(first, found("1"));
        assert_eq!(drained(&mut pipeline), "*2\r\n$1\r\n1\r\n$1\r\n2\r\n");
    }
}
