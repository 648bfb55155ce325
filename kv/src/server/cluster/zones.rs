//! How the zone and weight in a process's options reach the ring: when it forms a cluster, and when it joins one. A restart
//! never changes them, because that would move data.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Result, bail};
use tracing::warn;

use super::capacity::{Capacity, Overflow, check_removal};
use crate::{
    core::{
        ring::{Change, Joiner, Placement, ReconfigurationError, Ring, Zone},
        types::NodeId,
    },
    node::sync::atomic::Ordering::{Acquire, Release},
    server::{config::ring_settings::min_client_memory, shared::status::Profile, state::Server},
    wire::Refusal,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The members whose options are unknown, and which may not support zones, weights and raised limits.
#[derive(Debug, thiserror::Error)]
#[error(
    "these members are down, or run an earlier release: {}; every member must be connected and run this one",
    .0.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ")
)]
pub struct NotUpgraded(Vec<NodeId>);

/// Returns the options of every member.
///
/// # Errors
///
/// Some have not reported theirs.
pub fn profiles(server: &Server, ring: &Ring) -> Result<BTreeMap<NodeId, Profile>, NotUpgraded> {
    let known = BTreeMap::from_iter(
        ring.states().keys().filter_map(|id| Some((id, server.profile_of(id)?))),
    );
    let missing = Vec::from_iter(ring.states().keys().filter(|id| !known.contains_key(id)));
    if missing.is_empty() { Ok(known) } else { Err(NotUpgraded(missing)) }
}

/// Returns the placement that each member's options ask for.
///
/// # Errors
///
/// As for [`profiles`].
pub fn configured(
    server: &Server,
    ring: &Ring,
) -> Result<BTreeMap<NodeId, Placement>, NotUpgraded> {
    let placement =
        |(id, profile): (NodeId, Profile)| (id, profile.placement_or(ring.placement_of(id)));
    Ok(profiles(server, ring)?.into_iter().map(placement).collect())
}

/// Returns whether this node is about to give a new cluster its zones and weights.
pub fn is_assignment_due(server: &Server, ring: &Ring) -> bool {
    server.awaits_placement.load(Acquire) && !ring.is_extended() && profiles(server, ring).is_ok()
}

/// Gives a new cluster its zones and weights, once all members are connected. Its first ring cannot have them, because each
/// member computes that ring alone, and knows only its own options.
pub async fn assign_initial(server: Arc<Server>) {
    let mut waited = 0;
    while server.awaits_placement.load(Acquire) {
        tokio::time::sleep(POLL_INTERVAL).await;
        let ring = server.node.ring();
        if ring.is_extended() {
            break;
        }
        let Ok(placements) = configured(&server, &ring) else { continue };
        // Members take turns by id.
        waited += 1;
        if waited <= 2 * placements.range(..server.node.id()).count() || server.may_have_grown() {
            continue;
        }
        match ring.rebalanced(&placements) {
            Ok(Some(next)) => {
                _ = server.events.unless_moving(|| server.node.propose(Arc::new(next)))
            }
            Err(ReconfigurationError::Changing) => {}
            Ok(None) => break,
            Err(error) => {
                warn!(%error, "zones and weights are not in effect; assign them with `orrery rebalance`");
                break;
            }
        }
    }
    server.awaits_placement.store(false, Release);
}

/// Returns the placement with which a process joins. What its options leave open, it inherits from the member that it replaces.
///
/// # Errors
///
/// The process lacks a zone, or memory; or the members do not support its weight.
pub fn admit(
    server: &Server,
    ring: &Ring,
    joiner: &Joiner,
    profile: &Profile,
) -> Result<Placement, Refusal> {
    let replaced = joiner.replaces.iter().find(|id| ring.has(**id));
    let mut placement = profile
        .placement_or(&replaced.map(|id| ring.placement_of(*id).clone()).unwrap_or_default());
    placement.zone = profile.interim_zone.clone().or(placement.zone);
    let needed = min_client_memory(ring.limits());
    if ring.is_extended() && profile.max_client_memory < needed {
        return Err(Refusal::Full(format!(
            "--max-client-memory {} is too small for the cluster's --max-value {}; at least {needed} is required",
            profile.max_client_memory,
            ring.limits().value
        )));
    }
    if ring.has_zones() {
        check_zone(server, ring, &placement, profile).map_err(Refusal::Full)?;
        if let Some(&id) = replaced {
            check_replacement(server, ring, id, &placement).map_err(Refusal::Full)?;
        }
    } else if !ring.is_extended() && placement.weight != Default::default() {
        // A member may only be reconnecting, so the joiner retries.
        profiles(server, ring)
            .map_err(|error| Refusal::Unreachable(format!("cannot apply --weight: {error}")))?;
    }
    Ok(placement)
}

/// Checks that a joiner has a zone, and that it has the memory to be that zone's first member if it would be.
fn check_zone(
    server: &Server,
    ring: &Ring,
    placement: &Placement,
    profile: &Profile,
) -> Result<(), String> {
    let zones = Vec::from_iter(ring.zone_losses().into_iter().map(|loss| loss.zone));
    let names = Vec::from_iter(zones.iter().map(Zone::as_str)).join(", ");
    let Some(zone) = &placement.zone else {
        return Err(format!("the cluster has zones ({names}), so this node needs --zone"));
    };
    if zones.contains(zone) {
        return Ok(());
    }
    if profile.interim_zone.is_some() {
        return Err(format!("--interim-zone {zone} is not one of the cluster's zones ({names})"));
    }
    let (bytes, limit) = (
        Capacity::measure(server, ring).bytes(ring.share_of_joiner(placement)),
        profile.max_memory,
    );
    if limit == 0 || bytes <= limit {
        return Ok(());
    }
    let overflow = Overflow { member: format!("the first member of zone {zone}"), bytes, limit };
    Err(format!(
        "{overflow}; start the new zone's members with --interim-zone {}, and then run `orrery rebalance --configured`",
        zones[0]
    ))
}

/// Checks that the zone of a replaced member can do without it, if the joiner goes to another one.
fn check_replacement(
    server: &Server,
    ring: &Ring,
    replaced: NodeId,
    placement: &Placement,
) -> Result<(), String> {
    let Some(zone) = ring.zone_of(replaced).filter(|zone| placement.zone.as_ref() != Some(zone))
    else {
        return Ok(());
    };
    check_removal(server, ring, [Change::Evict(replaced)]).map_err(|overflow| {
        format!("this node would replace {replaced} in another zone, so {overflow}; start it with --zone {zone}, or at another address")
    })
}

/// Checks a restarting member's options against its ring.
///
/// # Errors
///
/// The ring has it in another zone.
pub fn check_restart(ring: &Ring, me: NodeId, profile: &Profile) -> Result<()> {
    let (Some(configured), Some(current)) = (&profile.zone, ring.zone_of(me)) else {
        return Ok(());
    };
    // A rebalance in progress may still be cancelled.
    let in_ring = [Some(current), ring.placement_of(me).zone.as_ref()];
    let mut options = [configured].into_iter().chain(&profile.interim_zone);
    if !options.any(|zone| in_ring.contains(&Some(zone))) {
        bail!(
            "--zone is {configured}, but {me} is in zone {current}; nothing was changed. Start it with --zone {current}, or \
             without --zone. To move it, then run `orrery rebalance --zone {me}={configured}`"
        );
    }
    Ok(())
}

/// Warns about options that the ring overrides.
pub fn warn_about_ignored_options(server: &Server) {
    let (ring, profile) = (server.node.ring(), &server.process.profile);
    let current = ring.new_placement_of(server.node.id());
    if profile.placement_or(current) != *current && !server.awaits_placement.load(Acquire) {
        warn!(
            zone_in_ring = current.zone.as_ref().map_or("", Zone::as_str),
            weight_in_ring = current.weight.get(),
            "the ring has another zone or weight for this member; `orrery rebalance --configured` applies --zone and --weight"
        );
    }
    let needed = min_client_memory(ring.limits());
    if ring.is_extended() && profile.max_client_memory < needed {
        warn!(
            needed,
            "--max-client-memory is too small for the cluster's --max-value; large commands will fail"
        );
    }
}
