//! Times that are known only within bounds, as on a cluster whose clocks differ.

use crate::syntax::Failure;

/// A Unix time in milliseconds, within inclusive bounds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time {
    /// The earliest that it can be.
    pub min: i64,
    /// The latest that it can be.
    pub max: i64,
}

impl Time {
    pub(crate) const EPOCH: Self = Self::exactly(0);

    pub(crate) const fn exactly(ms: i64) -> Self {
        Self { min: ms, max: ms }
    }

    pub(crate) fn is_exact(self) -> bool {
        self.min == self.max
    }

    pub(crate) fn checked_add(self, ms: i64) -> Option<Self> {
        Some(Self { min: self.min.checked_add(ms)?, max: self.max.checked_add(ms)? })
    }

    /// Returns whether it is earlier than `other` wherever the two lie within their bounds.
    pub fn is_surely_before(self, other: Self) -> bool {
        self.max < other.min
    }

    pub(crate) fn is_before(self, other: Self) -> Result<bool, Failure> {
        let is_certain = self.is_surely_before(other);
        let is_possible = self.min < other.max;
        if is_certain == is_possible { Ok(is_certain) } else { Err(Failure::Undecidable) }
    }
}
