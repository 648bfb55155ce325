//! Convergence detection, and the auditor's final requests.
//!
//! The cluster has *converged* when no ring change, hint or transfer is left, and the replicas agree. The *auditor*
//! is the client that then checks that the members serve requests. A former member is *released* once it may stop.

use std::{collections::BTreeSet, sync::Arc};

use kv::{
    core::{
        detector::Health, quorum::Level, record::Record, ring::Ring, time::Micros, types::NodeId,
    },
    node::Ports as _,
};
use sim_engine::low_level::world::host::Hosts;

use super::StoreOperator;
use crate::{
    properties::evidence,
    scenario::{
        Action,
        conditional::{ConditionalOp, conditional_key},
    },
    system::{Done, Store, inspect, records},
};

/// Correct clocks expire a value within this time of each other.
const EXPIRY_MARGIN: Micros = Micros::from_millis(5_000);
/// The maximum number of keys that the auditor reads.
const AUDITED_KEYS: usize = 12;
/// The maximum number of members through which it sends a conditional command.
const AUDITED_COORDINATORS: usize = 5;

impl StoreOperator {
    /// Returns why the cluster has not converged, or `None` if it has.
    pub(super) fn convergence_blocker(&mut self, hosts: &Hosts<Store>) -> Option<String> {
        // Even a former member may have records to hand over.
        let mut should_be_running = hosts.that_go_on();
        if let Some(node) = should_be_running.find(|node| hosts.node(*node).is_none()) {
            return Some(format!("n{node} has not restarted"));
        }

        // Poll before the returns below, because each poll records who has been seen alive.
        let suspicion = self.persistent_suspicion(hosts);

        let ring = self.current();
        if !self.is_done() {
            let state = if ring.is_joint() { "joint" } else { "not the last: changes are pending" };
            return Some(format!("ring {} is {state}", ring.epoch()));
        }

        let every_node = |_: &NodeId| true;
        let mut members = ring.members().keys();
        members
            .find_map(|id| unfinished_work(hosts, *id, ring))
            .or_else(|| self.unreleased_member(hosts))
            .or(suspicion)
            .or_else(|| evidence::difference(hosts, ring, every_node))
            .or_else(|| split_expiry(hosts, ring))
    }

    /// Describes a former member that is still running, although it can reach the cluster.
    fn unreleased_member(&self, hosts: &Hosts<Store>) -> Option<String> {
        let stranded = self.stranded(hosts);
        let mut former = self.running_former_members(hosts);
        let (node, _) = former.find(|(node, _)| !stranded.contains(node))?;
        Some(format!("{node} is no longer a member but has not been released"))
    }

    /// Returns the former members that are still running, with their rings.
    fn running_former_members<'a>(
        &'a self,
        hosts: &'a Hosts<Store>,
    ) -> impl Iterator<Item = (NodeId, Arc<Ring>)> + 'a {
        let members = self.current().members();
        let former = hosts.nodes().map(NodeId).filter(|id| !members.contains_key(id));
        former.filter_map(|id| inspect(hosts, id, |node| (id, node.ring())))
    }

    /// Returns the running former members whose known peers have all gone. They cannot reach the cluster, so any record
    /// that only they hold is lost.
    pub(super) fn stranded(&self, hosts: &Hosts<Store>) -> BTreeSet<NodeId> {
        let mut stranded = BTreeSet::new();
        for (node, ring) in self.running_former_members(hosts) {
            let mut peers = ring.members().keys().filter(|peer| **peer != node);
            if peers.all(|peer| hosts.node(peer.0).is_none()) {
                stranded.insert(node);
            }
        }
        stranded
    }

    /// Describes a member that some peer has considered dead or suspect at every poll in this phase. Returns `None` if
    /// failure detection is off. A large cluster on a lossy network may never be free of suspicion at a single instant.
    fn persistent_suspicion(&mut self, hosts: &Hosts<Store>) -> Option<String> {
        if !self.detects {
            return None;
        }

        let members: Vec<NodeId> = self.current().members().keys().copied().collect();
        let mut suspicion = None;
        for node in &members {
            let seen = self.seen_alive.entry(*node).or_default();
            let has_seen_all =
                members.iter().all(|other| other == node || seen.get(*other).is_some());
            if has_seen_all {
                continue;
            }

            // Only the first suspicion is reported, but the loops go on to record everyone who is alive.
            let health = inspect(hosts, *node, |node| node.health()).unwrap_or_default();
            for (other, liveness) in health {
                if liveness == Health::Alive {
                    seen.insert(other, ());
                } else if suspicion.is_none() && seen.get(other).is_none() {
                    suspicion = Some(format!("{node} reports {other} as {liveness:?}"));
                }
            }
        }
        suspicion
    }

    /// Returns the auditor's requests, each with the node that receives it: a write through each selected member,
    /// and reads of the keys through each at one of the levels. `among` names the selection in the written values.
    pub(super) fn audit_requests(
        &self,
        history: &[Done],
        include: impl Fn(&NodeId) -> bool,
        among: &str,
        levels: &[Level],
    ) -> Vec<(u32, Action)> {
        let members: Vec<NodeId> =
            self.current().members().keys().copied().filter(include).collect();
        let mut requests = Vec::new();

        for node in &members {
            let value = format!("served by {node} among {among}");
            requests.push((node.0, Action::Put("audit".into(), value, Level::Quorum)));
        }

        if self.audits_increments && self.current().has_conditional_writes() {
            for node in members.iter().take(AUDITED_COORDINATORS) {
                let key = conditional_key("audit");
                requests.push((node.0, Action::Conditional(key, ConditionalOp::Increment)));
            }
        }

        // The levels are spread over the members by their ids.
        for key in evidence::keys(history).into_iter().take(AUDITED_KEYS) {
            for node in &members {
                let level = levels[node.0 as usize % levels.len()];
                requests.push((node.0, Action::Get(key.clone(), level)));
            }
        }
        requests
    }
}

/// Describes a value that has expired on one replica, although it is far from its expiry time on another. Their digests
/// are equal.
fn split_expiry(hosts: &Hosts<Store>, ring: &Ring) -> Option<String> {
    for &holder in ring.members().keys() {
        let node = &hosts.node(holder.0)?.node;
        let has_ttls = (0..node.shards()).any(|at| node.inspect(at, |shard| shard.expiry().0 > 0));
        if !has_ttls {
            continue;
        }

        let soon = node.ports().now().plus(EXPIRY_MARGIN);
        for (key, record) in records(hosts, holder).iter().filter(|(_, it)| !it.is_gone(soon)) {
            let tombstone = Some(Record { version: record.version, value: None });
            let has_expired = |id: &&NodeId| {
                let held =
                    inspect(hosts, **id, |node| node.inspect_key(key, |shard| shard.record(key)));
                held.flatten() == tombstone
            };
            if let Some(other) = ring.owners(ring.slot_of(key)).all().iter().find(has_expired) {
                return Some(format!("{key:?} has expired on {other}, but not on {holder}"));
            }
        }
    }
    None
}

/// Describes what a member still has to do on the last ring.
fn unfinished_work(hosts: &Hosts<Store>, id: NodeId, ring: &Ring) -> Option<String> {
    let Some(running) = hosts.node(id.0) else { return Some(format!("{id} is not running")) };

    let (hints, late) = running.node.hints();
    if hints + late > 0 {
        return Some(format!("{id} has {hints} hints, and may store {late} more"));
    }

    let epoch = running.node.oldest_epoch();
    let (pulls, handovers) = running.node.moving();
    if epoch != ring.epoch() {
        return Some(format!("{id} is still at {epoch}"));
    }
    if pulls + handovers > 0 {
        return Some(format!("{id} has {pulls} slots to pull, {handovers} to hand over"));
    }
    None
}
