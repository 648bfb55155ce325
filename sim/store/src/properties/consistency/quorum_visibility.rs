//! P3 quorum-visibility: a quorum read returns every quorum write that was acknowledged before the read started, or a
//! newer one.

use sim_engine::Violation;

use crate::{
    properties::{
        Property,
        catalog::Guarantee,
        observations::{is_quorum, missed, reads, stale_read, writes},
    },
    system::history::History,
};

/// Checks all reads at QUORUM and above.
pub fn check(history: &History) -> Result<(), Violation> {
    for (key, indices) in history.by_key() {
        let seen = writes(history, indices, is_quorum);
        let reads = reads(history, indices, is_quorum);
        Guarantee::QuorumVisibility.count_checks(reads.len());
        if let Some((read, seen)) = stale_read(history, seen, &reads) {
            return Err(missed(Property::P3, key, read, &seen, history));
        }
    }
    Ok(())
}
