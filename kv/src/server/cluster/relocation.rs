//! Peer address changes: a member that has moved finds the others, and the ring records the new addresses.
//!
//! A member that has moved dials the addresses in its ring. Since the others may have moved too, it also introduces itself at
//! the addresses in `--initial-cluster` or `--join`. `shared/peers/moves.rs` describes how a node follows a move.
//!
//! Those addresses are the *seeds*. A member has *moved* if its current address differs from the one in the
//! ring.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::dialer::introduce;
use crate::{
    core::{ring::Ring, types::NodeId},
    server::{config::settings::Start, platform::JoinSet, state::Server},
};

/// The time between two ticks, each of which compares the current addresses with the ring's.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Keeps the peer addresses in the ring up to date. Never returns.
pub async fn run(server: Arc<Server>) {
    let mut introductions = Introductions { tasks: JoinSet::new(), seeds: BTreeSet::new() };
    let mut ticks_waited = 0;
    let mut tick = std::pin::pin!(tokio::time::sleep(Duration::ZERO));

    loop {
        // Wait for the next tick. Meanwhile, a seed whose introduction has ended becomes eligible again.
        tokio::select! {
            biased;
            Some(Ok(seed)) = introductions.tasks.join_next() => {
                introductions.seeds.remove(&seed);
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

        // The members without a link may have moved too, and may be reachable only at the address of a seed.
        if moved.contains_key(&me) && linked.len() < ring.members().len() {
            introductions.start_at_unlinked_seeds(&server, &linked);
        }

        // Members start to propose in the order of their ids, one tick apart. It is not left to the lowest id alone,
        // because that member may not have found a majority.
        ticks_waited = if moved.is_empty() { 0 } else { ticks_waited + 1 };
        let members_before_us = linked.range(..me).count();
        let is_our_turn = ticks_waited > members_before_us;
        if is_our_turn && ring.is_majority(&linked.keys().copied().collect()) {
            server.node.set_addresses(moved);
        }
    }
}

/// The introductions in flight, at most one for each seed: an address in `--initial-cluster` or `--join`.
struct Introductions {
    /// One task for each introduction. It returns its seed when it ends.
    tasks: JoinSet<String>,
    /// The seeds of those tasks.
    seeds: BTreeSet<String>,
}

impl Introductions {
    /// Introduces this node at each seed that has neither a link nor an introduction in flight.
    fn start_at_unlinked_seeds(&mut self, server: &Arc<Server>, linked: &BTreeMap<NodeId, String>) {
        let (Start::Form { members, .. } | Start::Join { members }) = &server.settings.start;
        for seed in members {
            let is_linked = linked.values().any(|address| address == seed);
            if is_linked || self.seeds.contains(seed) {
                continue;
            }

            self.seeds.insert(seed.clone());
            let introduction = introduce(server.clone(), seed.clone());
            let seed = seed.clone();
            self.tasks.spawn(async move {
                introduction.await;
                seed
            });
        }
    }
}

/// Returns the current addresses of this node and of the members that it is linked with.
fn linked_members(server: &Server, ring: &Ring) -> BTreeMap<NodeId, String> {
    let links = &server.links;
    let mut linked = BTreeMap::new();
    for (&id, member) in ring.members() {
        if id == server.node.id() {
            linked.insert(id, links.address().to_string());
        } else if links.is_up(id) {
            linked.insert(id, links.address_of(id, &member.address));
        }
    }
    linked
}
