//! P7 session-guarantees: read-your-writes and monotonic reads. A read at SESSION returns a version no older than any
//! that its client wrote or read before, or it fails.

use std::collections::BTreeMap;

use harness::{run::clients::AUDITOR, violation::Violation};
use kv::core::quorum::Level;

use crate::{
    properties::{
        Property,
        catalog::count_checks,
        observations::{Seen, missed, reads, stale_read},
    },
    system::{history::History, version},
};

/// Checks each client's reads at SESSION.
pub fn check(history: &History) -> Result<(), Violation> {
    for (key, places) in history.by_key() {
        let mut by_client: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
        // The auditor keeps no session state: each of its requests is a separate session.
        for place in places.iter().copied().filter(|place| history[*place].client != AUDITOR) {
            by_client.entry(history[place].client).or_default().push(place);
        }
        for places in by_client.into_values() {
            let ended = |place: &usize| {
                let done = &history[*place];
                Some((done.returned?, version(done)?, *place))
            };
            let seen: Vec<Seen> = places.iter().filter_map(ended).collect();
            let reads = reads(history, &places, |level| level == Level::Session);
            count_checks(7, reads.len());
            if let Some((read, seen)) = stale_read(history, seen, &reads) {
                return Err(missed(Property::P7, key, read, &seen, history));
            }
        }
    }
    Ok(())
}
