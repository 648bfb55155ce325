//! P8 Write ALL then read ONE, and the reverse, see each other on an unchanged ring. What is true of ONE is true of SESSION.

use harness::violation::Violation;
use kv::core::quorum::Level;

use crate::{
    properties::{
        Property,
        observations::{missed, reads, stale_read, writes},
    },
    system::history::History,
};

/// Looks at reads at ONE and SESSION after writes at ALL, and at reads at ALL after writes at these.
pub fn check(history: &History, ring_changes: bool) -> Result<(), Violation> {
    if ring_changes {
        return Ok(());
    }
    for (key, places) in history.by_key() {
        let is_all = |level: Level| level == Level::All;
        // What a majority answered is P3's.
        let is_less = |level: Level| !level.is_majority();
        let ways: [[&dyn Fn(Level) -> bool; 2]; 2] = [[&is_all, &is_less], [&is_less, &is_all]];
        for [written, read] in ways {
            let seen = writes(history, places, written);
            let reads = reads(history, places, read);
            if let Some((read, seen)) = stale_read(history, seen, &reads) {
                return Err(missed(Property::P8, key, read, &seen, history));
            }
        }
    }
    Ok(())
}
