//! The reply to `RING`: this node's view of the ring.
//!
//! During a membership change the ring is *joint*: each slot has an *old* and a *new* replica set.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{blocker::Blocker, zones};
use crate::{
    core::{ring::Ring, types::NodeId},
    node::sync::atomic::Ordering::Acquire,
    server::{
        admin::readiness,
        cluster::{capacity, clock_skew},
        state::Server,
    },
};

/// Returns the blocker of membership changes, as this node sees it.
pub(in crate::server) fn blocker(server: &Server, ring: &Ring) -> Option<Blocker> {
    Blocker::find(ring, &capacity::down_members(server))
        .or_else(|| Blocker::of_clocks(ring, &clock_skew::measured(&server.node)))
}

/// Describes the members of a ring.
fn describe_members(server: &Server, ring: &Ring) -> Vec<Value> {
    let held_slots = ring.held_slots();
    let entitlements = ring.entitlements();
    let health = server.node.health();
    let clocks = clock_skew::measured(&server.node).ahead_us;
    let total: usize = held_slots.values().sum();

    ring.members()
        .iter()
        .map(|(id, member)| {
            let slots = held_slots[id];
            let placement = ring.new_placement_of(*id);
            let profile = server.profile_of(*id).unwrap_or_default();

            json!({
                "id": id.to_string(),
                "address": member.address,
                "client": (!member.client.is_empty()).then_some(&member.client),
                "state": format!("{:?}", member.state),
                // Null for this node, which the failure detector does not monitor.
                "seems": health.get(id).map(|health| health.name()),
                // The offset from the median of the measured clocks; null if this one is unmeasured.
                "clock_offset_us": clocks.get(id),
                "tokens": member.tokens.len(),
                "slots": slots,
                "share": slots as f64 / total.max(1) as f64,
                // The slots that the member's weight entitles it to, within its zone.
                "entitled_slots": entitlements.get(id).map_or(0, |slots| slots.round() as usize),
                "zone": placement.zone,
                "weight": placement.weight,
                // The options of the member's process, which may differ from the ring's values above.
                "configured_zone": profile.zone,
                "configured_weight": profile.weight,
            })
        })
        .collect()
}

/// Describes a ring, and this node's part in it.
pub(in crate::server) fn describe(server: &Server, ring: &Ring) -> Value {
    let clocks = clock_skew::measured(&server.node).ahead_us;
    let (to_pull, to_hand_over) = server.node.moving();
    let lag = server.node.lag();
    let to_compare: Vec<String> = lag.peers_to_compare.iter().map(ToString::to_string).collect();

    json!({
        "cluster": ring.cluster().to_string(),
        "epoch": ring.epoch().0,
        "joint": ring.is_joint(),
        "replication": ring.replication(),
        "max_key": ring.limits().key,
        "max_value": ring.limits().value,
        "conditional_writes": ring.has_conditional_writes(),
        "node": server.node.id().to_string(),
        "clock_offset_us": clocks.get(&server.node.id()),
        "released": server.node.is_released(),
        "serves": server.serves(),
        "members": describe_members(server, ring),
        "zones": zones::describe(ring),
        "survives_zone_loss": ring.survives_zone_loss(),
        "zone_summary": zones::summary(ring),
        "rebalancing": ring.is_rebalancing(),
        "awaits_zones": server.awaits_placement.load(Acquire),
        "slots_to_pull": to_pull,
        "slots_to_hand_over": to_hand_over,
        "peers_to_compare": to_compare,
        "records_behind": lag.records_behind,
        // The first count is that of the undelivered hints.
        "hints_waiting": server.node.hints().0,
        "blocked": blocker(server, ring).as_ref().map(Blocker::to_json),
        // Why a dead member is not evicted, if memory is the reason.
        "held_back": capacity::held_back_eviction(server),
        "layout": format!("{:016x}", ring.layout_hash()),
        "join_error": server.events.join_error(),
    })
}

/// Returns the reply to `RING`.
pub(super) fn reply(server: &Server, ring: &Ring) -> Value {
    let mut report = describe(server, ring);
    report["replica_sets"] = replica_sets(ring);

    // `orrery ring --wait` stands in for /readyz, so it gets the same verdict.
    let not_ready = readiness::check(&server.process).err();
    report["ready"] = not_ready.is_none().into();
    report["not_ready"] = not_ready.map(|reason| reason.to_string()).into();
    report
}

/// Lists the distinct old replica sets, each as the ids of its members. A backup needs a majority of each.
fn replica_sets(ring: &Ring) -> Value {
    let mut sets: BTreeSet<BTreeSet<NodeId>> = BTreeSet::new();
    for owners in ring.owner_sets() {
        let old_replicas = owners.members(owners.old());
        sets.insert(old_replicas.collect());
    }

    let mut lines = Vec::new();
    for set in sets {
        let ids: Vec<String> = set.iter().map(NodeId::to_string).collect();
        lines.push(ids.join(" "));
    }
    Value::from(lines)
}
