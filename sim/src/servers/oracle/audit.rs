//! The oracle's audit of the healed cluster: the final state of its keys, a backup, and the commands that visit every
//! slot.

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use harness::{
    Violation,
    low_level::{run::LIVENESS, swarm::pick},
};
use kv::{
    core::{quorum::Level, ring::RING_SIZE},
    resp::command::MAX_LISTED_RECORDS,
};
use madsim::time::sleep;

use super::{
    Oracle,
    check::cursor_of,
    errors::UNHEALTHY_CODES,
    session::Session,
    step::{Expect, Step},
};
use crate::{
    scenario::Storage,
    servers::{
        AMPLE_IN_FLIGHT, client::reply_parser::Reply, coverage::Sometimes, recorder::wall_us,
    },
};

const QUORUM: (Level, Level) = (Level::Quorum, Level::Quorum);
const AUDIT_PIPELINES: usize = 6;
/// The attempts within which a command, or a backup, must succeed, and the delay between them.
const MAX_ATTEMPTS: u32 = 300;
const RETRY_DELAY: Duration = Duration::from_millis(400);
/// The knobs with which a healthy node drops messages.
const LOSSY_KNOBS: [&str; 3] = ["PEER_QUEUE", "QUEUE_BYTES", "MAX_HELD_BYTES"];
/// The knobs with which listing all slots takes thousands of round trips.
const SLOW_LISTING_KNOBS: [&str; 3] = ["MAX_IN_FLIGHT", "MAX_IN_FLIGHT_BYTES", "RECORDS_PER_WAVE"];
/// The knobs with which a conditional command waits behind many batches, instead of one.
const SMALL_BATCH_KNOBS: [&str; 2] = ["MAX_BATCH_COMMANDS", "MAX_MESSAGE_BYTES"];

/// A record in a backup: its version, its value, and whether that expires.
type Backed = ((u64, String), Option<String>, bool);
/// The records of each key, one for each node that holds it.
type Copies = BTreeMap<String, Vec<Backed>>;

impl Oracle {
    /// Audits the cluster, once it has converged.
    pub async fn audit(&mut self) -> Result<(), Violation> {
        let has_room =
            self.setup.config.max_in_flight >= AMPLE_IN_FLIGHT && !self.has_any(&LOSSY_KNOBS);
        let may_list_all = has_room && !self.has_any(&SLOW_LISTING_KNOBS);
        self.is_healthy = has_room && self.timing.fits_plain_request() && self.cluster.ring_stays();
        if self.load.is_none() {
            self.fill().await?;
        }
        for _ in 0..AUDIT_PIPELINES {
            self.pipeline().await?;
        }
        self.audit_conditional_timeouts().await?;
        if self.checks_sessions {
            self.audit_sessions().await?;
        }
        self.read_back().await?;
        self.back_up().await?;
        if has_room {
            self.follow_cursor(may_list_all).await?;
        }
        if may_list_all && self.random.random_bool(0.15) {
            let suffix = pick(&["", "1"], &mut self.random);
            self.retry(Step::new(&["KEYS", &format!("*{suffix}")], Expect::Keys(suffix))).await?;
        }
        if may_list_all && self.setup.tuning.server.allow_flush && self.random.random_bool(0.5) {
            self.retry(Step::new(&["FLUSHALL"], Expect::Flush)).await?;
            self.read_back().await?;
        }
        self.is_healthy = false;
        Ok(())
    }

    fn has_any(&self, knobs: &[&str]) -> bool {
        knobs.iter().any(|name| self.setup.tuning.knobs.contains_key(*name))
    }

    /// Sends conditional commands that must not time out either, as far as the timing allows that.
    async fn audit_conditional_timeouts(&mut self) -> Result<(), Violation> {
        let has_commands = self.setup.config.allows_conditional_writes();
        if !(self.is_healthy && has_commands && self.timing.fits_uncontended_batch()) {
            return Ok(());
        }
        // A command that waits a request timeout for its batch fails with UNAVAILABLE.
        self.unexplained_if_conditional =
            if self.has_any(&SMALL_BATCH_KNOBS) { &["BUSY", "TIMEOUT"] } else { &UNHEALTHY_CODES };
        self.recorder.log("oracle: no timeout is allowed in an unused slot");
        self.increment_in_unused_slot().await?;
        if self.timing.fits_any_batch() {
            sleep(self.timing.proposers_agree_after()).await;
            self.recorder.log("oracle: no timeout is allowed in any slot");
            for _ in 0..AUDIT_PIPELINES {
                self.pipeline().await?;
            }
        }
        Ok(())
    }

    async fn audit_sessions(&mut self) -> Result<(), Violation> {
        let has_time = self.is_healthy && self.timing.fits_any_batch();
        self.audit_differential(if has_time { self.unexplained_if_conditional } else { &[] })
            .await?;
        if !self.has_any(&LOSSY_KNOBS) {
            self.audit_script_caches().await?;
        }
        self.audit_script_arity().await?;
        self.audit_weak_reads().await?;
        self.audit_appenders().await
    }

    /// Decides whether all nodes restart after the audit, and whether gracefully. Only `--durability always` promises
    /// that a power failure loses nothing.
    pub fn draw_restart(&mut self) -> Option<bool> {
        let storage = self.setup.tuning.server.storage;
        let is_graceful = storage != Storage::Always || self.random.random_bool(0.3);
        (storage != Storage::Memory && self.random.random_bool(0.5)).then_some(is_graceful)
    }

    /// Reads all keys.
    pub async fn read_back(&mut self) -> Result<(), Violation> {
        self.connect(QUORUM).await?;
        let keys: Vec<String> = self.model.keys().cloned().collect();
        let size = self.setup.config.max_in_flight.min(200);
        // One at a time, a sample must do.
        for keys in keys.chunks(size).take(10) {
            self.retry(Step::new(&["MGET"], Expect::Mget(keys.to_vec())).with(keys.to_vec()))
                .await?;
        }
        Ok(())
    }

    /// Repeats a command until it has no transient error, and returns its reply.
    pub(super) async fn retry(&mut self, step: Step) -> Result<Reply, Violation> {
        for _ in 0..MAX_ATTEMPTS {
            if let Some(reply) = self.exchange(std::slice::from_ref(&step), usize::MAX).await? {
                return Ok(reply);
            }
            sleep(RETRY_DELAY).await;
            self.connect(QUORUM).await?;
        }
        Err(Violation::new(LIVENESS, format!("{} keeps failing after healing", step.describe())))
    }

    /// Follows a SCAN cursor through changing nodes, with writes in between: sometimes over all slots, and otherwise
    /// across the crowded one.
    async fn follow_cursor(&mut self, may_list_all: bool) -> Result<(), Violation> {
        let is_full = may_list_all && self.random.random_bool(0.2);
        let crowded = u64::from(self.crowded_slot) << 32;
        let (count, end) = if is_full { (1_000, u64::MAX) } else { (1, crowded + (1 << 32)) };
        self.cursor = if is_full { 0 } else { crowded };
        self.connect(QUORUM).await?;
        for page in 0.. {
            if self.random.random_bool(0.1) {
                self.connect(QUORUM).await?;
                let write = self.plain_step();
                self.exchange(&[write], usize::MAX).await?;
            }
            let step = self.scan(self.cursor, count);
            self.retry(step).await?;
            if self.cursor == 0 || self.cursor >= end || !is_full && page == 20 {
                break;
            }
        }
        if is_full {
            self.recorder.sometimes(Sometimes::FullScan);
        }
        Ok(())
    }

    /// Backs up all nodes, until the replicas agree with each other. The newest records must be those of the map.
    async fn back_up(&mut self) -> Result<(), Violation> {
        let mut problem = String::new();
        for _ in 0..MAX_ATTEMPTS / 10 {
            match self.backup_problem().await? {
                Some(found) => problem = found,
                None => {
                    self.recorder.sometimes(Sometimes::Backup);
                    return Ok(());
                }
            }
            sleep(10 * RETRY_DELAY).await;
        }
        Err(Violation::new("P1", format!("wrong backup: {problem}")))
    }

    /// Lists the records of all nodes, and compares them with DBSIZE. Returns the copies of each key, or a problem.
    async fn list_copies(&mut self, nodes: &[u32]) -> Result<Result<Copies, String>, Violation> {
        let mut copies = Copies::new();
        let mut total = 0;
        let is_partitioned = self.setup.tuning.server.cluster_clients;
        for node in nodes {
            let Some(records) = self.list_records(*node).await? else {
                return Ok(Err(format!("n{node} does not list its records")));
            };
            let size =
                self.exchange(&[Step::new(&["DBSIZE"], Expect::Success)], usize::MAX).await?;
            let Some(Reply::Integer(size)) = size else {
                return Ok(Err(format!("n{node} replies {size:?} to DBSIZE")));
            };
            let bounds = live_count(records.values());
            if !is_partitioned && !bounds.contains(&(size as usize)) {
                return Ok(Err(format!("n{node} lists {bounds:?} values, but DBSIZE is {size}")));
            }
            total += size as usize;
            for (key, record) in records {
                copies.entry(key).or_default().push(record);
            }
        }
        // With `--cluster-clients`, each key counts at one node.
        let bounds = live_count(copies.values().filter_map(|all| all.iter().max()));
        if is_partitioned && !bounds.contains(&total) {
            return Ok(Err(format!(
                "the nodes list {bounds:?} values, but DBSIZE adds up to {total}"
            )));
        }
        Ok(Ok(copies))
    }

    async fn backup_problem(&mut self) -> Result<Option<String>, Violation> {
        let nodes = self.cluster.nodes();
        let began_ms = wall_us() / 1_000;
        let copies = match self.list_copies(&nodes).await? {
            Ok(copies) => copies,
            Err(problem) => return Ok(Some(problem)),
        };
        let now = began_ms - self.skew_ms..=wall_us() / 1_000 + self.skew_ms + 1;
        let owners = nodes.len().min(self.setup.replication);
        for (key, all) in &copies {
            let Some(newest @ (_, Some(_), false)) = all.iter().max() else { continue };
            let holders = all.iter().filter(|copy| *copy == newest).count();
            if holders != owners {
                return Ok(Some(format!(
                    "{holders} nodes instead of {owners} hold {key:?}: {all:?}"
                )));
            }
        }
        Ok(self.model.keys().find_map(|key| {
            let newest = copies.get(key).and_then(|all| all.iter().max());
            // A value stays for a moment after it has expired.
            let value = newest.and_then(|(_, value, _)| value.as_deref());
            let states =
                [self.model.readable(key, &now), self.model.readable(key, &(0..=0))].concat();
            let is_possible = states.iter().any(|state| state.map(|it| it.value.as_str()) == value);
            (!is_possible).then(|| format!("{key:?} is {value:?}, but must be one of {states:?}"))
        }))
    }

    /// Lists a node's records page by page, in two ranges of slots. Returns `None` if a page fails.
    async fn list_records(
        &mut self,
        node: u32,
    ) -> Result<Option<BTreeMap<String, Backed>>, Violation> {
        self.session = Session::new(self.session.number + 1, node, QUORUM);
        self.session.open().await;
        // A retry must not hide a paging bug behind a larger page.
        let count = if self.setup.config.seed.is_multiple_of(4) { MAX_LISTED_RECORDS } else { 20 }
            .to_string();
        let split = self.slots.draw(&mut self.random).min(RING_SIZE - 2);
        let mut records = BTreeMap::new();
        for (first, last) in [(0, split), (split + 1, RING_SIZE - 1)] {
            let mut after = None;
            loop {
                let words = ["RECORDS", "LIST", &first.to_string(), &last.to_string(), &count];
                let step = Step::new(&words, Expect::Success).with(after.clone());
                let reply = self.exchange(std::slice::from_ref(&step), usize::MAX).await?;
                let Some(Reply::Array(page)) = reply else { return Ok(None) };
                let (listed, is_last) =
                    parse_page(&page).ok_or_else(|| self.violation(&step, "malformed page"))?;
                let is_stuck = listed.is_empty() && !is_last;
                for (key, record) in listed {
                    let is_in_range = (first..=last).contains(&((cursor_of(&key) >> 32) as u16));
                    if !is_in_range || records.insert(key.clone(), record).is_some() {
                        return Err(
                            self.violation(&step, &format!("{key:?} is repeated or out of range"))
                        );
                    }
                    after = Some(key);
                }
                if is_stuck {
                    return Err(self.violation(&step, "the page is empty but not the last"));
                }
                if is_last {
                    break;
                }
            }
        }
        Ok(Some(records))
    }
}

/// Returns the bounds on the number of live values among records.
fn live_count<'a>(records: impl Iterator<Item = &'a Backed> + Clone) -> RangeInclusive<usize> {
    let values = records.filter(|(_, value, _)| value.is_some());
    values.clone().filter(|(.., expires)| !expires).count()..=values.count()
}

/// Parses a reply to RECORDS LIST. Returns its records, and whether it is the last page.
fn parse_page(page: &[Reply]) -> Option<(Vec<(String, Backed)>, bool)> {
    let ([.., is_last], records) = page.split_first_chunk::<4>()?;
    let text =
        |reply: &Reply| if let Reply::Bulk(text) = reply { Some(text.clone()) } else { None };
    let record = |fields: &[Reply]| {
        let [key, time, node, value, expiry] = fields else { return None };
        let version = (text(time)?.parse().ok()?, format!("{:>12}", text(node)?));
        Some((text(key)?, (version, text(value), text(expiry).is_some())))
    };
    Some((records.chunks(5).map(record).collect::<Option<_>>()?, *is_last == Reply::Integer(1)))
}
