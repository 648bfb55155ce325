//! A shard's record of the last time that the clocks were set back. It is journaled, so that a restart keeps it.
//!
//! The high-water mark alone would resume the hybrid time where the process stopped. But a lead shrinks at a fixed rate,
//! so the wall clock time at which it ends gives the lead at any time, also after a downtime.
//!
//! A step forward of all clocks while the node is down looks like downtime. So a correction counts
//! only after a downtime of up to a day, which also bounds the lead that such a step can leave.

use serde::{Deserialize, Serialize};

use crate::core::{
    elapsed::SLOWDOWN,
    env::EncodedItem,
    env::Entry,
    time::{Deadline, Micros, Timestamp},
};

/// A correction of the clocks, whose lead has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Correction {
    /// The wall clock time at which the lead ends, in microseconds since the Unix epoch. It may be beyond any timestamp.
    lead_ends_at_us: u64,
    /// The hybrid time at which the shard noticed the correction. No wall clock has been further ahead, within the tolerance
    /// of a lead.
    noticed_at: Timestamp,
}

impl Correction {
    /// Describes a correction that is noticed at the wall clock time `now`.
    pub(crate) fn new(now: Timestamp, lead: Micros) -> Self {
        let lead_ends_at_us = now.micros() + lead.0 * SLOWDOWN;
        Self { lead_ends_at_us, noticed_at: now.plus(lead) }
    }

    /// Returns the same correction with a more exact lead. A higher one shows that some clock was further ahead.
    pub(crate) fn with_lead(self, now: Timestamp, lead: Micros) -> Self {
        let rise = Micros(lead.0.saturating_sub(self.lead_at(now).0));
        Self { noticed_at: self.noticed_at.plus(rise), ..Self::new(now, lead) }
    }

    /// Returns the lead at a wall clock time.
    pub(crate) fn lead_at(self, now: Timestamp) -> Micros {
        Micros(self.lead_ends_at_us.saturating_sub(now.micros()) / SLOWDOWN)
    }

    /// Returns whether the wrong clocks may have expired a value with this version and expiry time on another replica.
    pub(crate) fn may_have_expired(
        self,
        written_at: Timestamp,
        expiry: Deadline,
        tolerance: Micros,
    ) -> bool {
        // A write after the correction has its version from the hybrid time, and its expiry time from the wall clock.
        let version_less_tolerance = written_at.micros().saturating_sub(tolerance.0);
        let is_written_later = written_at > self.noticed_at
            && expiry.has_passed(Timestamp::from_micros(version_less_tolerance));
        expiry.has_passed(self.noticed_at.plus(tolerance)) && !is_written_later
    }

    /// Encodes a correction for the journal. `None` records that the lead has ended.
    pub(crate) fn to_entry(correction: Option<Self>) -> Entry {
        Entry::Correction(EncodedItem::new(&correction))
    }

    /// Returns the correction of an entry, unless that is of another kind or records the end of a lead.
    pub(crate) fn from_entry(entry: &Entry) -> Option<Self> {
        let Entry::Correction(content) = entry else { return None };
        content.decode().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_micros(seconds * SECOND)
    }

    #[test]
    fn lead_shrinks_by_an_eighth_of_the_wall_clock_time() {
        let correction = Correction::new(at(1_000), Micros(100 * SECOND));
        let leads = [1_000, 1_400, 1_800, 9_000].map(|now| correction.lead_at(at(now)).0 / SECOND);
        assert_eq!(leads, [100, 50, 0, 0]);
    }

    #[test]
    fn only_values_from_before_the_correction_may_have_expired_early() {
        let correction = Correction::new(at(1_000), Micros(100 * SECOND));
        let may_have_expired = |written: u64, expiry: u64| {
            let expiry = (expiry * 1_000).try_into().unwrap();
            correction.may_have_expired(at(written), expiry, Micros(SECOND))
        };

        assert!(may_have_expired(900, 1_050), "written before the error");
        assert!(may_have_expired(1_090, 1_095), "written during the error");
        assert!(!may_have_expired(900, 1_200), "no clock has reached its expiry time");
        assert!(!may_have_expired(1_110, 1_050), "written after the correction");
    }

    #[test]
    fn journal_entry_round_trips() {
        for correction in [None, Some(Correction::new(at(1_000), Micros(SECOND)))] {
            assert_eq!(Correction::from_entry(&Correction::to_entry(correction)), correction);
        }
    }
}
