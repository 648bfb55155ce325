//! P8 one-all-overlap: while the ring is unchanged, a read at ONE sees a write at ALL, and a read at ALL sees a write
//! at ONE. SESSION counts as ONE.

use kv::core::quorum::Level;
use sim_engine::Violation;

use crate::{
    exemptions::Exemption,
    properties::{
        Property,
        catalog::Guarantee,
        observations::{missed, reads, stale_read, writes},
    },
    system::history::History,
};

/// Checks reads at ONE and SESSION against writes at ALL, and the reverse.
pub fn check(history: &History, ring_changes: bool) -> Result<(), Violation> {
    if ring_changes {
        Exemption::OverlapAcrossChange.take();
        return Ok(());
    }

    let is_all = |level: Level| level == Level::All;
    // P3 covers the majority levels.
    let is_below_quorum = |level: Level| !level.is_majority();
    let level_pairs: [[&dyn Fn(Level) -> bool; 2]; 2] =
        [[&is_all, &is_below_quorum], [&is_below_quorum, &is_all]];

    for (key, indices) in history.by_key() {
        for [written, read] in level_pairs {
            let seen = writes(history, indices, written);
            let reads = reads(history, indices, read);
            Guarantee::OneAllOverlap.count_checks(reads.len());
            if let Some((read, seen)) = stale_read(history, seen, &reads) {
                return Err(missed(Property::P8, key, read, &seen, history));
            }
        }
    }
    Ok(())
}
