//! `orrery restore`: merging a backup into a cluster.
//!
//! Each record is written with its original version, so newer records in the cluster win and a restore is idempotent.
//! `RECORDS RESTORE` replies OK even if the record lost to a newer one, so each key is read back to learn whether the
//! record took effect. That needs only commands that every release has.

mod report;
mod window;

use std::{
    path::PathBuf,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Result, anyhow, ensure};
use clap::Args;
use serde::Deserialize;

use self::{
    report::Report,
    window::{Failed, Policy, Window, is_from_the_future},
};
use super::format::Parts;
use crate::{
    cli::{
        args::NodeArgs,
        client::{Connection, Progress, reason, say},
    },
    core::{
        quorum::Level,
        record::Record,
        time::Timestamp,
        types::{Key, Limits, Value, length},
    },
    resp::codec::reply_parser::Answer,
};

/// Maximum records in flight.
const WINDOW: usize = 256;
/// Approximate limit on the bytes of values in flight.
const WINDOW_BYTES: usize = 4 * 1024 * 1024;
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Args)]
pub struct RestoreArgs {
    /// Backup directory.
    dir: PathBuf,
    /// Fail after making no progress for this long.
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    timeout: u32,
    /// Write rejected records as new writes: those that predate purged tombstones, and those with a version in the
    /// future.
    #[arg(long = "as-new-writes", alias = "anew")]
    anew: bool,
    /// Bring back keys that were deleted after the backup, for example by FLUSHALL: write the backup's value as a new
    /// write if the key has no value. Newer values are kept.
    #[arg(long, conflicts_with = "overwrite")]
    undelete: bool,
    /// Like --undelete, but also replace newer values with those of the backup. Never deletes a key.
    #[arg(long)]
    overwrite: bool,
    /// Consistency level at which each record is written and read back.
    #[arg(long, default_value_t = Level::Quorum)]
    level: Level,
    #[command(flatten)]
    node: NodeArgs,
}

impl RestoreArgs {
    /// Returns whether `--json` was given.
    pub fn wants_json(&self) -> bool {
        self.node.json
    }
}

/// The size limits in the RING reply.
#[derive(Deserialize)]
struct Agreed {
    max_key: usize,
    max_value: usize,
}

/// Restores a backup.
pub fn run(args: &RestoreArgs) -> Result<bool> {
    let parts = Parts::open(&args.dir)?;
    let RestoreArgs { anew, undelete, overwrite, .. } = *args;
    let policy = Policy { anew, undelete, overwrite, has_waited: false };
    let mut restore = Restore { args, policy, connection: None, report: Report::default() };
    // Connect first, so that a wrong address fails before the entire backup is verified.
    restore.connection = Some(restore.connect()?);
    let mut progress = Progress::default();
    let limits = restore.limits()?;
    let (cluster, total) = check(args, &parts, &limits, &mut progress)?;
    let (mut window, mut bytes) = (Vec::new(), 0);
    let began = now();
    let passes = Parts::all().flat_map(|slots| TURNS.map(move |turn| (slots.clone(), turn)));
    for (slots, turn) in passes {
        let mut part = parts.read(&slots)?;
        while let Some((key, record)) = part.next()? {
            if Turn::of(&record, began) != turn {
                continue;
            }
            bytes += record.value.as_ref().map_or(0, |value| value.as_bytes().len());
            window.push((key, record));
            if window.len() == WINDOW || bytes >= WINDOW_BYTES {
                restore.write(std::mem::take(&mut window))?;
                bytes = 0;
                let done = restore.report.total();
                progress.show(&format_args!("processed {done} of {total} records"));
            }
        }
        restore.write(std::mem::take(&mut window))?;
        bytes = 0;
    }
    progress.end();
    match args.node.json {
        true => say(&restore.report.json(&cluster, anew))?,
        false => say(&restore.report.text())?,
    }
    Ok(restore.report.is_complete())
}

/// The passes over each part, in order. Old tombstones and expired values go last: the cluster may purge them
/// immediately, and would then reject older records as below its GC horizon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    /// Values without an expiry time.
    First,
    /// Values that may expire while the restore runs.
    Second,
    /// Tombstones and expired values.
    Last,
}

const TURNS: [Turn; 3] = [Turn::First, Turn::Second, Turn::Last];

impl Turn {
    fn of(record: &Record, now: Timestamp) -> Self {
        match record.value.as_ref().map(Value::deadline) {
            Some(None) => Self::First,
            _ if !record.is_gone(now) => Self::Second,
            _ => Self::Last,
        }
    }
}

/// Returns the local wall-clock time.
fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp::from_micros(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
}

/// A tally of the records that exceed the cluster's size limits.
#[derive(Default)]
struct TooLong {
    records: u64,
    /// The limits under which all records would fit.
    needs: Limits,
}

impl TooLong {
    fn look(&mut self, key: &Key, record: &Record, limits: &Limits) {
        let value = record.value.as_ref().map_or(&b""[..], Value::as_bytes);
        let is_taken =
            Key::new(key.as_bytes(), limits).is_ok() && Value::new(value, limits).is_ok();
        self.records += u64::from(!is_taken);
        self.needs.key = self.needs.key.max(length(key.as_bytes()));
        self.needs.value = self.needs.value.max(length(value));
    }

    /// Fails if any record is too long, so that a restore that cannot complete writes nothing.
    fn refuse(&self, limits: &Limits) -> Result<()> {
        let (records, needs) = (self.records, self.needs);
        ensure!(
            records == 0,
            "{records} records exceed this cluster's limits (--max-key {}, --max-value {}); nothing was \
             restored; use a cluster created with --max-key {} --max-value {}",
            limits.key,
            limits.value,
            needs.key,
            needs.value
        );
        Ok(())
    }
}

/// Verifies the checksums and the record sizes of the entire backup, before anything is written. Returns the source
/// cluster's id and the number of records.
fn check(
    args: &RestoreArgs,
    parts: &Parts,
    limits: &Limits,
    progress: &mut Progress,
) -> Result<(String, u64)> {
    let (all, mut total, mut cluster) = (Parts::all().count(), 0, None);
    let mut too_long = TooLong::default();
    for (at, slots) in Parts::all().enumerate() {
        let mut part = parts.read(&slots)?;
        let first = cluster.get_or_insert_with(|| part.cluster.clone());
        ensure!(
            *first == part.cluster,
            "{} mixes backups of two clusters, {first} and {}",
            args.dir.display(),
            part.cluster
        );
        while let Some((key, record)) = part.next()? {
            total += 1;
            too_long.look(&key, &record, limits);
        }
        progress.show(&format_args!("verified file {} of {all}, {total} records", at + 1));
    }
    too_long.refuse(limits)?;
    Ok((cluster.unwrap_or_default(), total))
}

struct Restore<'a> {
    args: &'a RestoreArgs,
    policy: Policy,
    connection: Option<Connection>,
    report: Report,
}

impl Restore<'_> {
    /// Connects and sets the consistency level.
    fn connect(&self) -> Result<Connection> {
        let mut connection = Connection::to(&self.args.node.connect)?;
        let level = self.args.level.to_string();
        match connection.ask(&["CONSISTENCY", "READ", &level, "WRITE", &level])? {
            Answer::Text(_) => Ok(connection),
            other => Err(anyhow!(reason(other))),
        }
    }

    /// Fetches the cluster's size limits.
    fn limits(&mut self) -> Result<Limits> {
        let connection = self.connection.as_mut().expect("connected by the caller");
        match connection.ask(&["RING"])? {
            Answer::Bytes(ring) => {
                let Agreed { max_key, max_value } = serde_json::from_slice(&ring)?;
                Ok(Limits { key: max_key, value: max_value })
            }
            other => Err(anyhow!(reason(other))),
        }
    }

    /// Restores a window of records, retrying until each has an outcome.
    fn write(&mut self, records: Vec<(Key, Record)>) -> Result<()> {
        let timeout = Duration::from_secs(self.args.timeout.into());
        let (mut window, mut moved) = (Window::new(records), Instant::now());
        while !window.is_done() {
            let before = self.report.total();
            let tried = self.attempt(&mut window);
            if self.report.total() > before {
                moved = Instant::now();
            }
            match tried {
                Ok(()) => {}
                Err(Failed::Transient(_)) if moved.elapsed() <= timeout => {
                    std::thread::sleep(PAUSE)
                }
                Err(Failed::Transient(why))
                    if !self.policy.has_waited && is_from_the_future(&why.to_string()) =>
                {
                    (self.policy.has_waited, moved) = (true, Instant::now());
                }
                Err(Failed::Transient(why) | Failed::Permanent(why)) => {
                    let again = match self.args.anew || self.args.undelete || self.args.overwrite {
                        true => {
                            "running the command again may rewrite keys that clients have changed since"
                        }
                        false => "it is safe to run the command again",
                    };
                    let restored = self.report.restored();
                    return Err(why.context(format!("{restored} records were restored; {again}")));
                }
            }
        }
        Ok(())
    }

    fn attempt(&mut self, window: &mut Window) -> Result<(), Failed> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().map_err(Failed::Transient)?,
        };
        let tried = window.attempt(&mut connection, self.policy, &mut self.report);
        // After a connection error, replies may still be in flight, so the connection is not reused.
        let rejected = tried.map_err(Failed::Transient)?;
        self.connection = Some(connection);
        rejected.map_or(Ok(()), Err)
    }
}
