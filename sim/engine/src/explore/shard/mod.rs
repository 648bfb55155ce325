//! Shards: parts of a sweep that run in separate processes, and merge into one result.
//!
//! Each process runs [`Shard::of`] the same sweep, and saves its result with [`write()`]. [`merge`] returns what a
//! single sweep of the same seeds returns, except for CPU time and elapsed time. It refuses any set of files that is not
//! exactly one sweep by one build, because a lost shard could hide a failure.

mod error;
mod file;
mod format;
mod part;
pub mod run;

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    fs::File,
    io::{self, BufRead as _, BufReader},
    path::{Path, PathBuf},
    sync::OnceLock,
    time::SystemTime,
};

use xxhash_rust::xxh3::Xxh3;

use self::format::{Contents, Header, Remainder};
pub use self::{
    error::ShardError,
    file::{MAX_FILE_BYTES, prepare, read_file, write_file},
    format::{DATE_SETTING, Identity},
    part::{MAX_SHARDS, Shard},
};
use super::sweep::{Sweep, SweepResult};
use crate::{input::date::Date, util::sort};

/// The result of merging all shards of a sweep.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MergeResult {
    /// The combined result. `cpu` is the sum over the shards, and `wall` is that of the slowest shard.
    pub swept: SweepResult,
    /// The entire sweep. Files do not record `jobs` and `logs`, which are 1 and `None`.
    pub sweep: Sweep,
    /// The build and the settings that all shards share.
    pub identity: Identity,
}

/// Returns a hash of the running executable. Copies of one executable agree, and any change to the compiled code gives
/// another value, whether or not it is committed.
///
/// If the executable cannot be read, the value starts with `unknown` and is unique to this process, so its shards merge
/// with no others.
pub fn build_id() -> String {
    static ID: OnceLock<String> = OnceLock::new();
    let unknown = |_| {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        format!("unknown-{}-{}", std::process::id(), now.as_nanos())
    };
    ID.get_or_init(|| hash_executable().unwrap_or_else(unknown)).clone()
}

fn hash_executable() -> io::Result<String> {
    // On Linux, this link opens the running code even after a rebuild has replaced the file.
    let file = File::open("/proc/self/exe").or_else(|_| File::open(std::env::current_exe()?))?;
    let mut reader = BufReader::with_capacity(1 << 16, file);
    let mut hasher = Xxh3::new();

    loop {
        let bytes = reader.fill_buf()?;
        let length = bytes.len();
        if length == 0 {
            return Ok(format!("{:032x}", hasher.digest128()));
        }
        hasher.update(bytes);
        reader.consume(length);
    }
}

/// Saves `swept`, the result of running `shard` of the sweep `whole`. Creates missing directories. The file appears
/// atomically, so an interrupted process leaves either all of it or what was there before.
///
/// # Errors
///
/// The file cannot be written, or would exceed [`MAX_FILE_BYTES`].
pub fn write(
    path: impl AsRef<Path>,
    shard: Shard,
    whole: &Sweep,
    identity: &Identity,
    swept: &SweepResult,
) -> Result<(), ShardError> {
    let contents = Contents::new(Header::new(shard, whole, identity), swept);
    file::write_file(path.as_ref(), &contents.encode())
}

/// Merges the files of all shards of one sweep, in any order.
///
/// A shard must have run all of its seeds, unless [`Sweep::stop_at_first`] is set and a seed of that shard failed, or
/// the `--time` of a command line has ended it. The result then has fewer seeds than its sweep.
///
/// # Errors
///
/// A shard is missing, repeated, unreadable, truncated, damaged or incomplete, or comes from another build or has other
/// settings than the first file.
pub fn merge(paths: &[PathBuf]) -> Result<MergeResult, ShardError> {
    let mut first: Option<(&PathBuf, Header)> = None;
    let mut seen: BTreeMap<u32, &PathBuf> = BTreeMap::new();
    let mut total = SweepResult::default();
    let mut magnitude = 0;

    for path in paths {
        let mut contents = Contents::decode(path, &file::read_file(path)?)?;
        let header = contents.header.clone();

        // Every file must describe the same sweep as the first, and another shard of it.
        let (first_path, expected) = first.get_or_insert_with(|| (path, header.clone()));
        if let Some(difference) = header.difference(expected) {
            let path = path.clone();
            let other = first_path.clone();
            return Err(ShardError::Mismatch { path, other, difference });
        }
        let shard = header.shard;
        if let Some(other) = seen.insert(shard.index(), path) {
            return Err(ShardError::Repeated { path: path.clone(), other: other.clone(), shard });
        }

        // A file may hold any numbers. If the sum of all of them fits, so does each total.
        let damaged =
            |reason: &str| ShardError::Damaged { path: path.clone(), reason: reason.into() };
        magnitude += contents.magnitude();
        if magnitude > u128::from(u64::MAX) {
            return Err(damaged("its counters overflow"));
        }

        let remainder = contents.remainder.take();
        let swept = contents.into_swept().map_err(damaged)?;
        check_complete(path, &header, &swept, remainder.as_ref())?;
        add(&mut total, swept);
    }

    // A missing shard could hide a failure.
    let (path, header) = first.ok_or(ShardError::NoFiles)?;
    let count = header.shard.count();
    let missing: Vec<u32> = (1..=count).filter(|index| !seen.contains_key(index)).collect();
    if !missing.is_empty() {
        return Err(ShardError::Missing { path: path.clone(), missing, count });
    }

    sort::by_key(&mut total.failed, |failed| failed.seed);
    Ok(MergeResult { swept: total, sweep: header.sweep(), identity: header.identity })
}

/// Returns the date of the shard in a file, if it is valid and has one. Its reader reports any error.
pub fn date_of(path: &Path) -> Option<Date> {
    // A pipe can be read only once.
    let bytes = path.is_file().then(|| file::read_file(path))?.ok()?;
    let contents = Contents::decode(path, &bytes).ok()?;
    contents.header.identity.settings.get(DATE_SETTING)?.parse().ok()
}

fn check_complete(
    path: &Path,
    header: &Header,
    swept: &SweepResult,
    remainder: Option<&Remainder>,
) -> Result<(), ShardError> {
    let shard = header.shard;
    let part = shard.of(&header.sweep());
    let ran = swept.seeds;
    let expected = part.seeds;
    if remainder.is_some_and(|remainder| !remainder.is_out_of_time) {
        return Err(ShardError::Unfinished { path: path.into(), shard, ran, expected });
    }

    let may_stop_early = remainder.is_some() || (part.stop_at_first && !swept.failed.is_empty());
    if ran == expected || (may_stop_early && ran < expected) {
        return Ok(());
    }
    Err(ShardError::Incomplete { path: path.into(), ran, expected })
}

fn add(total: &mut SweepResult, part: SweepResult) {
    let SweepResult {
        seeds,
        failed,
        tally,
        novelty,
        events,
        hash,
        simulated_us,
        slowest,
        cpu,
        wall,
    } = part;

    total.seeds += seeds;
    total.failed.extend(failed);
    total.tally.merge(&tally);
    total.novelty.merge(&novelty);
    total.events += events;
    total.hash = total.hash.wrapping_add(hash);
    total.simulated_us += simulated_us;

    // As in a sweep, the lower seed wins a tie.
    let candidates = total.slowest.into_iter().chain(slowest);
    total.slowest = candidates.max_by_key(|&(seed, took)| (took, Reverse(seed)));
    total.cpu += cpu;
    total.wall = total.wall.max(wall);
}
