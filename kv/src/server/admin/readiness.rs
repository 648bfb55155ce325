//! Readiness: whether a node serves, and has caught up enough for the next node to be restarted.
//!
//! A node does not wait for a member that is down, or one failure would take every node out of a
//! load balancer. But a verdict of the failure detector can outlast the partition that caused it.
//! So a connected member counts as down only if it reports a stalled disk, or has seemed down for
//! some time while this node reached a majority.

use std::{collections::BTreeSet, fmt};

use super::health;
use crate::{
    core::{ring::MemberState, types::NodeId},
    node::sync::atomic::Ordering,
    server::{
        cluster::zones,
        shared::status::Condition,
        state::{ProcessState, RECONNECT_WINDOW, Server},
    },
};

/// The failure detector's periods for which a connected peer must stay down before the node stops waiting for it. A
/// healthy peer refutes a verdict within about three.
const CONFIRMATION_PERIODS: u32 = 10;

/// The reason why a node is not ready.
#[derive(Debug)]
pub enum NotReady {
    /// The node does not serve requests.
    Unhealthy(Condition),
    /// The node's join has not completed.
    Joining,
    /// Peers may not have reconnected yet.
    Connecting,
    /// The founders are connected, and their zones are not in effect yet.
    ApplyingZones,
    /// Anti-entropy has yet to confirm that this node has the records of these peers.
    CatchingUp(Vec<NodeId>),
}

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unhealthy(condition) => write!(f, "not serving: {condition}"),
            Self::Joining => f.write_str("joining the cluster"),
            Self::Connecting => f.write_str("waiting for peers to connect"),
            Self::ApplyingZones => f.write_str("applying the zones and weights of a new cluster"),
            Self::CatchingUp(peers) => {
                f.write_str("catching up with")?;
                for peer in peers {
                    write!(f, " {peer}")?;
                }
                Ok(())
            }
        }
    }
}

/// Checks that a node is ready.
///
/// Peers that are down do not count, and neither does lag after the node has caught up once. Otherwise one failure or one
/// ring change would take every node out of a load balancer.
pub fn check(process: &ProcessState) -> Result<(), NotReady> {
    let server = process.node().ok_or(NotReady::Unhealthy(Condition::Loading))?;
    match health::condition(&server) {
        Condition::Ok => {}
        condition => return Err(NotReady::Unhealthy(condition)),
    }

    if server.has_caught_up.load(Ordering::Relaxed) {
        return Ok(());
    }

    let node = &server.node;
    if node.ring().states().get(node.id()) == Some(MemberState::Joining) {
        return Err(NotReady::Joining);
    }
    if server.started.elapsed() < RECONNECT_WINDOW {
        return Err(NotReady::Connecting);
    }

    // A new cluster's zones can be applied only once every member has reported its options. A member that has not may
    // be down, so it does not delay readiness.
    if server.awaits_placement.load(Ordering::Acquire)
        && zones::profiles(&server, &node.ring()).is_ok()
    {
        return Err(NotReady::ApplyingZones);
    }

    let down = ignored_peers(&server);
    let peers: Vec<NodeId> = node.lag().peers_to_compare.difference(&down).copied().collect();
    if !peers.is_empty() {
        return Err(NotReady::CatchingUp(peers));
    }

    server.has_caught_up.store(true, Ordering::Relaxed);
    Ok(())
}

/// Returns the peers with which the node need not catch up, because they are down.
fn ignored_peers(server: &Server) -> BTreeSet<NodeId> {
    let mut down = health::unreachable(server, &server.node.ring());
    down.retain(|peer| is_confirmed_down(server, *peer));
    down
}

/// Returns whether an unreachable peer is so by current evidence, and not by what is left of a partition that has healed.
fn is_confirmed_down(server: &Server, peer: NodeId) -> bool {
    let links = &server.links;
    match links.status(peer) {
        // A node that had no link at all may have been cut off. Its other links get the same time as after a start.
        None => links.since_first_link().is_none_or(|time| time >= RECONNECT_WINDOW),
        // The peer has reported that itself, on this link.
        Some(status) if status.condition == Condition::DiskStalled => true,
        // The failure detector's verdict may be older than the link, or than the end of a cut that the link has survived.
        Some(_) => {
            let period = server.settings.node.detect_every.duration();
            links.unresponsive_for(peer).is_some_and(|time| time >= CONFIRMATION_PERIODS * period)
        }
    }
}
