//! An append-only log, or a queue whose entries have offsets.
//!
//! Every acknowledgement and every entry of a read is a *sighting*: a claim that an offset holds a value. A history is
//! correct if its sightings form one log, of which each read is a contiguous part, and whose order agrees with real
//! time.

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::FxHashSet;
use serde::{Deserialize, Serialize};

use super::{
    anomaly::Anomaly,
    interface::{OperationOf, Workload},
    validation::{check_origin, check_times, malformed},
};
use crate::{
    record::history::AUDITOR,
    util::{random::Random, sort},
};

const LOST: &str = "lost entry";
const DUPLICATE: &str = "duplicate entry";
const INCONSISTENT: &str = "inconsistent offset";
const REORDERED: &str = "reordered entries";

/// A request to a [`Log`]. The enum is exhaustive, because a node must serve every variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LogRequest {
    /// Appends a value that no other request appends.
    Append(u64),
    /// Reads any contiguous part of the log. A final read must return the entire log.
    Read,
}

/// The response to a [`LogRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LogResponse {
    /// The offset of the appended value. Offsets ascend, and may have gaps.
    Offset(u64),
    /// The entries that a read found, as `(offset, value)` in the order of the log.
    Entries(Vec<(u64, u64)>),
}

/// A workload that appends to and reads one log.
///
/// Its anomalies are `"invented entry"`, `"lost entry"`, `"duplicate entry"`, `"inconsistent offset"`,
/// `"skipped entry"` and `"reordered entries"`.
#[derive(Clone, Debug, Default)]
pub struct Log {
    allows_duplicates: bool,
}

impl Log {
    /// Sets whether a value may be at several offsets, as with a producer that retries. By default it may not.
    #[must_use]
    pub fn duplicates(mut self, allowed: bool) -> Self {
        self.allows_duplicates = allowed;
        self
    }
}

impl Workload for Log {
    type Request = LogRequest;
    type Response = LogResponse;

    fn next_request(&self, random: &mut Random, unique: u64) -> LogRequest {
        if random.random_bool(0.7) { LogRequest::Append(unique) } else { LogRequest::Read }
    }

    fn final_requests(&self) -> Vec<LogRequest> {
        vec![LogRequest::Read]
    }

    fn check_history(&self, history: &[OperationOf<Self>]) -> Result<(), Anomaly> {
        check_times(history)?;
        let evidence = Evidence::collect(history)?;

        // A lost or repeated entry usually displaces others too, so the causes come before the symptoms.
        evidence.check_invented()?;
        evidence.check_lost()?;
        if !self.allows_duplicates {
            for read in &evidence.reads {
                evidence.check_distinct(read.sightings())?;
            }
        }
        evidence.check_ascending()?;

        // All sightings together must form one log, which every read and the order of the appends must agree with.
        let log = evidence.merge()?;
        evidence.check_contiguous(&log)?;
        evidence.check_final_offsets(&log)?;
        if !self.allows_duplicates {
            evidence.check_distinct(log.values().copied())?;
        }
        evidence.check_real_time(&log)
    }
}

/// The claim of an operation that an offset holds a value.
#[derive(Clone, Copy)]
struct Sighting {
    op: usize,
    /// The completion of the operation, by which the entry existed.
    time: u64,
    offset: u64,
    value: u64,
}

/// A successful read.
struct Read<'a> {
    op: usize,
    invoked: u64,
    returned: u64,
    is_final: bool,
    entries: &'a [(u64, u64)],
}

impl Read<'_> {
    fn sightings(&self) -> impl Iterator<Item = Sighting> {
        self.entries.iter().map(|&(offset, value)| Sighting {
            op: self.op,
            time: self.returned,
            offset,
            value,
        })
    }

    /// Returns whether the read, whose offsets must ascend, has an entry at `offset`.
    fn has_offset(&self, offset: u64) -> bool {
        self.entries.binary_search_by_key(&offset, |&(offset, _)| offset).is_ok()
    }
}

/// A history's claims about the log.
struct Evidence<'a> {
    history: &'a [OperationOf<Log>],
    /// The operation that appends each value.
    appends: BTreeMap<u64, usize>,
    reads: Vec<Read<'a>>,
    /// The acknowledgements, and the first read of each entry. The earliest comes first.
    sightings: Vec<Sighting>,
}

impl<'a> Evidence<'a> {
    /// Collects the sightings of the successful operations, and rejects a malformed history.
    fn collect(history: &'a [OperationOf<Log>]) -> Result<Self, Anomaly> {
        let mut appends = BTreeMap::new();
        let mut reads = Vec::new();
        let mut sightings = Vec::new();
        for (op, operation) in history.iter().enumerate() {
            // Every append is listed, whatever its outcome, so that a value that is read can be traced to it.
            if let LogRequest::Append(value) = operation.action
                && let Some(first) = appends.insert(value, op)
            {
                let cause = format!("op {first} and op {op} both append {value}");
                return Err(malformed(cause, [first, op]));
            }

            let Some((response, returned)) = operation.outcome.answer().zip(operation.returned)
            else {
                continue;
            };
            match (operation.action, response) {
                (LogRequest::Append(value), &LogResponse::Offset(offset)) => {
                    sightings.push(Sighting { op, time: returned, offset, value });
                }
                (LogRequest::Read, LogResponse::Entries(entries)) => {
                    let is_final = operation.client == AUDITOR;
                    reads.push(Read {
                        op,
                        invoked: operation.invoked,
                        returned,
                        is_final,
                        entries,
                    });
                }
                (request, _) => {
                    let cause =
                        format!("op {op} is {request:?}, but has another request's response");
                    return Err(malformed(cause, [op]));
                }
            }
        }

        // Reads repeat most entries, and a later sighting proves nothing new.
        let mut by_completion = Vec::from_iter(&reads);
        sort::by_key(&mut by_completion, |read| read.returned);
        let mut seen = FxHashSet::default();
        sightings.extend(
            by_completion
                .into_iter()
                .flat_map(Read::sightings)
                .filter(|it| seen.insert((it.offset, it.value))),
        );

        sort::by_key(&mut sightings, |sighting| (sighting.time, sighting.op));
        Ok(Self { history, appends, reads, sightings })
    }

    fn describe(&self, Sighting { op, offset, value, .. }: Sighting) -> String {
        let verb = if self.history[op].action == LogRequest::Read { "read" } else { "appended" };
        format!("op {op} {verb} {value} at offset {offset}")
    }

    fn contradiction(&self, name: &'static str, first: Sighting, second: Sighting) -> Anomaly {
        let explanation = format!("{}, but {}", self.describe(first), self.describe(second));
        Anomaly::new(name, explanation).with_operations([first.op, second.op])
    }

    /// Returns the anomaly of a read that lacks an entry which it must have.
    fn omission(&self, read: &Read<'_>, missing: Sighting) -> Anomaly {
        // If the read has the value at another offset, the entry has moved, and is not missing.
        if let Some(moved) = read.sightings().find(|entry| entry.value == missing.value) {
            return self.contradiction(INCONSISTENT, missing, moved);
        }

        let entry = self.describe(missing);
        let op = read.op;
        let anomaly = if read.is_final {
            Anomaly::new(LOST, format!("{entry}, but the final read op {op} lacks it"))
        } else {
            let explanation = format!("{entry}, but op {op} read only the entries around it");
            Anomaly::new("skipped entry", explanation)
        };
        anomaly.with_operations([missing.op, op])
    }

    /// Checks that each sighted value comes from an append that may have taken effect by then.
    fn check_invented(&self) -> Result<(), Anomaly> {
        for &Sighting { op, offset, value, .. } in &self.sightings {
            let append = self.appends.get(&value).copied();
            check_origin(self.history, op, append, "invented entry", || {
                format!("read {value} at offset {offset}")
            })?;
        }
        Ok(())
    }

    /// Checks that each final read has every value that was sighted before it began.
    fn check_lost(&self) -> Result<(), Anomaly> {
        // The first sighting of a value is the time from which it must exist. An append whose outcome is unknown thus
        // counts from the first read that has its value.
        let mut seen = BTreeSet::new();
        let firsts: Vec<_> =
            self.sightings.iter().filter(|sighting| seen.insert(sighting.value)).collect();

        for read in self.reads.iter().filter(|read| read.is_final) {
            let values: BTreeSet<_> = sort::set(read.sightings().map(|entry| entry.value));
            let mut earlier = firsts.iter().take_while(|first| first.time < read.invoked);
            if let Some(&&lost) = earlier.find(|first| !values.contains(&first.value)) {
                return Err(self.omission(read, lost));
            }
        }
        Ok(())
    }

    /// Checks that no value occurs twice among `entries`.
    fn check_distinct(&self, entries: impl Iterator<Item = Sighting>) -> Result<(), Anomaly> {
        let mut by_value = BTreeMap::new();
        for second in entries {
            if let Some(first) = by_value.insert(second.value, second) {
                let append = self.appends.get(&second.value).copied();
                return Err(self.contradiction(DUPLICATE, first, second).with_operations(append));
            }
        }
        Ok(())
    }

    /// Checks that the offsets of each read ascend. The later checks rely on that to search them.
    fn check_ascending(&self) -> Result<(), Anomaly> {
        for Read { op, entries, .. } in &self.reads {
            for [(first, _), (second, _)] in entries.array_windows() {
                if first >= second {
                    let explanation = format!("op {op} read offset {second} after offset {first}");
                    return Err(Anomaly::new(REORDERED, explanation).with_operations([*op]));
                }
            }
        }
        Ok(())
    }

    /// Returns the earliest sighting of each offset, if all sightings agree.
    fn merge(&self) -> Result<BTreeMap<u64, Sighting>, Anomaly> {
        let mut log = BTreeMap::new();
        for &sighting in &self.sightings {
            let first = *log.entry(sighting.offset).or_insert(sighting);
            if first.value != sighting.value {
                return Err(self.contradiction(INCONSISTENT, first, sighting));
            }
        }
        Ok(log)
    }

    /// Checks that no read has a hole. Times do not matter, because an entry exists before those at higher offsets.
    fn check_contiguous(&self, log: &BTreeMap<u64, Sighting>) -> Result<(), Anomaly> {
        for read in &self.reads {
            let Some((&(first, _), &(last, _))) = read.entries.first().zip(read.entries.last())
            else {
                continue;
            };

            // An ordinary read may begin anywhere, but a final one must begin with the log.
            let start = if read.is_final { 0 } else { first };
            for (&offset, &entry) in log.range(start..=last) {
                if !read.has_offset(offset) {
                    return Err(self.omission(read, entry));
                }
            }
        }
        Ok(())
    }

    /// Checks that each final read reaches every offset that was sighted before it began.
    fn check_final_offsets(&self, log: &BTreeMap<u64, Sighting>) -> Result<(), Anomaly> {
        let mut entries: Vec<_> = log.values().collect();
        sort::by_key(&mut entries, |entry| entry.time);

        for read in self.reads.iter().filter(|read| read.is_final) {
            let mut earlier = entries.iter().take_while(|entry| entry.time < read.invoked);
            if let Some(&&missing) = earlier.find(|entry| !read.has_offset(entry.offset)) {
                return Err(self.omission(read, missing));
            }
        }
        Ok(())
    }

    /// Checks that no append went below an entry that existed before it began.
    fn check_real_time(&self, log: &BTreeMap<u64, Sighting>) -> Result<(), Anomaly> {
        // One pass from the end suffices: of the entries above an append, only the one sighted first matters.
        let mut earliest_above: Option<Sighting> = None;
        for &entry in log.values().rev() {
            if let Some(above) = earliest_above
                && let Some(&append) = self.appends.get(&entry.value)
                && above.time < self.history[append].invoked
            {
                let explanation = format!(
                    "{} before op {append} began to append {}, but {}",
                    self.describe(above),
                    entry.value,
                    self.describe(entry)
                );
                let operations = [above.op, append, entry.op];
                return Err(Anomaly::new(REORDERED, explanation).with_operations(operations));
            }

            if earliest_above.is_none_or(|above| entry.time < above.time) {
                earliest_above = Some(entry);
            }
        }
        Ok(())
    }
}
