//! The majority vote of the established members' clocks on this node's clock.
//!
//! Any majority includes a correct clock, as long as only a minority is wrong. So a time that a majority has reached has
//! truly passed. The median of the clocks that happen to be measured proves nothing, because those may be the minority.

use std::cmp::Reverse;

/// The measured clocks of the established members. Each is an offset from this node's clock, in microseconds.
pub(super) struct ClockVotes {
    /// The latest clock comes first.
    offsets: Vec<i64>,
    /// The number of clocks that make a majority, of all established members and not only of the measured ones.
    majority: usize,
}

impl ClockVotes {
    pub(super) fn new(offsets: impl Iterator<Item = i64>, majority: usize) -> Self {
        let mut offsets = Vec::from_iter(offsets);
        offsets.sort_unstable_by_key(|offset| Reverse(*offset));
        Self { offsets, majority }
    }

    /// Returns the votes of some of these clocks. The others are known to be wrong, so fewer make a majority.
    pub(super) fn among(&self, offsets: impl Iterator<Item = i64>) -> Self {
        let remaining = Self::new(offsets, self.majority);
        let excluded = self.offsets.len() - remaining.offsets.len();
        Self { majority: self.majority.saturating_sub(excluded).max(1), ..remaining }
    }

    /// Returns the lower median, so that of two clocks the one that is ahead is distrusted.
    pub(super) fn median(&self) -> Option<i64> {
        self.offsets.get(self.offsets.len() / 2).copied()
    }

    /// Returns the latest time that a majority has reached, unless too few clocks are measured.
    pub(super) fn reached(&self) -> Option<i64> {
        self.offsets.get(self.majority - 1).copied()
    }

    /// Returns whether a majority is within `tolerance` of the clock with this offset.
    pub(super) fn agree_with(&self, offset: i64, tolerance: u64) -> bool {
        let near = self.offsets.iter().filter(|other| other.abs_diff(offset) <= tolerance);
        near.count() >= self.majority
    }
}
