//! Publishes the members' client addresses in the ring.
//!
//! A joining node sends its client address with its join request. The initial members are known only by their peer
//! addresses, so the client addresses from their handshakes are added later, in one ring change for all that are up.

use std::{sync::Arc, time::Duration};

use tracing::debug;

use crate::{
    core::{ring::Change, types::NodeId},
    server::state::Server,
};

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long to wait for members that are not up yet, so that one change covers them all.
const PATIENCE: Duration = Duration::from_secs(3);

/// Keeps the client addresses in the ring up to date. Never returns.
pub async fn announce(server: Arc<Server>) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let changes = due(&server);
        if !changes.is_empty() {
            debug!(?changes, "proposing client addresses");
        }
        for change in changes {
            // A node that is moving to another cluster advertises its address there.
            let _ = server.change_and_stay(&change);
        }
    }
}

/// Returns the changes that this node should propose for missing or outdated addresses.
fn due(server: &Server) -> Vec<Change> {
    let (ring, me) = (server.node.ring(), server.node.id());
    let members = ring.members();
    if ring.is_joint() || !members.contains_key(&me) || server.may_have_grown() {
        return Vec::new();
    }
    let there: Vec<NodeId> = members.keys().copied().filter(|id| server.links.is_up(*id)).collect();
    // Only the lowest reachable id proposes, and only if a majority could decide.
    let is_first = there.iter().all(|id| *id > me);
    if !is_first || there.len() < members.len() / 2 {
        return Vec::new();
    }
    let mut said = server.links.clients(&ring);
    // A disconnected member may have advertised a newer address to others since.
    said.retain(|id, _| *id == me || there.contains(id));
    if said.len() < members.len() && server.started.elapsed() < PATIENCE {
        return Vec::new();
    }
    let changes = said.into_iter().map(|(id, client)| Change::Client(id, client));
    changes.filter(|change| !ring.reflects(change)).collect()
}
