//! Health: whether this node can serve requests, as PING, INFO, CLUSTER and its peers report it.

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use crate::{
    core::{
        detector::Health,
        env::Failure,
        quorum::Level,
        ring::{Change, Owners, Ring},
        types::{NodeId, Slot},
    },
    server::{
        cluster::capacity::{check_removal, down_members},
        shared::{memory_limit::min_members, status::Condition},
        state::Server,
    },
};

/// The error for commands that need a node while none serves.
pub const LOADING: &str = "LOADING this node is starting, joining a cluster or shutting down; nothing was done; use another node, or retry";
/// Interval between refreshes of the status that peers receive.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The reason why a node cannot serve. It displays as the error reply to PING.
#[derive(Clone, Copy, Debug)]
pub enum Unhealthy {
    Loading,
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
    let ring = server.node.ring();
    let down = unreachable(server, &ring);
    match down.is_empty() || ring.owner_sets().any(|owners| can_meet(level, owners, &down)) {
        true => Ok(()),
        false => Err(Unhealthy::NoQuorum(level)),
    }
}

/// Returns this node's condition for clients that use the default levels.
pub fn condition(server: &Server) -> Condition {
    match check(server, server.settings.default_read.weaker(server.settings.default_write)) {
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
    let levels = [server.settings.default_read, server.settings.default_write];
    let fails =
        |slot: &u16| !levels.iter().all(|level| can_meet(*level, ring.owners(Slot(*slot)), &down));
    if down.is_empty() { 0 } else { (0..ring.size()).filter(fails).count() }
}

/// Returns the members that cannot currently act as replicas.
pub(in crate::server) fn unreachable(server: &Server, ring: &Ring) -> BTreeSet<NodeId> {
    let (me, liveness) = (server.node.id(), server.node.health());
    let is_reachable = |peer: &NodeId| {
        let status = server.links.status(*peer);
        status.is_some_and(|status| status.condition != Condition::DiskStalled)
            && liveness.get(peer) != Some(&Health::Down)
    };
    ring.members().keys().copied().filter(|peer| *peer != me && !is_reachable(peer)).collect()
}

/// Returns whether the replicas that are up satisfy a level, in both the old and the new replica set.
fn can_meet(level: Level, owners: &Owners, down: &BTreeSet<NodeId>) -> bool {
    let up = owners.positions(|owner| !down.contains(owner));
    [owners.old(), owners.new_set()]
        .iter()
        .all(|set| set.and(up).len() >= level.count_of(set.len()))
}

/// Returns the fewest members that an automatic eviction may leave. With zones or weights that depends on which members are
/// down: it is all of them if the others lack the memory to take over.
fn members_needed(server: &Server) -> usize {
    let ring = server.node.ring();
    if !ring.has_placements() {
        return min_members(&server.node, server.serving.max_memory());
    }
    let down = down_members(server);
    let evictions = &down - &ring.members_in_outage(&down);
    let fits = check_removal(server, &ring, evictions.into_iter().map(Change::Evict)).is_ok();
    if fits { 0 } else { ring.members().len() }
}

/// Keeps the status that peers receive up to date.
pub async fn monitor(server: Arc<Server>) {
    let mut before = 0;
    loop {
        let needed = members_needed(&server);
        if std::mem::replace(&mut before, needed) != needed {
            server.node.set_min_members(needed);
            let ring = server.node.ring();
            if needed >= ring.old_members() && ring.old_members() > ring.replication() {
                tracing::warn!(
                    needed,
                    "fewer members would exceed --max-memory; automatic eviction is suspended"
                );
            }
        }
        server.serving.set_condition(condition(&server));
        server.count_memory();
        server.measure_values();
        tokio::time::sleep(POLL_INTERVAL).await;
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
                .map(|level| can_meet(level, ring.owners(Slot(0)), &down))
        };
        assert_eq!(met(&[]), [true, true, true]);
        assert_eq!(met(&[2]), [true, true, false]);
        assert_eq!(met(&[2, 3]), [true, false, false]);
    }
}
