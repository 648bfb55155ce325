//! Peer address changes: a member that has moved finds the others, and the ring records the new addresses.
//!
//! A member that has moved dials the addresses in its ring as usual. Since the others may have moved too, it also greets
//! the addresses in `--initial-cluster` or `--join`. `shared/peers/moves.rs` describes how a node follows a move.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{dialer::introduce, handshake::WITH_MOVES};
use crate::{
    core::{ring::Ring, types::NodeId},
    server::{config::settings::Start, platform::JoinSet, state::Server},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Keeps the peer addresses in the ring up to date. Never returns.
pub async fn run(server: Arc<Server>) {
    let mut greetings = JoinSet::new();
    let mut greeting = BTreeSet::new();
    let mut waited = 0;
    let mut tick = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
    loop {
        tokio::select! {
            biased;
            Some(Ok(address)) = greetings.join_next() => {
                greeting.remove(&address);
                continue;
            }
            () = &mut tick => {
                fires!(POLL_INTERVAL);
                tick.set(tokio::time::sleep(POLL_INTERVAL));
            }
        }
        let ring = server.node.ring();
        let me = server.node.id();
        let linked = linked_members(&server, &ring);
        let mut moved = linked.clone();
        moved.retain(|id, address| ring.members()[id].address != *address);
        if moved.contains_key(&me) && linked.len() < ring.members().len() {
            let (Start::Form { members, .. } | Start::Join { members }) = &server.settings.start;
            for seed in members.iter().filter(|seed| !linked.values().any(|at| at == *seed)) {
                if greeting.insert(seed.clone()) {
                    let greeted = introduce(server.clone(), seed.clone());
                    let seed = seed.clone();
                    greetings.spawn(async move {
                        greeted.await;
                        seed
                    });
                }
            }
        }
        waited = if moved.is_empty() { 0 } else { waited + 1 };
        // Members take turns by id. The lowest alone will not do, because it may not have found a majority.
        if waited > linked.range(..me).count() && can_decide(&server, &ring, &linked) {
            server.node.set_addresses(moved);
        }
    }
}

/// Returns the current addresses of this node and of the members that it is linked with.
fn linked_members(server: &Server, ring: &Ring) -> BTreeMap<NodeId, String> {
    let links = &server.links;
    let address = |id: NodeId, in_ring| {
        if id == server.node.id() {
            Some((id, links.address().to_string()))
        } else {
            links.is_up(id).then(|| (id, links.address_of(id, in_ring)))
        }
    };
    ring.members().iter().filter_map(|(id, member)| address(*id, &member.address)).collect()
}

/// Returns whether a majority would accept new addresses. An earlier release ignores such a proposal, which would then
/// block all other changes.
fn can_decide(server: &Server, ring: &Ring, linked: &BTreeMap<NodeId, String>) -> bool {
    let accepts =
        |id: &NodeId| *id == server.node.id() || server.links.version(*id) >= Some(WITH_MOVES);
    ring.is_majority(&linked.keys().copied().filter(accepts).collect())
}
