//! Vitals: the load and lag of this node, which it reports to its peers.
//!
//! Peers use them for the *capacity rule*: a ring change may start only if the members have the memory for it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::readiness;
use crate::server::{
    cluster::capacity::own_report,
    shared::{
        memory_limit::{bytes_without_hints, largest_record},
        status::Vitals,
    },
    state::Server,
};

/// The interval at which the vitals are measured if nothing urgent changes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between checks for changes that cannot wait for the next refresh.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The dataset's size is published early once it has changed by more than its limit divided by this.
const DATASET_RESOLUTION: u64 = 64;

/// Measures this node's vitals.
pub fn measure(server: &Server) -> Vitals {
    let node = &server.node;
    // Read the epoch before the lag, so that the slot counts are of this ring or a later one.
    let epoch = node.oldest_epoch().0;
    let lag = node.lag();

    let commands_per_second = server.process.rate.per_second();
    let (records, _live) = node.counts();
    let dataset_bytes = bytes_without_hints(node);
    let (undelivered_hints, _) = node.hints();

    Vitals {
        epoch,
        commands_per_second,
        records: records as u64,
        dataset_bytes,
        max_memory: server.process.max_memory,
        records_behind: lag.records_behind,
        peers_to_compare: lag.peers_to_compare.len() as u64,
        hints: undelivered_hints as u64,
        slots_to_pull: lag.slots_to_pull as u64,
        slots_to_hand_over: lag.slots_to_hand_over as u64,
        largest_record: largest_record(node),
    }
}

/// Keeps the vitals that peers receive up to date. Never returns.
pub async fn publish(server: Arc<Server>) {
    loop {
        let vitals = measure(&server);

        server.vitals.send_if_modified(|last| {
            let has_changed = *last != vitals;
            *last = vitals;
            has_changed
        });

        // Called for its side effect: the check records that the node has caught up. That must happen even if no
        // readiness probe arrives at the right moment.
        let _ = readiness::check(&server.process);

        // Wait for the next refresh, or until the published vitals would mislead peers.
        let published = Instant::now();
        tokio::time::sleep(POLL_INTERVAL).await;
        while !fires!(REFRESH_INTERVAL, published.elapsed() >= REFRESH_INTERVAL)
            && !is_outdated(&server, &vitals)
        {
            tokio::time::sleep(POLL_INTERVAL).await;
            fires!(POLL_INTERVAL);
        }
    }
}

/// Returns whether peers that apply the capacity rule to these vitals would be misled.
fn is_outdated(server: &Server, published: &Vitals) -> bool {
    let current = own_report(server);
    let size_change = current.bytes.abs_diff(published.dataset_bytes);
    let has_limit = current.limit > 0;
    let has_changed_size = has_limit && size_change > current.limit / DATASET_RESOLUTION;

    let has_dropped_slots = published.slots_to_hand_over > 0 && current.slots_to_hand_over == 0;
    let has_new_ring = current.epoch.0 != published.epoch;
    has_new_ring || has_dropped_slots || has_changed_size
}
