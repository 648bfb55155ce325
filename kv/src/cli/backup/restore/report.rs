//! The report of a restore: record counts by outcome.

use serde_json::{Value, json};
use strum::EnumCount;

use crate::core::record::Record;

/// The outcome of restoring one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumCount)]
pub enum Outcome {
    /// The key reads as it does in the backup.
    Applied,
    /// The record is a value that has expired since the backup, and the key has no other.
    Expired,
    /// The key has no value: it was deleted after the backup, or a newer value expired.
    SupersededByDelete,
    /// The key has a newer value.
    SupersededByValue,
    /// The record was superseded, and its value was written as a new write.
    Rewritten,
    /// The cluster rejected the record's version: it predates purged tombstones, or is ahead of the clocks.
    Rejected,
    /// The cluster rejected the record's version, and the record was written as a new write.
    RejectedAndRewritten,
}

const RESTORED: [Outcome; 3] =
    [Outcome::Applied, Outcome::Rewritten, Outcome::RejectedAndRewritten];
const SUPERSEDED: [Outcome; 2] = [Outcome::SupersededByDelete, Outcome::SupersededByValue];

/// The explanation of each outcome that is not the expected one.
const EXPLANATIONS: [(Outcome, &str); 6] = [
    (Outcome::Rewritten, "restored records were superseded, and were written as new writes"),
    (
        Outcome::RejectedAndRewritten,
        "restored records were written as new writes: they predate purged tombstones, or are from the future",
    ),
    (Outcome::Expired, "records NOT restored: their values have expired"),
    (
        Outcome::SupersededByDelete,
        "records NOT restored: their keys were deleted after the backup; --undelete brings them back",
    ),
    (
        Outcome::SupersededByValue,
        "records NOT restored: their keys have newer values; --overwrite replaces those where the backup has a value",
    ),
    (
        Outcome::Rejected,
        "records NOT restored: they predate purged tombstones, so their keys may have been deleted, or they are from the \
         future; --as-new-writes writes them anyway",
    ),
];

/// Counts by outcome.
#[derive(Debug, Default)]
pub struct Report {
    records: [u64; Outcome::COUNT],
    /// The same counts, without tombstones.
    values: [u64; Outcome::COUNT],
}

impl Report {
    pub fn count(&mut self, record: &Record, outcome: Outcome) {
        self.records[outcome as usize] += 1;
        self.values[outcome as usize] += u64::from(record.value.is_some());
    }

    /// Returns the number of records that have an outcome.
    pub fn total(&self) -> u64 {
        self.records.iter().sum()
    }

    /// Returns the number of records that took effect.
    pub fn restored(&self) -> u64 {
        sum(&self.records, &RESTORED)
    }

    /// Returns whether the cluster accepted every record. A superseded record is not a failure, because a restore is a
    /// merge.
    pub fn is_complete(&self) -> bool {
        self.records[Outcome::Rejected as usize] == 0
    }

    pub fn json(&self, cluster: &str, as_new_writes: bool) -> Value {
        let accepted = [&RESTORED[..], &SUPERSEDED, &[Outcome::Expired]].concat();
        let records = |outcomes: &[Outcome]| sum(&self.records, outcomes);
        json!({
            "cluster": cluster,
            "anew": as_new_writes,
            "records": records(&accepted),
            "values": sum(&self.values, &accepted),
            "too_late": records(&[Outcome::Rejected, Outcome::RejectedAndRewritten]),
            "restored": self.restored(),
            "rewritten": records(&[Outcome::Rewritten, Outcome::RejectedAndRewritten]),
            "expired": records(&[Outcome::Expired]),
            "superseded": records(&SUPERSEDED),
            "superseded_by_delete": records(&[Outcome::SupersededByDelete]),
        })
    }

    pub fn text(&self) -> String {
        let records = self.restored();
        let values = sum(&self.values, &RESTORED);
        let mut lines = vec![format!("{records} records restored ({values} values)")];
        for (outcome, explanation) in EXPLANATIONS {
            let count = self.records[outcome as usize];
            lines.extend((count > 0).then(|| format!("{count} {explanation}")));
        }
        lines.join("\n")
    }
}

fn sum(counts: &[u64], outcomes: &[Outcome]) -> u64 {
    outcomes.iter().map(|outcome| counts[*outcome as usize]).sum()
}
