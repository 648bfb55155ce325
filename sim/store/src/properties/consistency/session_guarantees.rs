//! P7 session-guarantees: read-your-writes and monotonic reads. A read at SESSION returns a version no older than any
//! that its client wrote or read before, or it fails.

use std::collections::BTreeMap;

use kv::core::quorum::Level;
use sim_engine::{Violation, low_level::run::clients::AUDITOR};

use crate::{
    properties::{
        Property,
        catalog::Guarantee,
        observations::{Seen, missed, reads, stale_read},
    },
    system::{history::History, version},
};

/// Checks each client's reads at SESSION.
pub fn check(history: &History) -> Result<(), Violation> {
    for (key, indices) in history.by_key() {
        let mut by_client: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
        // The auditor keeps no session state: each of its requests is a separate session.
        for index in indices.iter().copied().filter(|index| history[*index].client != AUDITOR) {
            by_client.entry(history[index].client).or_default().push(index);
        }

        for indices in by_client.into_values() {
            let ended = |index: &usize| {
                let op = &history[*index];
                Some((op.returned?, version(op)?, *index))
            };
            let seen: Vec<Seen> = indices.iter().filter_map(ended).collect();

            let reads = reads(history, &indices, |level| level == Level::Session);
            Guarantee::SessionGuarantees.count_checks(reads.len());
            if let Some((read, seen)) = stale_read(history, seen, &reads) {
                return Err(missed(Property::P7, key, read, &seen, history));
            }
        }
    }
    Ok(())
}
