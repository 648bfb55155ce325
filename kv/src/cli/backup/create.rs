//! `orrery backup`: a copy of a running cluster's records in a directory.
//!
//! Each range of slots is read from all reachable members, and the newest record of each key is kept. The backup thus
//! has every quorum write acknowledged before its range was read, as long as a majority of each slot's replicas is
//! reachable.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Args;
use serde::Deserialize;
use serde_json::json;

use super::format::Parts;
use crate::{
    cli::{
        args::NodeArgs,
        client::{Connection, Progress, reason, say, tell},
    },
    core::{
        record::{Record, Version},
        ring::{RING_SIZE, slot_of},
        time::{Deadline, Timestamp},
        types::{Key, Slot, Value},
    },
    log::Escaped,
    resp::{codec::reply_parser::Answer, command::MOST_LISTED},
};

/// After retrying for this long, the command prints the cause.
const TOLD_AFTER: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(500);
/// Time for a new ring to reach every member that is not partitioned.
const SETTLED: Duration = Duration::from_secs(10);

#[derive(Args)]
pub struct BackupArgs {
    /// Backup directory, created if missing. An unfinished backup in it is resumed. Only the current user can read the
    /// files.
    dir: PathBuf,
    /// Fail if the ring keeps changing, or too many members are unreachable, for this long.
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    timeout: u32,
    #[command(flatten)]
    node: NodeArgs,
}

impl BackupArgs {
    /// Returns whether `--json` was given.
    pub fn wants_json(&self) -> bool {
        self.node.json
    }
}

/// The fields of the RING reply that a backup needs.
#[derive(Deserialize)]
struct Ring {
    cluster: String,
    epoch: u64,
    replication: usize,
    members: Vec<Member>,
}

#[derive(Deserialize)]
struct Member {
    id: String,
    client: Option<String>,
    state: String,
}

impl Ring {
    /// Returns how many members may be unreachable while every slot still has a majority of its replicas.
    fn may_be_silent(&self) -> usize {
        let count = |other: &str| self.members.iter().filter(|m| m.state != other).count();
        let stay = |m: &&Member| m.state != "Leaving" && m.state != "Evicted";
        // During a membership change, use the smaller of the old and the new member sets.
        let fewest = count("Joining").min(self.members.iter().filter(stay).count());
        (self.replication.min(fewest).max(1) - 1) / 2
    }
}

/// The newest record of each key in a range of slots.
type Found = BTreeMap<(Slot, Key), Record>;

struct Backup<'a> {
    args: &'a BackupArgs,
    cluster: String,
    /// Open connections, by client address.
    connections: BTreeMap<String, Connection>,
    /// Members that were unreachable during the last read. They are skipped for as long as the others suffice.
    skipped: BTreeSet<String>,
    /// Members that were unreachable during any read, for the final report.
    silent: BTreeSet<String>,
    /// Slots per read, adapted to the amount of data in them.
    at_once: u16,
}

/// After a read of at least this many bytes, the next one covers fewer slots.
const AT_ONCE: usize = 32 * 1024 * 1024;
/// After a read of at most this many bytes, the next one covers more slots.
const LITTLE: usize = AT_ONCE / 8;

/// Takes a backup.
pub fn run(args: &BackupArgs) -> Result<bool> {
    let mut backup = Backup {
        args,
        cluster: String::new(),
        connections: BTreeMap::new(),
        skipped: BTreeSet::new(),
        silent: BTreeSet::new(),
        at_once: 1,
    };
    backup.cluster = backup.ring()?.cluster;
    let (parts, shown) = (Parts::make(&args.dir)?, Escaped(args.dir.display()));
    let all = Parts::all().count();
    let (before, mut records, mut values) = backup.before(&parts)?;
    ensure!(before < all, "{shown} already holds a complete backup; choose another directory");
    let mut progress = Progress::default();
    for (at, slots) in Parts::all().enumerate() {
        if parts.has(&slots) {
            continue;
        }
        let (cluster, mut next) = (backup.cluster.clone(), Some(*slots.start()));
        let some = std::iter::from_fn(|| {
            let first = next.filter(|first| first <= slots.end())?;
            let last = (first + (backup.at_once - 1)).min(*slots.end());
            next = last.checked_add(1);
            let found = backup.slots(&(first..=last));
            Some(found.inspect(|found| {
                records += found.len();
                values += found.iter().filter(|(_, record)| record.value.is_some()).count();
            }))
        });
        parts.write(&cluster, &slots, some)?;
        progress.show(&format_args!("file {} of {all}, {records} records", at + 1));
    }
    progress.end();
    let (cluster, silent) = (&backup.cluster, &backup.silent);
    if args.node.json {
        say(&json!({
            "folder": args.dir.to_string_lossy(), "cluster": cluster, "parts": all - before, "parts_before": before,
            "records": records, "values": values, "silent": silent,
        }))?;
        return Ok(true);
    }
    let mut text = format!("{shown}: {records} records ({values} values)");
    if before > 0 {
        text += &format!("; resumed with {before} of {all} files complete");
    }
    if !silent.is_empty() {
        let silent: Vec<&str> = silent.iter().map(String::as_str).collect();
        text += &format!("; {} unreachable, but a quorum was read", silent.join(", "));
    }
    say(&text)?;
    Ok(true)
}

impl Backup<'_> {
    /// Verifies the files of an interrupted backup. Returns the numbers of files, records and values.
    fn before(&self, parts: &Parts) -> Result<(usize, usize, usize)> {
        let (mut count, mut records, mut values) = (0, 0, 0);
        for slots in Parts::all().filter(|slots| parts.has(slots)) {
            let again = "delete that file and run the backup again";
            let mut part = parts.read(&slots).context(again)?;
            ensure!(
                part.cluster == self.cluster,
                "{} holds a backup of cluster {}, but this is cluster {}; choose another directory",
                self.args.dir.display(),
                part.cluster,
                self.cluster
            );
            while let Some((_, record)) = part.next().context(again)? {
                records += 1;
                values += usize::from(record.value.is_some());
            }
            count += 1;
        }
        Ok((count, records, values))
    }

    fn ring(&mut self) -> Result<Ring> {
        let connect = self.args.node.connect.clone();
        match self.ask(&connect, &[b"RING".to_vec()])? {
            Answer::Bytes(text) => Ok(serde_json::from_slice(&text)?),
            other => Err(anyhow!(reason(other))),
        }
    }

    /// Sends a command to a node. Drops the connection if it fails.
    fn ask(&mut self, address: &str, words: &[Vec<u8>]) -> Result<Answer> {
        let mut connection = match self.connections.remove(address) {
            Some(connection) => connection,
            None => Connection::to(address)?,
        };
        let answer = connection.ask(words)?;
        self.connections.insert(address.to_string(), connection);
        Ok(answer)
    }

    /// Reads a range of slots, and adapts the size of the next range.
    fn slots(&mut self, slots: &RangeInclusive<u16>) -> Result<Vec<(Key, Record)>> {
        let found = self.read_all(slots)?;
        let found: Vec<(Key, Record)> =
            found.into_iter().map(|((_, key), record)| (key, record)).collect();
        let bytes: usize = found.iter().map(|(key, record)| record.bytes(key)).sum();
        match bytes {
            // Four times as many such slots still stay below the limit.
            0..=LITTLE => self.at_once = (4 * self.at_once).min(256),
            AT_ONCE.. => self.at_once = (self.at_once / 4).max(1),
            _ => {}
        }
        Ok(found)
    }

    /// Reads a range of slots, retrying until the timeout while the ring changes or too many members are unreachable.
    fn read_all(&mut self, slots: &RangeInclusive<u16>) -> Result<Found> {
        let (begun, patience) = (Instant::now(), Duration::from_secs(self.args.timeout.into()));
        let mut is_told = false;
        loop {
            match self.try_part(slots, begun.elapsed() < SETTLED.min(patience / 2)) {
                Ok(found) => return Ok(found),
                Err(why) if begun.elapsed() > patience => {
                    return Err(why.context(format!(
                        "cannot read slots {} to {}; completed files are kept; run the command again to resume",
                        slots.start(),
                        slots.end()
                    )));
                }
                Err(why) => {
                    if !is_told && begun.elapsed() > TOLD_AFTER {
                        is_told = true;
                        tell(&format_args!("retrying for up to {} s: {why:#}", patience.as_secs()));
                    }
                    std::thread::sleep(PAUSE);
                }
            }
        }
    }

    /// Reads a range of slots from all reachable members. While `may_settle` holds, a member at another epoch fails the
    /// attempt instead of counting as unreachable, so that records held only by that member are not missed.
    fn try_part(&mut self, slots: &RangeInclusive<u16>, may_settle: bool) -> Result<Found> {
        let ring = self.ring()?;
        ensure!(
            ring.cluster == self.cluster,
            "the node now belongs to cluster {}, not {}",
            ring.cluster,
            self.cluster
        );
        let (mut found, mut silent) = (Found::new(), Vec::new());
        // A joining member has no records that the others lack.
        for member in ring.members.iter().filter(|member| member.state != "Joining") {
            let read = match &member.client {
                _ if self.skipped.contains(&member.id) => {
                    Err(anyhow!("unreachable in the last read"))
                }
                Some(client) => self.read(client, (&member.id, ring.epoch), slots, &mut found),
                None => Err(anyhow!("its client address is unknown")),
            };
            match read {
                Ok(()) => {}
                Err(why) if may_settle && why.is::<RingMoves>() => return Err(why),
                Err(why) => silent.push((member.id.clone(), why)),
            }
        }
        let (count, most) = (silent.len(), ring.may_be_silent());
        if count > most {
            // The next attempt contacts every member again.
            self.skipped.clear();
            let (id, why) = silent.pop().expect("count is nonzero");
            return Err(why.context(format!(
                "{count} of {} members could not be read, including {id}; at most {most} may be unreachable",
                ring.members.len()
            )));
        }
        self.skipped = silent.into_iter().map(|(id, _)| id).collect();
        self.silent.extend(self.skipped.iter().cloned());
        Ok(found)
    }

    /// Merges one member's records of these slots into `newest_records`.
    fn read(
        &mut self,
        client: &str,
        (id, epoch): (&str, u64),
        slots: &RangeInclusive<u16>,
        found: &mut Found,
    ) -> Result<()> {
        let numbers = [slots.start(), slots.end()].map(ToString::to_string);
        let mut words: Vec<Vec<u8>> = [b"RECORDS", &b"LIST"[..]].map(<[u8]>::to_vec).to_vec();
        words.extend(numbers.into_iter().chain([MOST_LISTED.to_string()]).map(String::into_bytes));
        loop {
            let page = match self.ask(client, &words)? {
                Answer::All(answers) => {
                    Page::of(answers).context("invalid reply to RECORDS LIST")?
                }
                Answer::Error(why) if why.starts_with("TRYAGAIN") => bail!(RingMoves),
                other => bail!(reason(other)),
            };
            // Another process may have taken over the address of a failed member.
            let is_it = page.cluster == self.cluster && page.id == id;
            ensure!(is_it, "its address is used by {} of cluster {}", page.id, page.cluster);
            ensure!(page.epoch == epoch, RingMoves);
            if let Some((key, _)) = page.records.last() {
                words.truncate(5);
                words.push(key.as_bytes().to_vec());
            }
            for (key, record) in page.records {
                let slot = slot_of(key.as_bytes(), RING_SIZE);
                let newest = found.entry((slot, key)).or_insert_with(|| record.clone());
                if record.version > newest.version {
                    *newest = record;
                }
            }
            if page.is_last {
                return Ok(());
            }
        }
    }
}

/// A member's epoch differs from that of the connected node.
#[derive(Debug, thiserror::Error)]
#[error("the ring changed during the read")]
struct RingMoves;

/// A reply to RECORDS LIST.
struct Page {
    cluster: String,
    id: String,
    epoch: u64,
    is_last: bool,
    records: Vec<(Key, Record)>,
}

impl Page {
    fn of(answers: Vec<Answer>) -> Option<Self> {
        let mut answers = answers.into_iter();
        let mut text = || answers.next()?.text();
        let (cluster, id, epoch) = (text()?, text()?, text()?);
        let Answer::Number(is_last) = answers.next()? else { return None };
        let mut records = Vec::new();
        while let Some(key) = answers.next() {
            let Answer::Bytes(key) = key else { return None };
            let (time, node) = (answers.next()?.text()?, answers.next()?.text()?);
            let value = match answers.next()? {
                Answer::Bytes(value) => Some(Value::trusted(&value)),
                Answer::Nothing => None,
                _ => return None,
            };
            let deadline = match answers.next()? {
                Answer::Bytes(ms) => Some(std::str::from_utf8(&ms).ok()?.parse::<u64>().ok()?),
                Answer::Nothing => None,
                _ => return None,
            };
            let deadline = deadline.map(Deadline::try_from).transpose().ok()?;
            let value = value.map(|value| value.until(deadline));
            let timestamp = Timestamp(time.parse().ok()?);
            let version = Version { timestamp, node: node.parse().ok()? };
            records.push((Key::trusted(&key), Record { version, value }));
        }
        let is_last = is_last == 1;
        // An empty page that is not the last would be requested forever.
        (is_last || !records.is_empty()).then_some(())?;
        Some(Self { cluster, id, epoch: epoch.parse().ok()?, is_last, records })
    }
}
