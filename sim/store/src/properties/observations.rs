//! Helpers shared by the checkers: selection of reads and writes, and detection of stale reads.
//!
//! An operation is identified by its index in the history, which [`Begun`] calls its `place`.

use kv::core::{quorum::Level, record::Version};
use sim_engine::{
    Violation,
    low_level::order::{self, overtaken},
};

use super::Property;
use crate::{
    system::{Done, found_at, version, written_at},
    text::versions::format_version,
};

/// A completed operation that later ones must observe: its completion time, version and history index.
pub type Seen = order::CompletedVersion<Version>;
/// A started operation, with the version that it returned.
pub type Begun = order::StartedOperation<Version>;

/// A violation without its property and key.
pub(super) struct Anomaly {
    message: String,
    /// The history indices of the operations that show it.
    witnesses: Vec<usize>,
}

impl Anomaly {
    pub(super) fn new(message: String, witnesses: &[usize]) -> Self {
        Self { message, witnesses: witnesses.to_vec() }
    }

    pub(super) fn into_violation(self, property: impl Into<&'static str>, key: &str) -> Violation {
        Violation::new(property, self.message).shown_by(key, &self.witnesses)
    }
}

/// Finds a read that started after one of `seen` completed and returned an older version.
/// Returns the read's index, and the operation that it has missed.
pub fn stale_read(history: &[Done], seen: Vec<Seen>, reads: &[usize]) -> Option<(usize, Seen)> {
    let begun = |index: &usize| {
        let op = &history[*index];
        Begun { at: op.invoked, version: version(op), place: *index, is_write: false }
    };
    let (read, seen) = overtaken(seen, reads.iter().map(begun).collect())?;
    Some((read.place, seen))
}

/// Returns the acknowledged writes among the given operations whose level matches.
pub fn writes(history: &[Done], indices: &[usize], level: impl Fn(Level) -> bool) -> Vec<Seen> {
    let mut acknowledged = Vec::new();
    for &index in indices {
        let op = &history[index];
        if level(op.action.level())
            && let Some((completed_at, version)) = written_at(op)
        {
            acknowledged.push((completed_at, version, index));
        }
    }
    acknowledged
}

/// Returns the history indices of the successful reads among the given operations whose level matches.
pub fn reads(history: &[Done], indices: &[usize], level: impl Fn(Level) -> bool) -> Vec<usize> {
    let of_level = indices.iter().copied().filter(|index| level(history[*index].action.level()));
    of_level.filter(|index| found_at(&history[*index]).is_some()).collect()
}

/// Returns whether a level is QUORUM or stronger.
pub fn is_quorum(level: Level) -> bool {
    level.is_majority()
}

/// Builds the violation for a stale read.
pub fn missed(
    property: Property,
    key: &str,
    read: usize,
    seen: &Seen,
    history: &[Done],
) -> Violation {
    let (_completed_at, missed_version, other) = seen;
    let missed = format_version(*missed_version);
    let found = format_version(version(&history[read]));
    let message = format!(
        "stale read: op {other} completed with {missed}; op {read} started later and returned {found}"
    );
    Violation::new(property, message).shown_by(key, &[*other, read])
}
