//! The comparison of each reply with the sequential map, which it then updates.
//!
//! The *map* (`self.model`) has the states that each key may be in: one, or several after a write whose outcome is
//! unknown. A [`State`] is a value, or `None` for an absent key. A [`Step`] is a command with what is expected of its
//! reply. Clocks are skewed, so every time is a [`Window`] of Unix milliseconds. The functions named `*problem`
//! describe what is wrong with a reply, and return `None` if it is right.

use std::ops::Range;

use kv::{
    core::ring::RING_SIZE,
    resp::{command::scan::Cursor, ttl::Unit},
};

use super::{
    Oracle,
    errors::{INDETERMINATE_CODES, UNHEALTHY_CODES, code, is_transient},
    model::{State, Stored, Window},
    step::{Expect, Query, Step, Ttl},
};
use crate::reference::{scan_position, slot_of};
use crate::{
    properties::catalog::Guarantee,
    scenario::Storage,
    servers::{client::reply_parser::Reply, cluster::machine},
};

/// A SCAN cursor has the slot in its upper half, and a position within the slot in its lower half.
pub const CURSORS_PER_SLOT: u64 = 1 << 32;
/// The replies to a query of a TTL or an expiry time, if there is none.
const NO_KEY: Reply = Reply::Integer(-2);
const NO_EXPIRY: Reply = Reply::Integer(-1);

/// The keys that a listing covers.
struct Scope {
    cursors: Range<u64>,
    /// The ending that the listing's pattern requires of a key.
    suffix: &'static str,
    /// False if a limit may have cut the listing short.
    is_complete: bool,
}

impl Scope {
    fn covers(&self, key: &str) -> bool {
        key.ends_with(self.suffix) && self.cursors.contains(&cursor_of(key))
    }
}

/// Returns the elements of an array of strings.
pub fn strings(reply: &Reply) -> Option<Vec<&str>> {
    let Reply::Array(all) = reply else { return None };
    all.iter()
        .map(|it| if let Reply::Bulk(text) = it { Some(text.as_str()) } else { None })
        .collect()
}

/// Returns a key's position in the order of SCAN.
pub fn cursor_of(key: &str) -> u64 {
    Cursor { slot: slot_of(key, RING_SIZE), from: scan_position(key.as_bytes()) }.number()
}

/// Returns the SCAN cursor at which a slot starts.
pub fn first_cursor(slot: u16) -> u64 {
    u64::from(slot) * CURSORS_PER_SLOT
}

/// Returns what GETRANGE returns in Redis.
fn range(value: &str, from: i64, to: i64) -> String {
    // Redis compares two negative indexes before it clamps them.
    if to < from && from < 0 {
        return String::new();
    }

    // A negative index counts from the end.
    let length = value.len() as i64;
    let index = |at: i64| if at < 0 { (length + at).max(0) } else { at };
    let selected = index(from)..=index(to);

    let mut bytes = Vec::new();
    for (at, byte) in value.bytes().enumerate() {
        if selected.contains(&(at as i64)) {
            bytes.push(byte);
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns whether a time in milliseconds can be within a window, in a reply that is rounded to a unit.
fn is_time(reply: &Reply, unit: Unit, window: Window) -> bool {
    let Reply::Integer(time) = reply else { return false };

    let unit_ms = if unit == Unit::Seconds { 1_000 } else { 1 };
    let round = |ms: &u64| (ms + unit_ms / 2) / unit_ms;
    let bounds = round(window.start())..=round(window.end());
    u64::try_from(*time).is_ok_and(|time| bounds.contains(&time))
}

/// Returns whether a read of a key in this state may get a reply, on a connection with this RESP version.
fn fits_read(reply: &Reply, query: Query, state: Option<&Stored>, resp: u8, now: &Window) -> bool {
    let null = Reply::Null(resp);
    let value = state.map(|stored| stored.value.as_str());
    let expiry = state.and_then(|stored| stored.expiry.clone());

    match (query, expiry) {
        (Query::Value, _) => *reply == value.map_or(null, |value| Reply::Bulk(value.into())),
        (Query::Length, _) => *reply == Reply::Integer(value.map_or(0, str::len) as i64),
        (Query::Type, _) => *reply == Reply::Simple(value.map_or("none", |_| "string").into()),
        (Query::Range(from, to), _) => *reply == Reply::Bulk(range(value.unwrap_or(""), from, to)),
        (Query::Presence, _) if value.is_none() => *reply == null,
        (Query::Presence, _) => code(reply).is_none() && *reply != null,

        (Query::Ttl(_) | Query::ExpiryTime(_), None) if state.is_none() => *reply == NO_KEY,
        (Query::Ttl(_) | Query::ExpiryTime(_), None) => *reply == NO_EXPIRY,
        // The TTL is shortest for the earliest expiry and the latest clock, and longest for the opposite.
        (Query::Ttl(unit), Some(at)) => {
            let min_ms = at.start().saturating_sub(*now.end());
            let max_ms = at.end().saturating_sub(*now.start());
            is_time(reply, unit, min_ms..=max_ms)
        }
        (Query::ExpiryTime(unit), Some(at)) => is_time(reply, unit, at),
    }
}

impl Oracle {
    /// Checks a reply, and applies the command to the map. Without a reply, its outcome is unknown. `now` spans the time
    /// since the command was sent. Returns a description if the reply is wrong.
    pub(super) fn apply(
        &mut self,
        step: &Step,
        reply: Option<&Reply>,
        now: &Window,
    ) -> Option<String> {
        let mut connection = self.session.number;
        let writes = self.writes(&step.expect, now);

        // An exact DEL is one that runs as conditional commands. It may miss an earlier write whose outcome is unknown,
        // and may itself run after a later one. So the map treats it as the only write of a made-up connection.
        if self.is_exact_delete(step) {
            self.serial += 1;
            // Counting down keeps these numbers apart from those of real connections.
            connection = u32::MAX - self.serial as u32;
        }

        // Without a definite reply, the writes may have been applied, unless the error code rules that out.
        let Some(reply) = reply.filter(|reply| !is_transient(reply)) else {
            let code = reply.and_then(code);
            let may_be_applied = code.is_none_or(|code| INDETERMINATE_CODES.contains(&code));
            if may_be_applied {
                for (key, state) in writes {
                    self.model.maybe_write(&key, state, connection);
                }
            }

            let is_unexplained = code.is_some_and(|code| self.is_unexplained(step, code));
            return if is_unexplained { Some("nothing has failed".into()) } else { None };
        };

        Guarantee::PipelineOrder.count_checks(1);
        if let Some(problem) = self.problem(&step.expect, reply, now) {
            return Some(problem);
        }

        for (key, state) in writes {
            self.apply_acknowledged(step, &key, state, connection, now);
        }
        None
    }

    /// Returns whether no fault, limit or deadline can explain that a command failed with a transient code.
    fn is_unexplained(&self, step: &Step, code: &str) -> bool {
        let unexplained = if step.is_conditional || self.is_exact_delete(step) {
            self.unexplained_if_conditional
        } else {
            &UNHEALTHY_CODES
        };
        self.is_healthy && !self.session.has_deadline && unexplained.contains(&code)
    }

    /// Applies one write of a command that has succeeded.
    fn apply_acknowledged(
        &mut self,
        step: &Step,
        key: &str,
        state: State,
        connection: u32,
        now: &Window,
    ) {
        match step.expect {
            // A flush does not delete a value that has expired by some clocks.
            Expect::Flush if self.model.readable(key, now).len() > 1 => {
                self.model.maybe_write(key, None, connection);
            }
            // An old record may lose to a purged tombstone.
            Expect::RestoreOld(..) => self.model.maybe_write(key, state, connection),

            // These leave no tombstone for a key without a record.
            Expect::Flush if !self.model.is_written(key) => {}
            _ if self.is_exact_delete(step) && !self.model.is_written(key) => {}

            _ => {
                if let Some(Stored { value, expiry: None }) = &state {
                    self.recorder.exposed(key, value, self.session.write);
                }
                self.model.write(key, state, connection);
            }
        }
    }

    /// Returns the keys that a command writes, each with its new state, in order.
    fn writes(&self, expect: &Expect, now: &Window) -> Vec<(String, State)> {
        match expect {
            Expect::Write(pairs, ttl) => self.stored_values(pairs, *ttl, now),
            Expect::Del(keys) => keys.iter().map(|key| (key.clone(), None)).collect(),
            // The restored version is older than every write, so it loses to any of them.
            Expect::RestoreOld(key, _) if self.model.is_written(key) => Vec::new(),
            Expect::Restore(key, stored) | Expect::RestoreOld(key, stored) => {
                vec![(key.clone(), Some(stored.clone()))]
            }
            Expect::Flush => self.model.keys().map(|key| (key.clone(), None)).collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the states that a write of keys and values stores, in order.
    fn stored_values(
        &self,
        pairs: &[(String, String)],
        ttl: Ttl,
        now: &Window,
    ) -> Vec<(String, State)> {
        let expiry = match ttl {
            Ttl::None => None,
            Ttl::After(ms) => Some(now.start() + ms..=now.end() + ms),
            Ttl::At(ms) => Some(ms..=ms),
        };

        let mut states = Vec::new();
        for (index, (key, value)) in pairs.iter().enumerate() {
            // Of two values for one key, the first need not be stored.
            let is_last = pairs[index + 1..].iter().all(|(later, _)| later != key);
            if is_last || !self.session.write.is_majority() {
                let stored = Stored { value: value.clone(), expiry: expiry.clone() };
                states.push((key.clone(), Some(stored)));
            }
        }
        states
    }

    /// Describes what is wrong with a reply that is not a transient error. Also follows the connection's RESP version.
    fn problem(&mut self, expect: &Expect, reply: &Reply, now: &Window) -> Option<String> {
        let is_ok = *reply == Reply::Simple("OK".into());
        let is_right = match (expect, reply) {
            (Expect::Reply(expected), _) => reply == expected,
            (Expect::Error(expected), _) => code(reply) == Some(expected),
            (Expect::Success, _) => code(reply).is_none(),
            (Expect::Anything, _) => true,
            (Expect::Text(part), Reply::Bulk(text)) => text.contains(part),

            (Expect::Hello(version, element), Reply::Array(all)) => {
                self.session.resp = version.unwrap_or(self.session.resp);
                let proto = [Reply::Bulk("proto".into()), Reply::Integer(self.session.resp.into())];
                all.contains(element) && all.windows(2).any(|pair| pair == proto)
            }
            (Expect::Reset, _) => {
                self.session.resp = 2;
                *reply == Reply::Simple("RESET".into())
            }

            (Expect::Time, _) => {
                let seconds = strings(reply).and_then(|time| time.first()?.parse::<u64>().ok());
                let bounds = now.start() / 1_000..=now.end() / 1_000;
                seconds.is_some_and(|time| bounds.contains(&time))
            }
            (Expect::Ring, Reply::Bulk(json)) => return self.ring_problem(json),
            // The process may be between two memberships.
            (Expect::Ring, Reply::Error(_)) => !self.is_healthy,

            (Expect::Read(key, query), _) => return self.read_problem(key, *query, reply, now),
            (Expect::Mget(keys), Reply::Array(all)) if all.len() == keys.len() => {
                let mut reads = keys.iter().zip(all);
                return reads
                    .find_map(|(key, element)| self.read_problem(key, Query::Value, element, now));
            }
            (Expect::Exists(keys) | Expect::Del(keys), Reply::Integer(count)) => {
                return self.count_problem(keys, *count, now);
            }

            (Expect::KeyCount, Reply::Integer(count)) => {
                let known: Vec<_> = self.model.keys().cloned().collect();
                !self.session.write.is_majority() || count >= self.model.count(&known, now).start()
            }

            (Expect::Write(..) | Expect::Restore(..) | Expect::RestoreOld(..), _) => is_ok,
            (Expect::Flush | Expect::Quit, _) => is_ok,
            (Expect::Scan(..) | Expect::Keys(_) | Expect::KeysInSlot(..), _) => {
                return self.listing_problem(expect, reply, now);
            }
            _ => false,
        };
        if is_right { None } else { Some(format!("expected {expect:?}")) }
    }

    /// Checks how many of these keys EXISTS or DEL has found.
    fn count_problem(&self, keys: &[String], count: i64, now: &Window) -> Option<String> {
        let bounds = self.model.count(keys, now);
        if bounds.contains(&count) {
            return None;
        }
        Some(format!("the count must be in {bounds:?}"))
    }

    /// Checks that some possible state of a key explains the reply to a read.
    fn read_problem(&self, key: &str, query: Query, reply: &Reply, now: &Window) -> Option<String> {
        let readable = self.model.readable(key, now);
        if readable.iter().any(|state| fits_read(reply, query, *state, self.session.resp, now)) {
            return None;
        }
        Some(format!("{key:?} must be one of {readable:?}"))
    }

    /// Checks a reply to SCAN, KEYS or CLUSTER GETKEYSINSLOT.
    fn listing_problem(&mut self, expect: &Expect, reply: &Reply, now: &Window) -> Option<String> {
        // Only SCAN puts a cursor before its keys.
        let mut next = None;
        let mut keys = reply;
        if let (Expect::Scan(..), Reply::Array(page)) = (expect, reply)
            && let [Reply::Bulk(cursor), listed] = &page[..]
        {
            next = cursor.parse::<u64>().ok();
            keys = listed;
        }
        let Some(keys) = strings(keys) else { return Some("expected a list of keys".into()) };

        let Some(scope) = self.advance_listing(expect, next, keys.len()) else {
            return Some("the cursor does not advance, or there are too many keys".into());
        };

        // A scan may return a key again, so its keys need only match the pattern, and not the range of cursors.
        let is_scan = matches!(expect, Expect::Scan(..));
        let is_allowed =
            |key: &str| if is_scan { key.ends_with(scope.suffix) } else { scope.covers(key) };
        if let Some(key) = keys.iter().find(|key| !is_allowed(key)) {
            return Some(format!("{key:?} does not match"));
        }

        // Only a listing that must see all acknowledged writes can be compared with the map.
        let sees_writes = match expect {
            // This lists only the node's own keys.
            Expect::KeysInSlot(..) => self.cluster.ring_stays() && self.setup.nodes == 1,
            _ => self.session.write.is_majority(),
        };
        let checks = if sees_writes { 1 } else { 0 };
        Guarantee::ScanCompleteness.count_checks(checks);
        if !sees_writes {
            return None;
        }

        let must_cover = |key: &str| scope.is_complete && scope.covers(key);
        self.model.misfit(&keys, must_cover, now)
    }

    /// Notes the next cursor of a scan. Returns the scope of a listing, or `None` if its cursor or its length is wrong.
    fn advance_listing(
        &mut self,
        expect: &Expect,
        next: Option<u64>,
        length: usize,
    ) -> Option<Scope> {
        match (expect, next) {
            // A cursor of zero ends the scan.
            (Expect::Scan(from, suffix), Some(next)) if next == 0 || next > *from => {
                self.cursor = next;
                let end = if next == 0 { u64::MAX } else { next };
                Some(Scope { cursors: *from..end, suffix, is_complete: true })
            }
            (Expect::Keys(suffix), _) => {
                Some(Scope { cursors: 0..u64::MAX, suffix, is_complete: true })
            }
            (Expect::KeysInSlot(slot, limit), _) if length <= *limit => {
                let first = first_cursor(*slot);
                let cursors = first..first + CURSORS_PER_SLOT;
                Some(Scope { cursors, suffix: "", is_complete: length < *limit })
            }
            _ => None,
        }
    }

    /// Checks that a ring that a node reports would survive a power failure, as it must with every durability setting.
    fn ring_problem(&self, json: &str) -> Option<String> {
        let ring = serde_json::from_str::<serde_json::Value>(json).unwrap_or_default();
        let Some(epoch) = ring["epoch"].as_u64() else { return Some("expected an epoch".into()) };

        let is_durable = self.setup.tuning.server.storage == Storage::Memory
            || self.cluster.ledger().has_ring(machine(self.session.node), epoch);
        if is_durable { None } else { Some(format!("ring {epoch} is not durable there")) }
    }
}
