//! `orrery restore`: merging a backup into a cluster.
//!
//! Each record is written with its original version, so newer records in the cluster win and a restore is idempotent.
//! `RECORDS RESTORE` replies OK even if the record lost to a newer one, so each key is read back to learn whether the
//! record took effect.

mod conflicts;
mod report;
mod window;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Result, anyhow, ensure};
use clap::Args;
use serde::Deserialize;

use self::{
    conflicts::Side,
    report::{Outcome, Report},
    window::{Policy, RestoreError, Window},
};
use super::format::BackupDir;
use crate::{
    cli::{
        args::NodeArgs,
        client::{
            AccessDenied, Connection, Progress, cause::Cause, error_message, escape::printable,
            print_diagnostic, print_line,
        },
        units::duration_in,
    },
    core::{
        quorum::Level,
        record::Record,
        time::Timestamp,
        types::{Key, Limits, Value, length},
    },
    resp::codec::reply_parser::RespValue,
};

/// Maximum records in flight.
const WINDOW: usize = 256;
/// Approximate limit on the bytes of values in flight.
const WINDOW_BYTES: usize = 4 * 1024 * 1024;
const RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Args)]
pub struct RestoreArgs {
    /// Backup directory.
    dir: PathBuf,
    /// Fail after making no progress for this long.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration_in("0s", "50000d", None))]
    timeout: Duration,
    /// Write rejected records as new writes: those that predate purged tombstones, and those with a version in the
    /// future.
    #[arg(long)]
    as_new_writes: bool,
    /// Bring back keys that were deleted after the backup, for example by FLUSHALL: write the backup's value as a new
    /// write if the key has no value. Newer values are kept.
    #[arg(long, conflicts_with = "overwrite")]
    undelete: bool,
    /// Like --undelete, but also replace newer values with those of the backup. Never deletes a key.
    #[arg(long)]
    overwrite: bool,
    /// The side that wins if versions cannot tell which is newer, because of a conditional write such as INCR. With
    /// `cluster`, the exit code is 0 although keys keep newer values or stay deleted [default: neither]
    #[arg(long, value_name = "SIDE", value_enum, conflicts_with = "overwrite")]
    prefer: Option<Side>,
    /// Consistency level at which each record is written and read back.
    #[arg(long, default_value_t)]
    level: Level,
    /// Name every key that is not restored on standard error. By default only the first few are named.
    #[arg(long)]
    verbose: bool,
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
struct RingLimits {
    max_key: usize,
    max_value: usize,
}

/// Restores a backup. Returns whether every value is restored, or is left out as the flags ask.
pub fn run(args: &RestoreArgs) -> Result<bool> {
    let parts = BackupDir::open(&args.dir)?;
    let RestoreArgs { as_new_writes, undelete, overwrite, .. } = *args;
    let prefers_backup = args.prefer == Some(Side::Backup);
    let policy = Policy { as_new_writes, undelete, overwrite, prefers_backup, has_waited: false };
    let mut restore = Restore { args, policy, connection: None, report: Report::new(args.verbose) };
    // Connect first, so that a wrong address fails before the entire backup is verified.
    restore.connection = Some(restore.connect()?);
    let mut progress = Progress::default();
    let limits = restore.limits()?;
    let (cluster, total) = verify_backup(args, &parts, &limits, &mut progress)?;
    let kept = restore.kept_keys(&parts, &mut progress)?;
    let mut window = Vec::new();
    let mut bytes = 0;
    let started = now();
    let passes = BackupDir::all().flat_map(|slots| PASSES.map(move |pass| (slots.clone(), pass)));
    for (slots, pass) in passes {
        let mut part = parts.read(&slots)?;
        while let Some((key, record)) = part.next()? {
            if Pass::of(&record, started) != pass {
                continue;
            }
            if let Some(outcome) = kept.get(&key) {
                restore.report.count(&key, &record, *outcome);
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
    let prefers_cluster = args.prefer == Some(Side::Cluster);
    if args.node.json {
        print_line(&restore.report.json(&cluster))?;
    } else {
        print_line(&restore.report.text(prefers_cluster))?;
    }
    Ok(restore.report.is_complete(prefers_cluster))
}

/// The passes over each part, in order. Old tombstones and expired values go last: the cluster may purge them
/// immediately, and would then reject older records as below its GC horizon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    /// Values without an expiry time.
    Persistent,
    /// Values that may expire while the restore runs.
    Expiring,
    /// Tombstones and expired values.
    Dead,
}

const PASSES: [Pass; 3] = [Pass::Persistent, Pass::Expiring, Pass::Dead];

impl Pass {
    fn of(record: &Record, now: Timestamp) -> Self {
        match record.value.as_ref().map(Value::deadline) {
            Some(None) => Self::Persistent,
            _ if !record.is_gone(now) => Self::Expiring,
            _ => Self::Dead,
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
struct SizeCheck {
    records: u64,
    /// The limits under which all records would fit.
    required: Limits,
}

impl SizeCheck {
    fn observe(&mut self, key: &Key, record: &Record, limits: &Limits) {
        let value = record.value.as_ref().map_or(&b""[..], Value::as_bytes);
        let fits = Key::new(key.as_bytes(), limits).is_ok() && Value::new(value, limits).is_ok();
        self.records += u64::from(!fits);
        self.required.key = self.required.key.max(length(key.as_bytes()));
        self.required.value = self.required.value.max(length(value));
    }

    /// Fails if any record is too long, so that a restore that cannot complete writes nothing.
    fn ensure_all_fit(&self, limits: &Limits) -> Result<()> {
        let records = self.records;
        let required = self.required;
        ensure!(
            records == 0,
            "{records} records exceed this cluster's limits (--max-key {}, --max-value {}); nothing was \
             restored; first run `orrery limits --max-key {} --max-value {}`",
            limits.key,
            limits.value,
            required.key.max(limits.key),
            required.value.max(limits.value)
        );
        Ok(())
    }
}

/// Verifies the checksums and the record sizes of the entire backup, before anything is written. Returns the source
/// cluster's id and the number of records.
fn verify_backup(
    args: &RestoreArgs,
    parts: &BackupDir,
    limits: &Limits,
    progress: &mut Progress,
) -> Result<(String, u64)> {
    let total_parts = BackupDir::all().count();
    let mut total = 0;
    let mut cluster = None;
    let mut size_check = SizeCheck::default();
    for (index, slots) in BackupDir::all().enumerate() {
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
            size_check.observe(&key, &record, limits);
        }
        progress
            .show(&format_args!("verified file {} of {total_parts}, {total} records", index + 1));
    }
    size_check.ensure_all_fit(limits)?;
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
        let mut connection = Connection::connect(&self.args.node.connect)?;
        let level = self.args.level.to_string();
        match connection.request(&["CONSISTENCY", "READ", &level, "WRITE", &level])? {
            RespValue::Text(_) => Ok(connection),
            other => Err(anyhow!(error_message(other))),
        }
    }

    /// Returns the keys that are left alone because of a conflict. Fails if the flags do not say which side wins.
    fn kept_keys(
        &self,
        parts: &BackupDir,
        progress: &mut Progress,
    ) -> Result<BTreeMap<Key, Outcome>> {
        let RestoreArgs { prefer, overwrite, timeout, level, node, .. } = self.args;
        if *overwrite || *prefer == Some(Side::Backup) {
            return Ok(BTreeMap::new());
        }
        // A lower level asks for a restore although most replicas may be down.
        let needs_quorum = level.is_majority();
        let timeout = if needs_quorum { *timeout } else { Duration::ZERO };
        let mut keys = conflicts::find(&node.connect, timeout, parts, now(), progress).or_else(|error| {
            let error = error.context("cannot check that the backup undoes no conditional write (--prefer backup skips this)");
            // A new cluster must be restorable through one address, and without the permission to list records.
            if needs_quorum && !matches!(self.connect()?.request(&["DBSIZE"])?, RespValue::Number(0)) {
                return Err(error.context("nothing was restored"));
            }
            print_diagnostic(&format_args!("warning: {error:#}; continuing"));
            Ok(BTreeMap::new())
        })?;
        if self.args.undelete {
            keys.retain(|_, outcome| *outcome != Outcome::SupersededByDelete);
        }
        match keys.keys().next().filter(|_| prefer.is_none()) {
            None => Ok(keys),
            Some(key) => Err(anyhow!(
                "{} keys, such as \"{}\", have conditional writes that may be newer than the backup; nothing was restored; \
                 use --prefer cluster to keep them, or --prefer backup to replace them",
                keys.len(),
                printable(key.as_bytes())
            )),
        }
    }

    /// Fetches the cluster's size limits.
    fn limits(&mut self) -> Result<Limits> {
        let connection = self.connection.as_mut().expect("connected by the caller");
        match connection.request(&["RING"])? {
            RespValue::Bytes(ring) => {
                let RingLimits { max_key, max_value } = serde_json::from_slice(&ring)?;
                Ok(Limits { key: max_key, value: max_value })
            }
            other => Err(anyhow!(error_message(other))),
        }
    }

    /// Restores a window of records, retrying until each has an outcome.
    fn write(&mut self, records: Vec<(Key, Record)>) -> Result<()> {
        let timeout = self.args.timeout;
        let mut window = Window::new(records);
        let mut last_progress = Instant::now();
        while !window.is_done() {
            let before = self.report.total();
            let result = self.attempt(&mut window);
            if self.report.total() > before {
                last_progress = Instant::now();
            }
            match result {
                Ok(()) => {}
                Err(RestoreError::Transient(error))
                    if last_progress.elapsed() <= timeout && !error.is::<AccessDenied>() =>
                {
                    std::thread::sleep(RETRY_DELAY)
                }
                Err(RestoreError::Transient(error))
                    if !self.policy.has_waited
                        && Cause::of(&error.to_string()) == Some(Cause::RecordAhead) =>
                {
                    self.policy.has_waited = true;
                    last_progress = Instant::now();
                }
                Err(RestoreError::Transient(error) | RestoreError::Permanent(error)) => {
                    let advice = if self.policy.may_rewrite() {
                        "running the command again may rewrite keys that clients have changed since"
                    } else {
                        "it is safe to run the command again"
                    };
                    let restored = self.report.restored();
                    return Err(
                        error.context(format!("{restored} records were restored; {advice}"))
                    );
                }
            }
        }
        Ok(())
    }

    fn attempt(&mut self, window: &mut Window) -> Result<(), RestoreError> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().map_err(RestoreError::Transient)?,
        };
        let result = window.attempt(&mut connection, self.policy, &mut self.report);
        // After a connection error, replies may still be in flight, so the connection is not reused.
        let rejected = result.map_err(RestoreError::Transient)?;
        self.connection = Some(connection);
        rejected.map_or(Ok(()), Err)
    }
}
