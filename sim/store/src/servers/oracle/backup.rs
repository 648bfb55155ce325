//! The audit of backups: the records that the nodes list must agree with each other, with their key counts, and with the oracle's map.
//!
//! The *map* (`self.model`) has the states that each of the oracle's keys may be in. A *problem* is a mismatch that
//! may pass as the replicas converge, so it becomes a violation only if every attempt has one.

use std::{collections::BTreeMap, fmt, ops::RangeInclusive, time::Duration};

use kv::{core::ring::RING_SIZE, resp::command::MAX_LISTED_RECORDS};
use madsim::time::sleep;
use sim_engine::Violation;

use super::{
    Oracle,
    check::{CURSORS_PER_SLOT, cursor_of},
    model::{BEFORE_ANY_EXPIRY, Window},
    session::{Levels, Session},
    step::{Expect, Step},
};
use crate::servers::{
    checks::Complaint, client::reply_parser::Reply, coverage::Sometimes, recorder::wall_us,
};

/// The attempts within which a backup must succeed, and the delay between them.
const MAX_ATTEMPTS: u32 = 30;
const RETRY_DELAY: Duration = Duration::from_secs(4);

/// A record in a backup. The version comes first, so the newest record is the greatest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Record {
    timestamp: u64,
    /// Padded on the left, so that the names sort by their numbers.
    writer: String,
    /// `None` for a tombstone.
    value: Option<String>,
    expires: bool,
}

/// Omits the names of the fields, because a violation lists every copy of a key.
impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { timestamp, writer, value, expires } = self;
        write!(f, "(({timestamp}, {writer:?}), {value:?}, {expires})")
    }
}

/// The records of each key, one for each node that holds it.
type Copies = BTreeMap<String, Vec<Record>>;

/// The result of listing the records of all nodes.
enum Listing {
    Complete(Copies),
    /// A problem that may be gone by the next attempt.
    Failed(String),
}

/// A reply to RECORDS LIST.
struct Page {
    /// Each key with its record.
    records: Vec<(String, Record)>,
    is_last: bool,
}

/// Returns the number of keys in the keyspace section of INFO, which has no line for an empty database.
fn key_count(info: &str) -> usize {
    let fields = info.split_once("db0:keys=").and_then(|(_, rest)| rest.split(',').next());
    fields.and_then(|count| count.parse().ok()).unwrap_or(0)
}

impl Oracle {
    /// Backs up all nodes, until the replicas agree with each other. The newest records must be those of the map.
    pub(super) async fn back_up(&mut self) -> Result<(), Violation> {
        let mut problem = String::new();
        for _ in 0..MAX_ATTEMPTS {
            match self.check_backup().await? {
                Err(complaint) => problem = complaint,
                Ok(()) => {
                    self.recorder.sometimes(Sometimes::Backup);
                    return Ok(());
                }
            }
            sleep(RETRY_DELAY).await;
        }
        Err(Violation::new("P1", format!("wrong backup: {problem}")))
    }

    /// Lists the records of all nodes, and compares them with the counts in INFO.
    async fn list_copies(&mut self, nodes: &[u32]) -> Result<Listing, Violation> {
        let mut copies = Copies::new();
        let mut total = 0;
        let is_partitioned = self.setup.tuning.server.cluster_clients;

        for node in nodes {
            let Some(records) = self.list_records(*node).await? else {
                return Ok(Listing::Failed(format!("n{node} does not list its records")));
            };
            let info = self.exchange(&[Step::new(&["INFO", "keyspace"], Expect::Success)]).await?;
            let Some(Reply::Bulk(info)) = info else {
                return Ok(Listing::Failed(format!("n{node} replies {info:?} to INFO")));
            };
            let size = key_count(&info);

            let bounds = live_count(records.values());
            if !is_partitioned && !bounds.contains(&size) {
                let problem = format!("n{node} lists {bounds:?} values, but counts {size}");
                return Ok(Listing::Failed(problem));
            }

            total += size;
            for (key, record) in records {
                copies.entry(key).or_default().push(record);
            }
        }

        // With `--cluster-clients`, each key counts at one node.
        let newest_records = copies.values().filter_map(|all| all.iter().max());
        let bounds = live_count(newest_records);
        if is_partitioned && !bounds.contains(&total) {
            let problem =
                format!("the nodes list {bounds:?} values, but their counts add up to {total}");
            return Ok(Listing::Failed(problem));
        }
        Ok(Listing::Complete(copies))
    }

    /// Takes one backup. The inner error is its first problem, and the outer one a violation at once.
    async fn check_backup(&mut self) -> Result<Result<(), Complaint>, Violation> {
        let nodes = self.cluster.nodes();
        let began_ms = wall_us() / 1_000;
        let copies = match self.list_copies(&nodes).await? {
            Listing::Complete(copies) => copies,
            Listing::Failed(problem) => return Ok(Err(problem)),
        };
        let now = self.window(began_ms, wall_us() / 1_000);

        let owners = nodes.len().min(self.setup.replication);
        if let Some(problem) = replication_problem(&copies, owners) {
            return Ok(Err(problem));
        }
        let problem = self.model.keys().find_map(|key| self.value_problem(key, &copies, &now));
        Ok(problem.map_or(Ok(()), Err))
    }

    /// Describes how the newest record of a key contradicts the map, if it does.
    fn value_problem(&self, key: &str, copies: &Copies, now: &Window) -> Option<String> {
        let newest = copies.get(key).and_then(|all| all.iter().max());
        let value = newest.and_then(|record| record.value.as_deref());

        // A value stays for a moment after it has expired.
        let mut states = self.model.readable(key, now);
        states.extend(self.model.readable(key, &BEFORE_ANY_EXPIRY));

        let is_possible = states.iter().any(|state| state.map(|it| it.value.as_str()) == value);
        if is_possible {
            return None;
        }
        Some(format!("{key:?} is {value:?}, but must be one of {states:?}"))
    }

    /// Lists a node's records page by page, in two ranges of slots. Returns `None` if a page fails.
    async fn list_records(
        &mut self,
        node: u32,
    ) -> Result<Option<BTreeMap<String, Record>>, Violation> {
        self.session = Session::new(self.session.number + 1, node, Levels::QUORUM);
        self.session.open().await;

        // The size depends only on the seed: a retry must not hide a paging bug behind a larger page.
        let has_large_pages = self.setup.config.seed.is_multiple_of(4);
        let page_size = if has_large_pages { MAX_LISTED_RECORDS } else { 20 };
        let count = page_size.to_string();

        // The second range keeps at least the last slot.
        let split = self.slots.draw(&mut self.random).min(RING_SIZE - 2);

        let mut records = BTreeMap::new();
        for (first, last) in [(0, split), (split + 1, RING_SIZE - 1)] {
            // Each page resumes after the last key of the previous one.
            let mut after = None;
            loop {
                let words = ["RECORDS", "LIST", &first.to_string(), &last.to_string(), &count];
                let step = Step::new(&words, Expect::Success).with(after.clone());
                let reply = self.exchange(std::slice::from_ref(&step)).await?;
                let Some(Reply::Array(elements)) = reply else { return Ok(None) };

                let page =
                    parse_page(&elements).ok_or_else(|| self.violation(&step, "malformed page"))?;
                if page.records.is_empty() && !page.is_last {
                    return Err(self.violation(&step, "the page is empty but not the last"));
                }

                for (key, record) in page.records {
                    let slot = (cursor_of(&key) / CURSORS_PER_SLOT) as u16;
                    let is_repeated = records.insert(key.clone(), record).is_some();
                    if is_repeated || !(first..=last).contains(&slot) {
                        let problem = format!("{key:?} is repeated or out of range");
                        return Err(self.violation(&step, &problem));
                    }
                    after = Some(key);
                }

                if page.is_last {
                    break;
                }
            }
        }
        Ok(Some(records))
    }
}

/// Describes a key whose newest value is not on exactly `owners` nodes, if there is one.
fn replication_problem(copies: &Copies, owners: usize) -> Option<String> {
    for (key, all) in copies {
        let Some(newest) = all.iter().max() else { continue };
        // Some replicas may already have purged a tombstone or an expired value.
        if newest.value.is_none() || newest.expires {
            continue;
        }

        let holders = all.iter().filter(|copy| *copy == newest).count();
        if holders != owners {
            return Some(format!("{holders} nodes instead of {owners} hold {key:?}: {all:?}"));
        }
    }
    None
}

/// Returns the bounds on the number of live values among records. One with an expiry time may or may not be live.
fn live_count<'a>(records: impl Iterator<Item = &'a Record> + Clone) -> RangeInclusive<usize> {
    let values = records.filter(|record| record.value.is_some());
    let lasting = values.clone().filter(|record| !record.expires);
    lasting.count()..=values.count()
}

/// Parses a header of four elements, and five more for each record.
fn parse_page(page: &[Reply]) -> Option<Page> {
    let ([.., is_last], fields) = page.split_first_chunk::<4>()?;
    let records = fields.chunks(5).map(parse_record).collect::<Option<_>>()?;
    Some(Page { records, is_last: *is_last == Reply::Integer(1) })
}

/// Parses a key and its record.
fn parse_record(fields: &[Reply]) -> Option<(String, Record)> {
    let [key, timestamp, writer, value, expiry] = fields else { return None };
    let text =
        |reply: &Reply| if let Reply::Bulk(text) = reply { Some(text.clone()) } else { None };

    let record = Record {
        timestamp: text(timestamp)?.parse().ok()?,
        writer: format!("{:>12}", text(writer)?),
        value: text(value),
        expires: text(expiry).is_some(),
    };
    Some((text(key)?, record))
}
