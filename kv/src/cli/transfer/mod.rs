//! `orrery import` and `orrery export`: copy string keys, with their expiry times, from and to Redis.
//!
//! Both list the source with SCAN and write each key with one SET, so a run can be repeated after an interruption.
//! Unless it is to overwrite, the SET has NX, and a key that exists is read back and compared.

mod info;
mod report;
mod server;
mod slot_map;
mod store;

use std::{collections::BTreeMap, ffi::OsString, os::unix::ffi::OsStringExt as _, path::PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::Args;

use self::{
    info::{InfoUnavailable, Side},
    report::{Report, Skip},
    server::Dialer,
    store::{Entry, Shape, Store},
};
use super::{
    args::{EndpointParser, NodeArgs},
    client::{OptionNames, print_diagnostic},
};
use crate::{
    client::options::{ConnectOptions, Endpoint},
    core::types::{Key, Limits, MAX_VALUE_BYTES, Value},
    secrets::without_line_ends,
    tls::{Connector, pem::Identity},
};

/// Approximate bytes of values that are read and written together.
const BATCH_BYTES: usize = 4 * 1024 * 1024;
/// The seconds by which the target's clock may lead the source's. Keys expire that much too early.
const MAX_CLOCK_LEAD_SECONDS: i64 = 10;
/// The variable from which redis-cli, too, takes its password.
const REDIS_PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";

const REDIS_OPTIONS: OptionNames = OptionNames {
    address: "the URL",
    user: "the user in the URL",
    password: "--redis-password-file or REDISCLI_AUTH",
    timeout: OptionNames::NODE.timeout,
    no_reply: Some(
        "no valid reply; check the port in the URL, and whether it has TLS (rediss://, --redis-tls-ca)",
    ),
};

#[derive(Args)]
pub struct TransferArgs {
    /// The Redis or Valkey server, or any node of its cluster: redis://[USER@]HOST:PORT, or rediss:// for TLS.
    #[arg(value_name = "URL", value_parser = EndpointParser)]
    url: Endpoint,
    /// Copy only the keys that match this glob pattern, as in SCAN.
    #[arg(long = "match", value_name = "PATTERN", default_value = "*")]
    pattern: OsString,
    /// Replace the keys that have another value or expiry time at the target. By default they are skipped.
    #[arg(long)]
    overwrite: bool,
    /// Read the keys and report on them, but write nothing.
    #[arg(long)]
    dry_run: bool,
    /// Name every skipped key on standard error. By default only the first few are named.
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    pub node: NodeArgs,
    #[command(flatten)]
    redis: RedisArgs,
}

#[derive(Args)]
#[command(next_help_heading = "Redis")]
struct RedisArgs {
    /// Number of the Redis database.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    redis_db: u32,
    /// Do not send INFO to Redis, and skip the checks that need it. The run may then succeed with an incomplete copy.
    #[arg(long)]
    redis_no_info: bool,
    /// File with the Redis user's password [default: the variable REDISCLI_AUTH]
    #[arg(long, value_name = "FILE")]
    redis_password_file: Option<PathBuf>,
    /// Use TLS with Redis, and trust the CAs in this file [default for rediss://: those of the operating system]
    #[arg(long, value_name = "FILE")]
    redis_tls_ca: Option<PathBuf>,
    /// Accept every certificate of those CAs, even one that does not name the server's host.
    #[arg(long, requires = "redis_tls_ca")]
    redis_tls_any_name: bool,
    /// Client certificate for Redis.
    #[arg(long, value_name = "FILE", requires = "redis_tls_key")]
    redis_tls_cert: Option<PathBuf>,
    /// Private key of that certificate.
    #[arg(long, value_name = "FILE", requires = "redis_tls_cert")]
    redis_tls_key: Option<PathBuf>,
}

/// The direction of a transfer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Import,
    Export,
}

/// Copies the keys. Returns whether none was skipped.
pub fn run(args: &TransferArgs, direction: Direction) -> Result<bool> {
    let (redis_side, side) = match direction {
        Direction::Import => (Side::Source, Side::Target),
        Direction::Export => (Side::Target, Side::Source),
    };
    let redis = connect_to_redis(args, redis_side)
        .with_context(|| format!("Redis at {}", args.url.address))?;
    let connect = &args.node.connect;
    let dialer = Dialer {
        credentials: connect.credentials()?.clone(),
        names: OptionNames::NODE,
        reply_timeout: connect.reply_timeout,
        db: 0,
        side,
        skips_info: false,
    };
    let orrery = Store::connect(&dialer, connect.address())?;
    let limits = orrery.limits.with_context(|| {
        format!("{} is not a serving Orrery node (see --connect)", connect.address())
    })?;
    let (mut source, mut target, limits) = match direction {
        Direction::Import => (redis, orrery, limits),
        Direction::Export => (orrery, redis, Limits::MAX),
    };
    for (db, keys) in source.keys_per_db.iter().filter(|(db, _)| **db != source.db) {
        print_diagnostic(&format_args!(
            "warning: database {db} has {keys} keys, which are not copied; see --redis-db"
        ));
    }
    let pattern = args.pattern.clone().into_vec();
    source.check_visibility(&pattern)?;
    let offsets = target.clock_offset()?.zip(source.clock_offset()?);
    let clock_lead = offsets.map_or(0, |(target, source)| target.saturating_sub(source));
    let mut report = Report::new((pattern == b"*").then_some(source.size), args.verbose);
    let mut copy = || -> Result<()> {
        for node in 0..source.node_count() {
            let mut cursor = None;
            while let Some(keys) = source.scan(node, &mut cursor, &pattern)? {
                for batch in select(source.shapes(node, keys)?, &limits, &mut report) {
                    let count = batch.len();
                    let mut entries = source.read(node, batch)?;
                    report.vanished(count - entries.len());
                    entries.retain(|entry| fits(entry, &limits, &mut report));
                    check_clock(clock_lead, &entries)?;
                    deliver(args, &mut target, entries, &mut report)?;
                }
            }
        }
        source.verify().context("cannot establish that all keys of the source were read")?;
        if !args.dry_run {
            target.verify().context("cannot establish that the target has kept the keys")?;
        }
        Ok(())
    };
    let result = copy();
    report.finish(result, args.dry_run, args.node.json)
}

/// Writes entries to the target as far as the flags allow, and reports each as copied or skipped.
fn deliver(
    args: &TransferArgs,
    target: &mut Store,
    mut entries: Vec<Entry>,
    report: &mut Report,
) -> Result<()> {
    let unwritten = if args.dry_run {
        entries.iter().collect()
    } else {
        target.write(&entries, args.overwrite)?
    };

    if !args.overwrite {
        let differing = target.differing(&unwritten)?;
        for entry in entries.extract_if(.., |entry| differing.contains(&entry.key)) {
            report.skip(&entry.key, Skip::Differs);
        }
    }
    report.copied(&entries);
    Ok(())
}

fn check_clock(lead: i64, entries: &[Entry]) -> Result<()> {
    ensure!(
        lead <= MAX_CLOCK_LEAD_SECONDS || entries.iter().all(|entry| entry.expires_at.is_none()),
        "the target's clock leads the source's by {lead} s, so keys would expire early; the limit is {MAX_CLOCK_LEAD_SECONDS} s"
    );
    Ok(())
}

fn connect_to_redis(
    TransferArgs { url, node, redis, .. }: &TransferArgs,
    side: Side,
) -> Result<Store> {
    if url.password.is_some() {
        print_diagnostic(
            &"warning: other users can see a password in the URL; use --redis-password-file",
        );
    }
    let password = std::env::var_os(REDIS_PASSWORD_VARIABLE).filter(|text| !text.is_empty());
    let options = ConnectOptions {
        password: password.map(|text| without_line_ends(&text.into_vec()).into()),
        password_file: redis.redis_password_file.clone(),
        ..ConnectOptions::default()
    };
    let mut credentials =
        options.load(std::slice::from_ref(url)).context(REDIS_OPTIONS.password)?;
    let files = redis.redis_tls_cert.as_ref().zip(redis.redis_tls_key.as_ref());
    let identity = files
        .map(|(cert, key)| Identity::load_for_redis(cert, key))
        .transpose()
        .context("--redis-tls-cert and --redis-tls-key")?;
    let ca = redis.redis_tls_ca.as_deref();
    if url.is_tls || ca.is_some() || identity.is_some() {
        let connector = Connector::for_redis(ca, identity.as_ref(), redis.redis_tls_any_name);
        credentials.tls = Some(connector.context("--redis-tls-ca")?);
    }
    let dialer = Dialer {
        credentials,
        names: REDIS_OPTIONS,
        reply_timeout: node.connect.reply_timeout,
        db: redis.redis_db,
        side,
        skips_info: redis.redis_no_info,
    };
    Store::connect(&dialer, &url.address).map_err(|error| {
        if error.is::<InfoUnavailable>() {
            error.context("nothing was copied; allow INFO, or skip its checks with --redis-no-info")
        } else {
            error
        }
    })
}

/// Reports the keys that cannot be copied, and divides the others into batches. A value that is certain to be too long is
/// never read.
fn select(
    shapes: Vec<(Vec<u8>, Shape)>,
    limits: &Limits,
    report: &mut Report,
) -> impl Iterator<Item = Vec<Vec<u8>>> + use<> {
    let mut batches = BTreeMap::<usize, Vec<_>>::new();
    let mut bytes = 0;
    for (key, shape) in shapes {
        match shape {
            Shape::Missing => report.vanished(1),
            Shape::Other(kind) => report.skip(&key, Skip::Type(kind)),
            Shape::String(_) if Key::new(&key, limits).is_err() => {
                report.skip(&key, Skip::KeyTooLong(limits.key));
            }
            // A UTF-8 character takes up to four bytes.
            Shape::String(length) if length > MAX_VALUE_BYTES.min(4 * limits.value) => {
                report.skip(&key, Skip::ValueTooLong(limits.value));
            }
            Shape::String(length) => {
                bytes += length;
                batches.entry(bytes / BATCH_BYTES).or_default().push(key);
            }
        }
    }
    batches.into_values()
}

fn fits(entry: &Entry, limits: &Limits, report: &mut Report) -> bool {
    let fits = Value::new(&entry.value, limits).is_ok();
    if !fits {
        report.skip(&entry.key, Skip::ValueTooLong(limits.value));
    }
    fits
}
