//! Health: whether this node can serve requests, as PING, INFO, CLUSTER and its peers report it.

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use crate::{
    core::{
        detector::Health,
        env::Failure,
        quorum::Level,
        ring::Ring,
        types::{NodeId, Slot},
    },
    node::sync::atomic::Ordering,
    server::{shared::status::Condition, state::Server},
};

/// The error for commands that need a node while none serves.
pub const LOADING: &str = "LOADING this node is starting, joining a cluster or shutting down; nothing was done; use another node, or retry";
/// Interval between refreshes of the status that peers receive.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The reason why a node cannot serve. It displays as the error reply to PING.
#[derive(Clone, Copy, Debug)]
pub enum Unhealthy {
    /// The node is starting, joining a cluster or shutting down.
    Loading,
    /// The data directory is lost.
    DirectoryLost,
    /// The node rejects every request, or every write, with this failure.
    Rejecting(Failure),
    /// No slot has enough reachable replicas for this level.
    NoQuorum(Level),
}

impl fmt::Display for Unhealthy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Loading => f.write_str(LOADING),
            Self::DirectoryLost => f.write_str(
                "BUSY the data directory is lost, and this node may hold the only copy of some keys; run `orrery backup` \
                 before stopping it",
            ),
            Self::Rejecting(failure) => failure.fmt(f),
            Self::NoQuorum(level) => write!(
                f,
                "UNAVAILABLE this node reaches too few replicas to serve any key at level {level}; try another node"
            ),
        }
    }
}

/// Checks that this node can serve some key at a level.
pub fn check(server: &Server, level: Level) -> Result<(), Unhealthy> {
    if !server.serves() {
        return Err(Unhealthy::Loading);
    }
    if server.has_lost_directory() {
        return Err(Unhealthy::DirectoryLost);
    }
    server.node.check_coordinator().map_err(Unhealthy::Rejecting)?;

    // One replica set with enough reachable members suffices.
    let ring = server.node.ring();
    let down = unreachable(server, &ring);
    if down.is_empty() || ring.owner_sets().any(|owners| level.is_met_without(owners, &down)) {
        Ok(())
    } else {
        Err(Unhealthy::NoQuorum(level))
    }
}

/// Returns this node's condition for clients that use the default levels.
pub fn condition(server: &Server) -> Condition {
    // The weaker level decides, so a node that can serve only reads or only writes still counts as healthy.
    let level = server.settings.default_read.weaker(server.settings.default_write);
    match check(server, level) {
        Ok(()) => Condition::Ok,
        Err(Unhealthy::Loading) => Condition::Loading,
        Err(Unhealthy::Rejecting(Failure::Paused)) => Condition::Paused,
        Err(Unhealthy::Rejecting(Failure::Clock(_))) => Condition::ClockSkew,
        Err(Unhealthy::DirectoryLost | Unhealthy::Rejecting(_)) => Condition::DiskStalled,
        Err(Unhealthy::NoQuorum(_)) => Condition::NoQuorum,
    }
}

/// Returns the number of slots with too few reachable replicas for reads or for writes at the default levels.
pub fn unavailable_slots(server: &Server) -> usize {
    let ring = server.node.ring();
    let down = unreachable(server, &ring);
    if down.is_empty() {
        return 0;
    }

    let levels = [server.settings.default_read, server.settings.default_write];
    let is_available =
        |slot: Slot| levels.iter().all(|level| level.is_met_without(ring.owners(slot), &down));
    (0..ring.size()).filter(|slot| !is_available(Slot(*slot))).count()
}

/// Returns the members that cannot currently act as replicas.
pub(in crate::server) fn unreachable(server: &Server, ring: &Ring) -> BTreeSet<NodeId> {
    let me = server.node.id();
    let liveness = server.node.health();
    let is_reachable = |peer: &NodeId| {
        let status = server.links.status(*peer);
        status.is_some_and(|status| status.condition != Condition::DiskStalled)
            && liveness.get(peer) != Some(&Health::Down)
    };

    ring.members().keys().copied().filter(|peer| *peer != me && !is_reachable(peer)).collect()
}

/// Records which peers are unresponsive, so that their links show for how long.
///
/// Without a majority, this node may be the one that is cut off. Its verdicts then say nothing about its peers.
fn track_unresponsive(server: &Server) {
    let ring = server.node.ring();
    let mut down = unreachable(server, &ring);
    let reachable = ring.members().keys().copied().filter(|id| !down.contains(id)).collect();
    if !ring.is_majority(&reachable) {
        down.clear();
    }
    server.links.set_unresponsive(&down);
}

/// Keeps the status that peers receive up to date.
pub async fn monitor(server: Arc<Server>) {
    loop {
        server.serving.set_condition(condition(&server));
        // Only readiness needs this, and only until the node has caught up.
        if !server.has_caught_up.load(Ordering::Relaxed) {
            track_unresponsive(&server);
        }
        server.count_memory();
        server.measure_values();
        tokio::time::sleep(POLL_INTERVAL).await;
        fires!(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::ring::RING_SIZE;

    #[test]
    fn level_is_met_only_with_enough_reachable_owners() {
        let ring = Ring::form(&["a:1", "b:1", "c:1"].map(String::from), 3, RING_SIZE).unwrap();
        let met = |down: &[u32]| {
            let down = down.iter().copied().map(NodeId).collect();
            [Level::One, Level::Quorum, Level::All]
                .map(|level| level.is_met_without(ring.owners(Slot(0)), &down))
        };

        assert_eq!(met(&[]), [true, true, true]);
        assert_eq!(met(&[2]), [true, true, false]);
        assert_eq!(met(&[2, 3]), [true, false, false]);
    }
}
