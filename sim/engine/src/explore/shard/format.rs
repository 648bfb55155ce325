//! The shard file format: one JSON object with a version, a checksum and the contents.
//!
//! The checksum covers the contents as this module serializes them, so whitespace does not matter. It catches edits, and
//! tools that round 64-bit numbers.

use std::{collections::BTreeMap, path::Path, time::Duration};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{error::ShardError, part::Shard};
use crate::{
    check::violation::Violation,
    explore::{
        novelty::{Novelty, Snapshot},
        offsets::Offsets,
        sweep::{Failed, Sweep, SweepResult},
    },
    input::date::Date,
    record::tally::{Tally, Topic},
    util::{sort, text::intern},
};

/// The version of a shard that has ended by itself, and that of one with a [`Remainder`].
const COMPLETE_VERSION: u64 = 1;
const PARTIAL_VERSION: u64 = 2;

/// A message names a setting that is longer than this without its values.
const MAX_SHOWN_BYTES: usize = 100;

/// The setting of an identity that holds the date of its seeds.
pub const DATE_SETTING: &str = "date";

/// The name of each topic in a file.
const TOPICS: [(&str, Topic); 5] = [
    ("operation", Topic::Operation),
    ("fault", Topic::Fault),
    ("message", Topic::Message),
    ("note", Topic::Note),
    ("event", Topic::Event),
];

/// Everything besides the seed that determines a run. Shards merge only if their identities are equal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The code that ran, usually [`build_id`](super::build_id).
    pub build: String,
    /// The options that affect scenarios or verdicts, by name.
    pub settings: BTreeMap<String, String>,
}

impl Identity {
    /// Describes the dates of two identities, if they differ. Other settings follow from the date, so it is the one to report.
    pub fn date_difference(&self, other: &Self) -> Option<String> {
        let date_of = |identity: &Self| identity.settings.get(DATE_SETTING)?.parse::<Date>().ok();
        let ours = date_of(self)?;
        let theirs = date_of(other)?;
        (ours != theirs).then(|| {
            format!("the date differs ({ours} and {theirs}), so give each command of the sweep the same --date")
        })
    }
}

/// The description of a shard and its sweep.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) shard: Shard,
    from: u64,
    seeds: u64,
    stop_at_first: bool,
    pub(super) identity: Identity,
}

impl Header {
    pub(super) fn new(shard: Shard, whole: &Sweep, identity: &Identity) -> Self {
        let Sweep { from, seeds, stop_at_first, jobs: _, logs: _ } = *whole;
        Self { shard, from, seeds, stop_at_first, identity: identity.clone() }
    }

    pub(super) fn sweep(&self) -> Sweep {
        let Self { from, seeds, stop_at_first, .. } = *self;
        Sweep { from, seeds, stop_at_first, jobs: 1, logs: None }
    }

    /// Describes the first difference that makes `other` a shard of another sweep.
    pub(super) fn difference(&self, other: &Self) -> Option<String> {
        let fields = |header: &Self| {
            [
                ("the build", header.identity.build.clone()),
                ("the number of shards", header.shard.count().to_string()),
                ("the first seed", header.from.to_string()),
                ("the number of seeds", header.seeds.to_string()),
                ("stop-at-first", header.stop_at_first.to_string()),
            ]
        };
        let mut pairs = fields(self).into_iter().zip(fields(other));
        if let Some(((name, ours), (_, theirs))) = pairs.find(|(ours, theirs)| ours != theirs) {
            return Some(format!("{name} differs ({ours} and {theirs})"));
        }

        if let Some(difference) = self.identity.date_difference(&other.identity) {
            return Some(difference);
        }

        let ours = &self.identity.settings;
        let theirs = &other.identity.settings;
        let name =
            ours.keys().chain(theirs.keys()).find(|name| ours.get(*name) != theirs.get(*name))?;
        let [ours, theirs] =
            [ours, theirs].map(|all| all.get(name).map_or("unset", String::as_str));
        if ours.len().max(theirs.len()) > MAX_SHOWN_BYTES {
            return Some(format!("the setting {name} differs"));
        }
        Some(format!("the setting {name} differs ({ours} and {theirs})"))
    }
}

#[derive(Serialize, Deserialize)]
struct Envelope<C> {
    shard_format: u64,
    checksum: String,
    contents: C,
}

/// The one field that every version has.
#[derive(Deserialize)]
struct Version {
    shard_format: u64,
}

/// A shard's header and results.
#[derive(Serialize, Deserialize)]
pub(super) struct Contents {
    pub(super) header: Header,
    seeds_run: u64,
    failed: Vec<Failure>,
    counters: BTreeMap<String, Counts>,
    checks: Counts,
    events: u64,
    log_hash: u64,
    simulated_us: u64,
    /// The seed, and its time to converge in microseconds.
    slowest: Option<(u64, u64)>,
    cpu_us: u64,
    wall_us: u64,
    pair_coverage: Snapshot,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) remainder: Option<Remainder>,
}

/// The state from which a shard that has work left continues.
#[derive(Serialize, Deserialize)]
pub(super) struct Remainder {
    pub(super) finished: Offsets,
    /// Whether its time budget has ended it. Otherwise it was interrupted, or is still running.
    pub(super) is_out_of_time: bool,
}

type Counts = BTreeMap<String, u64>;

impl Contents {
    pub(super) fn new(header: Header, swept: &SweepResult) -> Self {
        let owned = |(name, count): (&str, u64)| (name.to_string(), count);
        let topic =
            |(name, topic): (&str, _)| (name.into(), sort::map(swept.tally.of(topic).map(owned)));
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);

        Self {
            header,
            seeds_run: swept.seeds,
            failed: swept.failed.iter().map(Failure::new).collect(),
            counters: TOPICS.map(topic).into(),
            checks: sort::map(swept.tally.checks().map(owned)),
            events: swept.events,
            log_hash: swept.hash,
            simulated_us: swept.simulated_us,
            slowest: swept.slowest,
            cpu_us: micros(swept.cpu),
            wall_us: micros(swept.wall),
            pair_coverage: swept.novelty.snapshot(),
            remainder: None,
        }
    }

    pub(super) fn encode(&self) -> String {
        let version = if self.remainder.is_some() { PARTIAL_VERSION } else { COMPLETE_VERSION };
        let envelope =
            Envelope { shard_format: version, checksum: self.checksum(), contents: self };
        serde_json::to_string(&envelope).expect("all keys are strings") + "\n"
    }

    pub(super) fn decode(path: &Path, bytes: &[u8]) -> Result<Self, ShardError> {
        let damaged = |reason| ShardError::Damaged { path: path.into(), reason };
        let invalid = |error: serde_json::Error| {
            if error.is_eof() {
                ShardError::Truncated { path: path.into() }
            } else {
                damaged(error.to_string())
            }
        };

        // Skip a byte order mark, and read the version alone: the rest may have another form in another version.
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
        let Version { shard_format: version } = serde_json::from_slice(bytes).map_err(invalid)?;
        if ![COMPLETE_VERSION, PARTIAL_VERSION].contains(&version) {
            return Err(ShardError::Version { path: path.into(), version });
        }

        let envelope: Envelope<Self> = serde_json::from_slice(bytes).map_err(invalid)?;
        if envelope.checksum != envelope.contents.checksum() {
            return Err(damaged("its checksum does not match, so it was changed".into()));
        }
        Ok(envelope.contents)
    }

    fn checksum(&self) -> String {
        format!("{:016x}", xxh3_64(&serde_json::to_vec(self).expect("all keys are strings")))
    }

    /// Returns the sum of all numbers that a merge adds up. It bounds each total.
    pub(super) fn magnitude(&self) -> u128 {
        let counts = self.counters.values().chain([&self.checks]).flat_map(Counts::values).copied();
        let totals =
            [self.seeds_run, self.events, self.simulated_us, self.cpu_us, self.pair_coverage.runs];
        counts.chain(totals).map(u128::from).sum()
    }

    pub(super) fn into_swept(self) -> Result<SweepResult, &'static str> {
        let mut tally = Tally::default();
        for (topic, counts) in self.counters {
            let known = TOPICS.iter().find(|(name, _)| *name == topic);
            let (_, topic) = known.ok_or("it has an unknown kind of counter")?;
            for (name, count) in counts {
                tally.add_many(*topic, name, count);
            }
        }
        for (name, count) in self.checks {
            tally.add_checks(name, count);
        }

        Ok(SweepResult {
            seeds: self.seeds_run,
            failed: self.failed.into_iter().map(Failure::into_failed).collect(),
            tally,
            novelty: Novelty::restore(self.pair_coverage).ok_or("its pair coverage is invalid")?,
            events: self.events,
            hash: self.log_hash,
            simulated_us: self.simulated_us,
            slowest: self.slowest,
            cpu: Duration::from_micros(self.cpu_us),
            wall: Duration::from_micros(self.wall_us),
        })
    }
}

#[derive(Serialize, Deserialize)]
struct Failure {
    seed: u64,
    property: String,
    what: String,
    key: Option<String>,
    operations: Vec<usize>,
    also: Vec<String>,
}

impl Failure {
    fn new(failed: &Failed) -> Self {
        let Violation { property, what, key, operations, also } = failed.violation.clone();
        let also = also.into_iter().map(String::from).collect();
        Self { seed: failed.seed, property: property.into(), what, key, operations, also }
    }

    fn into_failed(self) -> Failed {
        let Self { seed, property, what, key, operations, also } = self;
        let property = intern(property);
        let also = also.into_iter().map(intern).collect();
        Failed { seed, violation: Violation { property, what, key, operations, also } }
    }
}
