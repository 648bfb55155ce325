//! The comparison of each reply with the sequential map, which it then updates.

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

/// Returns what GETRANGE returns in Redis.
fn range(value: &str, from: i64, to: i64) -> String {
    let length = value.len() as i64;
    let index = |at: i64| if at < 0 { (length + at).max(0) } else { at };
    let is_within = |at: &i64| (index(from)..=index(to)).contains(at) && !(to < from && from < 0);
    let bytes = (0..).zip(value.bytes()).filter(|(at, _)| is_within(at)).map(|(_, byte)| byte);
    String::from_utf8_lossy(&bytes.collect::<Vec<_>>()).into_owned()
}

/// Returns whether a time in milliseconds can be within a window, in a reply that is rounded to a unit.
fn is_time(reply: &Reply, unit: Unit, window: Window) -> bool {
    let ms = if unit == Unit::Seconds { 1_000 } else { 1 };
    let bounds = (window.start() + ms / 2) / ms..=(window.end() + ms / 2) / ms;
    matches!(reply, Reply::Integer(time) if u64::try_from(*time).is_ok_and(|time| bounds.contains(&time)))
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
        // An exact DEL is ordered with no write whose outcome is unknown: it may miss one, and may itself run after a later
        // one. It thus counts as the only write of a connection.
        let is_exact_delete = self.is_exact_delete(step);
        if is_exact_delete {
            self.serial += 1;
            connection = u32::MAX - self.serial as u32;
        }
        let Some(reply) = reply.filter(|reply| !is_transient(reply)) else {
            let code = reply.and_then(code);
            if code.is_none_or(|code| INDETERMINATE_CODES.contains(&code)) {
                for (key, state) in writes {
                    self.model.maybe_write(&key, state, connection);
                }
            }
            let unexplained = if step.is_conditional || is_exact_delete {
                self.unexplained_if_conditional
            } else {
                &UNHEALTHY_CODES
            };
            let is_unexplained = self.is_healthy
                && !self.session.has_deadline
                && code.is_some_and(|code| unexplained.contains(&code));
            return is_unexplained.then(|| "nothing has failed".into());
        };
        Guarantee::PipelineOrder.count_checks(1);
        if let Some(problem) = self.problem(&step.expect, reply, now) {
            return Some(problem);
        }
        for (key, state) in writes {
            match (&step.expect, &state) {
                // A flush does not delete a value that has expired by some clocks.
                (Expect::Flush, _) if self.model.readable(&key, now).len() > 1 => {
                    self.model.maybe_write(&key, None, connection);
                    continue;
                }
                // An old record may lose to a purged tombstone.
                (Expect::RestoreOld(..), _) => {
                    self.model.maybe_write(&key, state, connection);
                    continue;
                }
                (Expect::Flush, _) if !self.model.is_written(&key) => continue,
                // It leaves no tombstone for a key without a record.
                _ if is_exact_delete && !self.model.is_written(&key) => continue,
                (_, Some(Stored { value, expiry: None })) => {
                    self.recorder.exposed(&key, value, self.session.write);
                }
                _ => {}
            }
            self.model.write(&key, state, connection);
        }
        None
    }

    /// Returns the states that a command writes, in order.
    fn writes(&self, expect: &Expect, now: &Window) -> Vec<(String, State)> {
        match expect {
            Expect::Write(pairs, ttl) => {
                let expiry = match ttl {
                    Ttl::None => None,
                    Ttl::After(ms) => Some(now.start() + ms..=now.end() + ms),
                    Ttl::At(ms) => Some(*ms..=*ms),
                };
                let stored =
                    |value: &String| Stored { value: value.clone(), expiry: expiry.clone() };
                // Of two values for one key, the first need not be stored.
                let is_last =
                    |at: usize| pairs[at + 1..].iter().all(|(key, _)| *key != pairs[at].0);
                let needed =
                    (0..pairs.len()).filter(|at| is_last(*at) || !self.session.write.is_majority());
                needed.map(|at| (pairs[at].0.clone(), Some(stored(&pairs[at].1)))).collect()
            }
            Expect::Del(keys) => keys.iter().map(|key| (key.clone(), None)).collect(),
            Expect::RestoreOld(key, _) if self.model.is_written(key) => Vec::new(),
            Expect::Restore(key, stored) | Expect::RestoreOld(key, stored) => {
                vec![(key.clone(), Some(stored.clone()))]
            }
            Expect::Flush => self.model.keys().map(|key| (key.clone(), None)).collect(),
            _ => Vec::new(),
        }
    }

    /// Describes what is wrong with a reply that is not a transient error.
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
                seconds
                    .is_some_and(|time| (now.start() / 1_000..=now.end() / 1_000).contains(&time))
            }
            (Expect::Ring, Reply::Bulk(json)) => return self.ring_problem(json),
            // The process may be between two memberships.
            (Expect::Ring, Reply::Error(_)) => !self.is_healthy,
            (Expect::Read(key, query), _) => return self.read_problem(key, *query, reply, now),
            (Expect::Mget(keys), Reply::Array(all)) if all.len() == keys.len() => {
                let problem =
                    |(key, one): (&String, _)| self.read_problem(key, Query::Value, one, now);
                return keys.iter().zip(all).find_map(problem);
            }
            (Expect::Exists(keys) | Expect::Del(keys), Reply::Integer(count)) => {
                let bounds = self.model.count(keys, now);
                return (!bounds.contains(count))
                    .then(|| format!("the count must be in {bounds:?}"));
            }
            (Expect::Write(..) | Expect::Restore(..) | Expect::RestoreOld(..), _) => is_ok,
            (Expect::Flush | Expect::Quit, _) => is_ok,
            (Expect::Scan(..) | Expect::Keys(_) | Expect::KeysInSlot(..), _) => {
                return self.listing_problem(expect, reply, now);
            }
            _ => false,
        };
        (!is_right).then(|| format!("expected {expect:?}"))
    }

    fn read_problem(&self, key: &str, query: Query, reply: &Reply, now: &Window) -> Option<String> {
        let null = Reply::Null(self.session.resp);
        let is_reply_for = |state: &Option<&Stored>| {
            let value = state.map(|stored| stored.value.as_str());
            match (query, state.map(|stored| stored.expiry.clone())) {
                (Query::Value, _) => {
                    *reply == value.map_or(null.clone(), |it| Reply::Bulk(it.into()))
                }
                (Query::Length, _) => *reply == Reply::Integer(value.map_or(0, str::len) as i64),
                (Query::Type, _) => {
                    *reply == Reply::Simple(value.map_or("none", |_| "string").into())
                }
                (Query::Range(from, to), _) => {
                    *reply == Reply::Bulk(range(value.unwrap_or(""), from, to))
                }
                (Query::Presence, _) => {
                    code(reply).is_none() && (*reply == null) == value.is_none()
                }
                (Query::Ttl(_) | Query::ExpiryTime(_), None) => *reply == Reply::Integer(-2),
                (Query::Ttl(_) | Query::ExpiryTime(_), Some(None)) => *reply == Reply::Integer(-1),
                (Query::Ttl(unit), Some(Some(at))) => {
                    let left = at.start().saturating_sub(*now.end())
                        ..=at.end().saturating_sub(*now.start());
                    is_time(reply, unit, left)
                }
                (Query::ExpiryTime(unit), Some(Some(at))) => is_time(reply, unit, at),
            }
        };
        let readable = self.model.readable(key, now);
        (!readable.iter().any(is_reply_for)).then(|| format!("{key:?} must be one of {readable:?}"))
    }

    fn listing_problem(&mut self, expect: &Expect, reply: &Reply, now: &Window) -> Option<String> {
        let mut next = None;
        let mut keys = reply;
        if let (Expect::Scan(..), Reply::Array(page)) = (expect, reply)
            && let [Reply::Bulk(cursor), listed] = &page[..]
        {
            next = cursor.parse::<u64>().ok();
            keys = listed;
        }
        let Some(keys) = strings(keys) else { return Some("expected a list of keys".into()) };
        let (positions, suffix, is_complete) = match (expect, next) {
            (Expect::Scan(from, suffix), Some(next)) if next == 0 || next > *from => {
                self.cursor = next;
                (*from..if next == 0 { u64::MAX } else { next }, *suffix, true)
            }
            (Expect::Keys(suffix), _) => (0..u64::MAX, *suffix, true),
            (Expect::KeysInSlot(slot, limit), _) if keys.len() <= *limit => {
                let first = u64::from(*slot) << 32;
                (first..first + (1 << 32), "", keys.len() < *limit)
            }
            _ => return Some("the cursor does not advance, or there are too many keys".into()),
        };
        let is_covered = |key: &str| key.ends_with(suffix) && positions.contains(&cursor_of(key));
        // A scan may return a key again.
        let is_scan = matches!(expect, Expect::Scan(..));
        if let Some(key) =
            keys.iter().find(|key| !key.ends_with(suffix) || !is_scan && !is_covered(key))
        {
            return Some(format!("{key:?} does not match"));
        }
        let sees_writes = match expect {
            Expect::KeysInSlot(..) => self.cluster.ring_stays() && self.setup.nodes == 1,
            _ => self.session.write.is_majority(),
        };
        Guarantee::ScanCompleteness.count_checks(usize::from(sees_writes));
        sees_writes.then(|| self.model.misfit(&keys, |key| is_complete && is_covered(key), now))?
    }

    /// Checks that a ring that a node reports would survive a power failure, as it must with every durability setting.
    fn ring_problem(&self, json: &str) -> Option<String> {
        let ring = serde_json::from_str::<serde_json::Value>(json).unwrap_or_default();
        let Some(epoch) = ring["epoch"].as_u64() else { return Some("expected an epoch".into()) };
        let is_durable = self.setup.tuning.server.storage == Storage::Memory
            || self.cluster.ledger().has_ring(machine(self.session.node), epoch);
        (!is_durable).then(|| format!("ring {epoch} is not durable there"))
    }
}
