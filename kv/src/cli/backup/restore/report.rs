//! The report of a restore: record counts by outcome, and the keys that are not restored.

use std::fmt;

use serde_json::{Value, json};
use strum::EnumCount;

use crate::{
    cli::client::omissions::{Omissions, keys, print_omission},
    core::{record::Record, types::Key},
};

/// The outcome of restoring one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, EnumCount)]
pub enum Outcome {
    /// The key reads as it does in the backup.
    Applied,
    /// The record is a value that has expired since the backup, and the key has no other.
    Expired,
    /// The key has no value: it was deleted after the backup, or a newer value expired.
    SupersededByDelete,
    /// The key has a newer value.
    SupersededByValue,
    /// The record is the result of a conditional write, and has lost to a higher version that may be older.
    Undecided,
    /// The backup has no value for the key, and the cluster has one. It stays, like a key that the backup lacks.
    Recreated,
    /// The record was superseded, and its value was written as a new write.
    Rewritten,
    /// The cluster rejected the record's version: it predates purged tombstones, or is ahead of the clocks.
    Rejected,
    /// The cluster rejected the record's version, and the record was written as a new write.
    RejectedAndRewritten,
}

const RESTORED: [Outcome; 3] =
    [Outcome::Applied, Outcome::Rewritten, Outcome::RejectedAndRewritten];
const SUPERSEDED: [Outcome; 4] = [
    Outcome::SupersededByDelete,
    Outcome::SupersededByValue,
    Outcome::Undecided,
    Outcome::Recreated,
];

/// The outcomes that leave a key without the backup's value.
const OMITTED: [Outcome; 4] = [
    Outcome::SupersededByDelete,
    Outcome::SupersededByValue,
    Outcome::Undecided,
    Outcome::Rejected,
];

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Applied => "restored",
            Self::Expired => "expired since the backup",
            Self::SupersededByDelete => "deleted after the backup (--undelete brings them back)",
            Self::SupersededByValue => "with a newer value (--overwrite replaces it)",
            Self::Undecided => {
                "changed by a write that may be older than the backup's conditional one (--prefer backup replaces it)"
            }
            Self::Recreated => "had no value at the backup, and keep the one set since",
            Self::Rewritten => "superseded, and restored as new writes",
            Self::Rejected => {
                "older than purged tombstones, or from the future (--as-new-writes writes them anyway)"
            }
            Self::RejectedAndRewritten => {
                "older than purged tombstones or from the future, and restored as new writes"
            }
        })
    }
}

/// Counts by outcome.
#[derive(Default)]
pub struct Report {
    records: [u64; Outcome::COUNT],
    /// The same counts, without tombstones.
    values: [u64; Outcome::COUNT],
    omissions: Omissions<Outcome>,
    is_verbose: bool,
}

impl Report {
    pub fn new(is_verbose: bool) -> Self {
        Self { is_verbose, ..Self::default() }
    }

    pub fn count(&mut self, key: &Key, record: &Record, outcome: Outcome) {
        self.records[outcome as usize] += 1;
        self.values[outcome as usize] += u64::from(record.value.is_some());

        if OMITTED.contains(&outcome) {
            self.omissions.add(key.as_bytes(), outcome);
            if self.is_verbose {
                print_omission(key.as_bytes(), &outcome);
            }
        }
    }

    /// Returns the number of records that have an outcome.
    pub fn total(&self) -> u64 {
        self.records.iter().sum()
    }

    /// Returns the number of records that took effect.
    pub fn restored(&self) -> u64 {
        sum(&self.records, &RESTORED)
    }

    /// Returns whether no key is left out. If the cluster is preferred, superseded records are left out on request.
    pub fn is_complete(&self, prefers_cluster: bool) -> bool {
        self.omissions.reasons().all(|outcome| prefers_cluster && SUPERSEDED.contains(outcome))
    }

    pub fn json(&self, cluster: &str) -> Value {
        let accepted = [&RESTORED[..], &SUPERSEDED, &[Outcome::Expired]].concat();
        let records = |outcomes: &[Outcome]| sum(&self.records, outcomes);
        json!({
            "cluster": cluster,
            "records": records(&accepted),
            "values": sum(&self.values, &accepted),
            "too_late": records(&[Outcome::Rejected, Outcome::RejectedAndRewritten]),
            "restored": self.restored(),
            "rewritten": records(&[Outcome::Rewritten, Outcome::RejectedAndRewritten]),
            "expired": records(&[Outcome::Expired]),
            "superseded": records(&SUPERSEDED),
            "superseded_by_delete": records(&[Outcome::SupersededByDelete]),
            "skipped": self.omissions.count(),
            "skipped_by_reason": self.omissions.json(),
        })
    }

    pub fn text(&self, prefers_cluster: bool) -> String {
        let records = self.restored();
        let values = sum(&self.values, &RESTORED);
        let mut lines = vec![format!("{records} records restored ({values} values)")];
        for outcome in [
            Outcome::Rewritten,
            Outcome::RejectedAndRewritten,
            Outcome::Expired,
            Outcome::Recreated,
        ] {
            let count = self.records[outcome as usize];
            lines.extend((count > 0).then(|| format!("{} {outcome}", keys(count as usize))));
        }

        let omitted = self.omissions.count();
        if omitted > 0 {
            let advice = if prefers_cluster {
                ""
            } else {
                "; --prefer cluster accepts those that are superseded"
            };
            lines.push(format!("{} NOT restored{advice}", keys(omitted)));
            lines.extend(self.omissions.lines());
        }
        lines.join("\n")
    }
}

fn sum(counts: &[u64], outcomes: &[Outcome]) -> u64 {
    outcomes.iter().map(|outcome| counts[*outcome as usize]).sum()
}
