//! The exemptions of the checks: the circumstances in which a check passes although its rule may not hold.
//!
//! A broad exemption hides bugs, so a sweep counts the runs that take each.

use std::cell::Cell;

use sim_engine::low_level::tally::{Tally, Topic};
use strum::VariantArray;

/// A reason not to apply a rule.
#[derive(Clone, Copy, Debug, VariantArray)]
pub(crate) enum Exemption {
    /// P14, P16 and P17 need a bound on clock drift.
    NoDriftBound,
    /// P14, P16 and P17 allow for the lead that versions have after all clocks were ahead.
    LeadOfVersions,
    /// P14 and P17 cannot know what a clock read before it jumped.
    ClockJustJumped,
    /// P14 expects the journal to expose a clock only if no other is wrong.
    SeveralWrongClocks,
    /// P16 expects a later write to win only if its coordinator has the right time, and any lead of the others.
    UnsharedTime,
    /// P1 lets one replica expire a value some seconds before another.
    ExpiryInProgress,
    /// P1 and P10 let replicas acknowledge a delete or an expired value below their GC horizon without storing it.
    WriteBelowHorizon,
    /// P8 does not hold across a ring change.
    OverlapAcrossChange,
    /// P18 lets a scan return or omit a value with a TTL.
    ScanOfExpiringValue,
}

thread_local! {
    /// One bit for each exemption that the run on this thread has taken.
    static TAKEN: Cell<u32> = const { Cell::new(0) };
}

impl Exemption {
    /// Records that a check has taken this exemption.
    pub(crate) fn take(self) {
        TAKEN.set(TAKEN.get() | self.bit());
    }

    fn bit(self) -> u32 {
        1 << self as u32
    }
}

/// Adds the exemptions that this thread has taken to a tally, and resets them.
pub(crate) fn drain_into(tally: &mut Tally) {
    let taken = TAKEN.take();
    for exemption in Exemption::VARIANTS.iter().filter(|exemption| taken & exemption.bit() != 0) {
        tally.add(Topic::Event, format!("exemption {exemption:?}"));
    }
}
