//! The file of a shard, and the check that some files are exactly one search.

use std::{
    collections::BTreeMap,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

use harness::low_level::{
    shard::{MAX_FILE_BYTES, Shard, ShardError, build_id, write_file},
    text::{excerpt, one_line},
};
use serde::{Deserialize, Serialize};
use sim_image::text::{file, file_name};

use crate::{Report, options::Options, saved::Saved};

const VERSION: u64 = 1;

/// The first bytes of a file, by which `merge` distinguishes it from the files of `run`.
const MAGIC: &str = "{\"flaky_shard_version\":";

/// The limit of a saved failure.
const MAX_PLAN_MEBIBYTES: u64 = 16;

/// The options that all shards of a search share, by the names that an error gives them.
pub(super) type Settings = BTreeMap<String, String>;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ShardFile {
    flaky_shard_version: u64,
    pub(super) shard: Shard,
    settings: Settings,
    /// Whether `--test` has chosen its tests.
    pub(super) is_selection: bool,
    /// The text of each file that a finding names. `merge` may run on another machine.
    pub(super) plans: BTreeMap<PathBuf, String>,
    pub(super) report: Report,
}

/// The field that every version has.
#[derive(Deserialize)]
struct Header {
    flaky_shard_version: u64,
}

pub(super) fn describe(error: ShardError) -> String {
    one_line(&error.to_string())
}

/// Returns whether a file begins as a shard of `flaky` does. A pipe can be read only once, so it is never one.
pub fn is_shard(path: &Path) -> bool {
    let mut start = [0; MAGIC.len()];
    let is_read =
        path.is_file() && File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok();
    is_read && start == MAGIC.as_bytes()
}

/// Returns the options that decide which runs a search has. The command and the date are in its report.
pub(super) fn settings(options: &Options) -> Settings {
    let Options { target, seeds, seed, max_delay, causes, test, .. } = options;
    let causes = Vec::from_iter(causes.iter().map(ToString::to_string));
    let settings = [
        ("build", Some(build_id())),
        ("flag --seeds", seeds.map(|seeds| seeds.to_string())),
        ("flag --seed", Some(seed.to_string())),
        ("flag --max-delay", Some(format!("{max_delay:?}"))),
        ("flag --causes", Some(causes.join(","))),
        ("flag --test", test.clone()),
        ("flag --no-breakpoints", target.no_breakpoints.then(|| "given".into())),
        ("flags of the machine", Some(target.without_values().shell_words())),
    ];
    settings.into_iter().filter_map(|(name, value)| Some((name.into(), value?))).collect()
}

impl ShardFile {
    pub(super) fn new(
        shard: Shard,
        settings: Settings,
        is_selection: bool,
        report: Report,
    ) -> Result<Self, String> {
        let findings = report.tests.iter().flat_map(|test| &test.findings);
        let mut plans = BTreeMap::new();
        for path in findings.filter_map(|finding| finding.file.as_ref()) {
            plans.insert(path.clone(), file::read(path, MAX_PLAN_MEBIBYTES)?);
        }
        Ok(Self { flaky_shard_version: VERSION, shard, settings, is_selection, plans, report })
    }

    pub(super) fn write(&self, path: &Path) -> Result<(), String> {
        let text = serde_json::to_string(self)
            .map_err(|error| format!("cannot write {}: {error}", file_name(path)))?;
        write_file(path, &text).map_err(describe)
    }

    fn read(path: &Path) -> Result<Self, String> {
        let text = file::read(path, MAX_FILE_BYTES >> 20)?;
        Self::decode(path, &text).map_err(describe)
    }

    fn decode(path: &Path, text: &str) -> Result<Self, ShardError> {
        let damaged = |reason: &str| ShardError::Damaged {
            path: path.into(),
            reason: excerpt(reason.as_bytes()),
        };
        let invalid = |error: serde_json::Error| {
            if error.is_eof() {
                ShardError::Truncated { path: path.into() }
            } else {
                damaged(&error.to_string())
            }
        };
        if !text.starts_with(MAGIC) && !MAGIC.starts_with(text) {
            return Err(damaged("`flaky --out` has not written it, as it has the other files"));
        }

        let Header { flaky_shard_version: version } =
            serde_json::from_str(text).map_err(invalid)?;
        if version != VERSION {
            return Err(ShardError::Version { path: path.into(), version });
        }

        // An invalid plan in the directory would stop every later search.
        let file: Self = serde_json::from_str(text).map_err(invalid)?;
        for plan in file.plans.values() {
            Saved::parse(plan).map_err(|reason| damaged(&format!("in a plan, {reason}")))?;
        }
        Ok(file)
    }

    /// Names the first reason why two shards are not of one search.
    fn difference(&self, other: &Self) -> Option<String> {
        let ours = self.identity();
        let theirs = other.identity();
        let name =
            ours.keys().chain(theirs.keys()).find(|name| ours.get(*name) != theirs.get(*name))?;

        let value = |settings: &Settings| {
            settings.get(name).map_or_else(|| "none".into(), |value| excerpt(value.as_bytes()))
        };
        let name = excerpt(name.as_bytes());
        Some(format!("they differ in their {name}: {} and {}", value(&ours), value(&theirs)))
    }

    fn identity(&self) -> Settings {
        let mut identity = self.settings.clone();
        identity.insert("command".into(), format!("{:?}", self.report.command));
        identity.insert("date".into(), self.report.date.to_string());
        identity.insert("number of shards".into(), self.shard.count().to_string());
        identity
    }
}

/// Reads all shards of one search, and returns them in their order.
pub(super) fn read_all(paths: &[PathBuf]) -> Result<Vec<ShardFile>, String> {
    let mut shards: BTreeMap<u32, (&PathBuf, ShardFile)> = BTreeMap::new();

    for path in paths {
        let file = ShardFile::read(path)?;
        let shard = file.shard;
        if file.report.is_interrupted {
            let path = file_name(path);
            return Err(format!(
                "{path} is unfinished: shard {shard} was interrupted; run it again"
            ));
        }

        if let Some((other, first)) = shards.values().next()
            && let Some(difference) = file.difference(first)
        {
            let path = file_name(path);
            let other = file_name(other);
            return Err(format!("{path} and {other} are not shards of one search; {difference}"));
        }
        if let Some((other, _)) = shards.insert(shard.index(), (path, file)) {
            let other = other.clone();
            return Err(describe(ShardError::Repeated { path: path.clone(), other, shard }));
        }
    }

    // A missing shard could hide a flaky test.
    let (path, first) = shards.values().next().ok_or_else(|| describe(ShardError::NoFiles))?;
    let count = first.shard.count();
    let missing = Vec::from_iter((1..=count).filter(|index| !shards.contains_key(index)));
    if !missing.is_empty() {
        return Err(describe(ShardError::Missing { path: path.to_path_buf(), missing, count }));
    }
    Ok(shards.into_values().map(|(_, file)| file).collect())
}
