//! `orrery restore`: a backup into a cluster.
//!
//! Each record is written with the version that it has: what is newer in the cluster stays, and to restore twice
//! changes nothing. `RECORDS RESTORE` replies OK even if the record lost to a newer one, so each key is read back to learn
//! whether the record took effect. That needs only commands that every release has.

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

/// Records under way at once.
const WINDOW: usize = 256;
/// The bytes of their values, about.
const WINDOW_BYTES: usize = 4 * 1024 * 1024;
/// Before what failed is tried again.
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Args)]
pub struct RestoreArgs {
    /// The folder of a backup.
    dir: PathBuf,
    /// Give up when nothing could be written for this long.
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    timeout: u32,
    /// Write records as new ones if they are refused: as older than forgotten deletes, or as from the future.
    #[arg(long)]
    anew: bool,
    /// Bring back keys that were deleted after the backup, by FLUSHALL for example: write the backup's value as a new
    /// write wherever the key has no value. Newer values stay.
    #[arg(long, conflicts_with = "overwrite")]
    undelete: bool,
    /// Like --undelete, and also replace newer values with those of the backup. Deletes no key.
    #[arg(long)]
    overwrite: bool,
    /// The level at which each record is written, and read back.
    #[arg(long, default_value_t = Level::Quorum)]
    level: Level,
    #[command(flatten)]
    node: NodeArgs,
}

impl RestoreArgs {
    /// Whether what it says is for a program.
    pub fn wants_json(&self) -> bool {
        self.node.json
    }
}

/// What a ring says of its limits.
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
    // Whether somebody is there is known before all is checked.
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

/// In which order the records of some slots are written. When deletes and values that are over are there, they may be
/// forgotten at once, and what is older and comes after that would be taken for deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    /// Values that last.
    First,
    /// Values with a deadline, which may pass while others are written.
    Second,
    /// Deletes, and values that are over.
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

/// By this machine's clock.
fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp::from_micros(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
}

/// Records that a cluster would refuse.
#[derive(Default)]
struct TooLong {
    records: u64,
    /// What a cluster has to take, that they fit.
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

    /// Nothing is written where some would be missing in the end.
    fn refuse(&self, limits: &Limits) -> Result<()> {
        let (records, needs) = (self.records, self.needs);
        ensure!(
            records == 0,
            "{records} records are too long for this cluster, where keys may have {} and values {}; nothing was \
             restored: take a cluster that was formed with --max-key {} --max-value {}",
            limits.key,
            limits.value,
            needs.key,
            needs.value
        );
        Ok(())
    }
}

/// Reads all of a backup: whose it is, and how many records it has. Nothing is written of one that is not whole, or that
/// this cluster does not take.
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
            "{} has parts of backups of two clusters, {first} and {}",
            args.dir.display(),
            part.cluster
        );
        while let Some((key, record)) = part.next()? {
            total += 1;
            too_long.look(&key, &record, limits);
        }
        progress.show(&format_args!("checked part {} of {all}, {total} records", at + 1));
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
    /// A connection at the level that was chosen.
    fn connect(&self) -> Result<Connection> {
        let mut connection = Connection::to(&self.args.node.connect)?;
        let level = self.args.level.to_string();
        match connection.ask(&["CONSISTENCY", "READ", &level, "WRITE", &level])? {
            Answer::Text(_) => Ok(connection),
            other => Err(anyhow!(reason(other))),
        }
    }

    /// How long keys and values may be there.
    fn limits(&mut self) -> Result<Limits> {
        let connection = self.connection.as_mut().expect("there is one");
        match connection.ask(&["RING"])? {
            Answer::Bytes(ring) => {
                let Agreed { max_key, max_value } = serde_json::from_slice(&ring)?;
                Ok(Limits { key: max_key, value: max_value })
            }
            other => Err(anyhow!(reason(other))),
        }
    }

    /// Restores some records, with retries until each has an outcome.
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
                        false => "to restore the backup again does no harm",
                    };
                    let restored = self.report.restored();
                    return Err(why.context(format!("{restored} records are restored; {again}")));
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
        // After a broken exchange, replies may still be on their way: the connection is not used again.
        let rejected = tried.map_err(Failed::Transient)?;
        self.connection = Some(connection);
        rejected.map_or(Ok(()), Err)
    }
}
