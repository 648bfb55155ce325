//! What owners say of a key when some of them may have forgotten that it was deleted.

use crate::core::{record::Version, time::Timestamp};

/// What an owner says of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heard {
    /// Whether it is an owner already, or one of those that stay.
    pub(crate) is_old: bool,
    /// What it holds.
    pub(crate) version: Option<Version>,
    /// Where it holds nothing: the key may have been deleted by a tombstone up to this timestamp, which was collected.
    pub(crate) horizon: Timestamp,
}

/// Whose version is the newest.
///
/// A node that is to be an owner may hold something of before that was deleted since, by a tombstone that the old
/// owners have collected. So what it holds does not count if it is as old as what an old owner may have collected. If
/// a majority ever had it, an old owner that answers has it too.
pub(crate) fn newest(all: impl Iterator<Item = Heard> + Clone) -> Option<usize> {
    let horizon = forgotten_upto(all.clone().filter(|heard| heard.is_old)).unwrap_or_default();
    let counts =
        |heard: &Heard| heard.version.filter(|version| heard.is_old || version.timestamp > horizon);
    let versions = all.enumerate().filter_map(|(place, heard)| Some((counts(&heard)?, place)));
    versions.max().map(|(_, place)| place)
}

/// Whether a value of this version may have been deleted, and how late the tombstone was at most.
///
/// Some owner answered that it has nothing. It may have forgotten a tombstone by then, which all owners had before: also
/// the one whose value this is, if it answered earlier. Whoever is asked from now on and still has the value shows that
/// there was no such tombstone.
pub(crate) fn doubt(all: impl Iterator<Item = Heard>, value: Version) -> Option<Timestamp> {
    forgotten_upto(all).filter(|horizon| value.timestamp <= *horizon)
}

/// How late a tombstone may have been that one of those who have nothing has forgotten.
fn forgotten_upto(all: impl Iterator<Item = Heard>) -> Option<Timestamp> {
    all.filter(|heard| heard.version.is_none()).map(|heard| heard.horizon).max()
}
