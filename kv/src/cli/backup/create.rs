//! `orrery backup`: what a cluster holds, into a folder.
//!
//! Each part of the slots is read from all members that answer, and of each key the newest record is taken. So it has
//! every write that a majority had acknowledged before the part was read, as long as no more members are silent than
//! a majority of the owners can do without.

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

/// Who waits for so long is told why.
const TOLD_AFTER: Duration = Duration::from_secs(3);
/// Between two tries.
const PAUSE: Duration = Duration::from_millis(500);
/// After this time all members have the newest ring, but for those that are cut off.
const SETTLED: Duration = Duration::from_secs(10);

#[derive(Args)]
pub struct BackupArgs {
    /// The directory, created if missing. An unfinished backup in it is resumed. Only this user can read the files.
    dir: PathBuf,
    /// Give up when the ring changes, or too many members are silent, for this long.
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    timeout: u32,
    #[command(flatten)]
    node: NodeArgs,
}

impl BackupArgs {
    /// Whether what it says is for a program.
    pub fn wants_json(&self) -> bool {
        self.node.json
    }
}

/// What of RING matters here.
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
    /// How many members may be silent: of as many owners as a slot has at least, a majority is left.
    fn may_be_silent(&self) -> usize {
        let count = |other: &str| self.members.iter().filter(|m| m.state != other).count();
        let stay = |m: &&Member| m.state != "Leaving" && m.state != "Evicted";
        // A slot's old owners, and its new ones.
        let fewest = count("Joining").min(self.members.iter().filter(stay).count());
        (self.replication.min(fewest).max(1) - 1) / 2
    }
}

/// The newest record of each key of a part.
type Found = BTreeMap<(Slot, Key), Record>;

struct Backup<'a> {
    args: &'a BackupArgs,
    cluster: String,
    /// A connection to each member, by its address.
    connections: BTreeMap<String, Connection>,
    /// Who was silent when the last part was read: it is not waited for again, as long as it is not needed.
    skipped: BTreeSet<String>,
    /// Who was silent while a part was read.
    silent: BTreeSet<String>,
    /// So many slots are read at a time: more where they have little.
    at_once: u16,
}

/// If some slots have more bytes of records than this, fewer slots are read next time.
const AT_ONCE: usize = 32 * 1024 * 1024;
/// If they have no more than this, more slots are.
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
    ensure!(before < all, "{shown} has a whole backup already; give another folder");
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
        progress.show(&format_args!("part {} of {all}, {records} records", at + 1));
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
    let mut text = format!("{shown}: {records} records, {values} of them with a value");
    if before > 0 {
        text += &format!("; {before} of the {all} parts were there before");
    }
    if !silent.is_empty() {
        let silent: Vec<&str> = silent.iter().map(String::as_str).collect();
        text += &format!("; {} did not answer, the others were enough", silent.join(", "));
    }
    say(&text)?;
    Ok(true)
}

impl Backup<'_> {
    /// Looks at the parts that are there: how many there are, with how many records, and values.
    fn before(&self, parts: &Parts) -> Result<(usize, usize, usize)> {
        let (mut count, mut records, mut values) = (0, 0, 0);
        for slots in Parts::all().filter(|slots| parts.has(slots)) {
            let again = "remove that file, and the part is taken anew";
            let mut part = parts.read(&slots).context(again)?;
            ensure!(
                part.cluster == self.cluster,
                "{} has a part of a backup of the cluster {}, and this is {}; give another folder",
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

    /// Asks a node. A connection that failed is forgotten.
    fn ask(&mut self, address: &str, words: &[Vec<u8>]) -> Result<Answer> {
        let mut connection = match self.connections.remove(address) {
            Some(connection) => connection,
            None => Connection::to(address)?,
        };
        let answer = connection.ask(words)?;
        self.connections.insert(address.to_string(), connection);
        Ok(answer)
    }

    /// Reads some slots, and decides how many the next ones may be.
    fn slots(&mut self, slots: &RangeInclusive<u16>) -> Result<Vec<(Key, Record)>> {
        let found = self.read_all(slots)?;
        let found: Vec<(Key, Record)> =
            found.into_iter().map(|((_, key), record)| (key, record)).collect();
        let bytes: usize = found.iter().map(|(key, record)| record.bytes(key)).sum();
        match bytes {
            // Four times as many slots like these still fit.
            0..=LITTLE => self.at_once = (4 * self.at_once).min(256),
            AT_ONCE.. => self.at_once = (self.at_once / 4).max(1),
            _ => {}
        }
        Ok(found)
    }

    /// Reads some slots: again where the ring changed meanwhile.
    fn read_all(&mut self, slots: &RangeInclusive<u16>) -> Result<Found> {
        let (begun, patience) = (Instant::now(), Duration::from_secs(self.args.timeout.into()));
        let mut is_told = false;
        loop {
            match self.try_part(slots, begun.elapsed() < SETTLED.min(patience / 2)) {
                Ok(found) => return Ok(found),
                Err(why) if begun.elapsed() > patience => {
                    return Err(why.context(format!(
                        "slots {} to {} could not be read; finished parts are kept; run the command again",
                        slots.start(),
                        slots.end()
                    )));
                }
                Err(why) => {
                    if !is_told && begun.elapsed() > TOLD_AFTER {
                        is_told = true;
                        tell(&format_args!(
                            "it tries again for up to {} s: {why:#}",
                            patience.as_secs()
                        ));
                    }
                    std::thread::sleep(PAUSE);
                }
            }
        }
    }

    /// Reads some slots from all members that answer. While the ring may be about to settle, one that has another ring is not
    /// taken for silent: what only that one has would be missing.
    fn try_part(&mut self, slots: &RangeInclusive<u16>, may_settle: bool) -> Result<Found> {
        let ring = self.ring()?;
        ensure!(
            ring.cluster == self.cluster,
            "the node is of the cluster {} now, and was of {}",
            ring.cluster,
            self.cluster
        );
        let (mut found, mut silent) = (Found::new(), Vec::new());
        // Who only joins has nothing yet that the others do not have.
        for member in ring.members.iter().filter(|member| member.state != "Joining") {
            let read = match &member.client {
                _ if self.skipped.contains(&member.id) => Err(anyhow!("it was silent before")),
                Some(client) => self.read(client, (&member.id, ring.epoch), slots, &mut found),
                None => Err(anyhow!("nobody knows where clients reach it")),
            };
            match read {
                Ok(()) => {}
                Err(why) if may_settle && why.is::<RingMoves>() => return Err(why),
                Err(why) => silent.push((member.id.clone(), why)),
            }
        }
        let (count, most) = (silent.len(), ring.may_be_silent());
        if count > most {
            // Next time all are asked again.
            self.skipped.clear();
            let (id, why) = silent.pop().expect("one of them");
            return Err(why.context(format!(
                "{count} of {} members could not be read, {id} among them, and {most} may be silent",
                ring.members.len()
            )));
        }
        self.skipped = silent.into_iter().map(|(id, _)| id).collect();
        self.silent.extend(self.skipped.iter().cloned());
        Ok(found)
    }

    /// Adds what a member holds.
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
                    Page::of(answers).context("the node is no node of Orrery")?
                }
                Answer::Error(why) if why.starts_with("TRYAGAIN") => bail!(RingMoves),
                other => bail!(reason(other)),
            };
            // Another process may be at the address of one that is gone.
            let is_it = page.cluster == self.cluster && page.id == id;
            ensure!(is_it, "{} of the cluster {} is at its address", page.id, page.cluster);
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

/// A member has another ring than the one that was asked first.
#[derive(Debug, thiserror::Error)]
#[error("the ring changed meanwhile")]
struct RingMoves;

/// What RECORDS LIST answers.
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
        // One that has more and names none would be asked for ever.
        (is_last || !records.is_empty()).then_some(())?;
        Some(Self { cluster, id, epoch: epoch.parse().ok()?, is_last, records })
    }
}
