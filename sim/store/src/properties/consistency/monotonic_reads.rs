//! P4 monotonic-reads: a quorum read returns a version no older than any earlier quorum read did, across all clients.

use sim_engine::Violation;

use crate::{
    properties::{
        Property,
        catalog::Guarantee,
        observations::{Seen, is_quorum, missed, reads, stale_read},
    },
    system::{found_at, history::History},
};

/// Checks all reads at QUORUM and above.
pub fn check(history: &History) -> Result<(), Violation> {
    for (key, indices) in history.by_key() {
        let reads = reads(history, indices, is_quorum);
        Guarantee::MonotonicReads.count_checks(reads.len());

        let seen: Vec<Seen> = reads
            .iter()
            .filter_map(|index| {
                let (at, record) = found_at(&history[*index])?;
                record.map(|record| (at, record.version, *index))
            })
            .collect();

        if let Some((read, seen)) = stale_read(history, seen, &reads) {
            return Err(missed(Property::P4, key, read, &seen, history));
        }
    }
    Ok(())
}
