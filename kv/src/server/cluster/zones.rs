//! How the zone and weight in a process's options reach the ring: when it forms a cluster, and when it joins one. A restart
//! never changes them, because that would move data.
//!
//! A *placement* is a zone and a weight, and a *profile* holds the options that a process reports. A joiner's
//! *predecessor* is the member that it replaces. An *overflow* is a forecast that a change would exceed a node's memory limit.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};

use anyhow::{Result, bail};
use tracing::warn;

use super::capacity;
use crate::{
    core::{
        ring::{
            Change, Joiner, JoinerPlacements, Placement, ReconfigurationError, Ring, Zone,
            capacity::{Forecast, MemoryUse, Overflow},
        },
        types::NodeId,
    },
    node::sync::atomic::Ordering::Acquire,
    server::{
        config::ring_settings::min_client_memory,
        shared::{membership::Membership, status::Profile},
        state::Server,
    },
    wire::Refusal,
};

/// The time between two ticks of the initial assignment.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The members whose options are unknown.
#[derive(Debug, thiserror::Error)]
#[error(
    "these members are down: {}; every member must be connected",
    .0.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ")
)]
pub struct Disconnected(Vec<NodeId>);

/// Returns the options of every member.
///
/// # Errors
///
/// Some have not reported theirs.
pub fn profiles(server: &Server, ring: &Ring) -> Result<BTreeMap<NodeId, Profile>, Disconnected> {
    let mut known = BTreeMap::new();
    let mut missing = Vec::new();
    for id in ring.states().keys() {
        if let Some(profile) = server.profile_of(id) {
            known.insert(id, profile);
        } else {
            missing.push(id);
        }
    }

    if missing.is_empty() { Ok(known) } else { Err(Disconnected(missing)) }
}

/// Returns the placement that each member's options ask for.
///
/// # Errors
///
/// As for [`profiles`].
pub fn configured(
    server: &Server,
    ring: &Ring,
) -> Result<BTreeMap<NodeId, Placement>, Disconnected> {
    let mut placements = BTreeMap::new();
    for (id, profile) in profiles(server, ring)? {
        let current = ring.placement_of(id);
        placements.insert(id, profile.placement_or(current));
    }
    Ok(placements)
}

/// Returns whether this node is about to give a new cluster its zones and weights.
pub fn is_assignment_due(server: &Server, ring: &Ring) -> bool {
    server.awaits_placement.load(Acquire)
        && !ring.has_placements()
        && profiles(server, ring).is_ok()
}

/// Gives a new cluster its zones and weights, once all members are connected. Its first ring cannot have them, because each
/// member computes that ring alone, and knows only its own options.
pub async fn assign_initial(server: Arc<Server>) {
    let mut ticks_waited = 0;
    let membership = server.node.ports().membership();
    while server.awaits_placement.load(Acquire) {
        tokio::time::sleep(POLL_INTERVAL).await;
        fires!(POLL_INTERVAL);

        // Wait for a rebalance in progress. One that is cancelled must not begin again.
        let Membership { ring, may_have_rebalanced, .. } = membership.borrow().clone();
        if ring.is_rebalancing() {
            continue;
        }
        if may_have_rebalanced || ring.has_placements() {
            break;
        }
        let Ok(placements) = configured(&server, &ring) else { continue };

        // Members take turns by id, two ticks apart.
        ticks_waited += 1;
        let members_before_us = placements.range(..server.node.id()).count();
        let is_our_turn = ticks_waited > 2 * members_before_us;
        if !is_our_turn || server.may_have_grown() {
            continue;
        }

        if propose_initial(&server, &ring, &placements).is_break() {
            break;
        }
    }

    server.end_initial_placement().await;
}

/// Proposes the ring with these placements. Breaks if nothing is left to assign, or if an operator has to act.
fn propose_initial(
    server: &Server,
    ring: &Ring,
    placements: &BTreeMap<NodeId, Placement>,
) -> ControlFlow<()> {
    let next = match ring.rebalanced(placements) {
        Ok(Some(next)) => next,
        // The ring already has these placements.
        Ok(None) => return ControlFlow::Break(()),
        Err(ReconfigurationError::Changing) => return ControlFlow::Continue(()),
        Err(error) => {
            warn!(%error, "zones and weights are not in effect; assign them with `orrery rebalance`");
            return ControlFlow::Break(());
        }
    };

    match Forecast::new(ring, &capacity::measure(server)).check(&next) {
        Ok(()) => {
            server.events.unless_moving(|| server.node.propose(Arc::new(next)));
            ControlFlow::Continue(())
        }
        // It may fit once the members have dropped the slots of the last change.
        Err(overflow) if overflow.is_provisional => ControlFlow::Continue(()),
        Err(overflow) => {
            let error = capacity::explain(&overflow);
            let advice = capacity::advice(ring, &overflow);
            warn!(
                error,
                advice,
                "zones and weights are not in effect; make room, and run `orrery rebalance --configured`"
            );
            ControlFlow::Break(())
        }
    }
}

/// Returns the placement with which a process joins. What its options leave open, it inherits from the member that it replaces.
///
/// # Errors
///
/// The process lacks a zone, or memory. `Refusal::Full` stands for any final
/// refusal here, and `Refusal::Unreachable` for one that the joiner retries.
pub fn admit(
    server: &Server,
    ring: &Ring,
    joiner: &Joiner,
    profile: &Profile,
) -> Result<Placement, Refusal> {
    let mut placement = ring.placement_from(joiner, &profile.placement_options());

    let needed = min_client_memory(ring.limits());
    if profile.max_client_memory < needed {
        return Err(Refusal::Full(format!(
            "--max-client-memory {} is too small for the cluster's --max-value {}; at least {needed} is required",
            profile.max_client_memory,
            ring.limits().value
        )));
    }

    if ring.has_zones() {
        check_zone(ring, &placement, profile).map_err(Refusal::Full)?;
    } else if !ring.has_placements()
        && server.awaits_placement.load(Acquire)
        && ring.predecessor_of(joiner).is_some()
    {
        // The initial assignment waits for this replacement, and then applies the options of all members.
        placement.weight = Default::default();
    }

    check_memory(server, ring, joiner, &placement, profile).map_err(Refusal::Full)?;
    Ok(placement)
}

/// Returns the zones that have members.
fn zones_of(ring: &Ring) -> BTreeSet<&Zone> {
    ring.states().keys().filter_map(|id| ring.zone_of(id)).collect()
}

/// Checks that a joiner has a zone, and that its interim zone exists if it needs that.
fn check_zone(ring: &Ring, placement: &Placement, profile: &Profile) -> Result<(), String> {
    let zones = zones_of(ring);
    let names = Vec::from_iter(zones.iter().map(|zone| zone.as_str())).join(", ");

    let Some(zone) = &placement.zone else {
        return Err(format!("the cluster has zones ({names}), so this node needs --zone"));
    };
    if profile.interim_zone == placement.zone && !zones.contains(zone) {
        return Err(format!("--interim-zone {zone} is not one of the cluster's zones ({names})"));
    }
    Ok(())
}

/// Applies the capacity rule to a join. Returns `None` if the join fits, or must wait in any case.
fn overflow_of(
    ring: &Ring,
    joiner: &Joiner,
    placement: &Placement,
    memory: &MemoryUse,
) -> Option<Overflow> {
    let forecast = Forecast::new(ring, memory);
    if forecast.fits_any_change() {
        return None;
    }

    // Compute the ring that would be proposed for this join alone.
    let change = Change::Join(joiner.clone());
    let placements = JoinerPlacements::from([(joiner.instance, placement.clone())]);
    let changes = BTreeSet::from([change.clone()]);
    let is_synced = false; // A change in progress is not assumed to be complete.
    let next = ring.proposal(&changes, &placements, is_synced)?;

    let Err(overflow) = forecast.check(&next) else { return None };
    // An overflow is not final if that ring does not have the joiner yet, or if the transfers of the last
    // change may still free enough memory.
    let must_wait = !next.reflects(&change) || overflow.is_provisional;
    if must_wait { None } else { Some(overflow) }
}

/// Checks that a joiner has the memory for its slots, and the members for those of a predecessor whose place it does not take.
fn check_memory(
    server: &Server,
    ring: &Ring,
    joiner: &Joiner,
    placement: &Placement,
    profile: &Profile,
) -> Result<(), String> {
    let mut memory = capacity::measure(server);
    memory.joiner_limits.insert(joiner.instance, profile.max_memory);
    let Some(overflow) = overflow_of(ring, joiner, placement, &memory) else { return Ok(()) };

    // The node that overflows is a member, so more memory for the joiner would not help.
    if let Some(predecessor) = ring.predecessor_of(joiner)
        && ring.has(overflow.member)
    {
        return Err(explain_replacement(ring, predecessor, placement, &overflow));
    }

    let Some(zone) = new_zone(ring, placement) else {
        return Err(explain_joiner_limit("this node", &overflow));
    };

    // The first member of a zone has another option: to wait in an existing zone for the others.
    let mut error = explain_joiner_limit(&format!("the first member of zone {zone}"), &overflow);
    for interim in zones_of(ring) {
        let in_interim = Placement::new(Some(interim.clone()), placement.weight);
        if overflow_of(ring, joiner, &in_interim, &memory).is_none() {
            error += &format!(
                ", or start the new zone's members with --interim-zone {interim}, and then run `orrery rebalance --configured`"
            );
            break;
        }
    }
    Err(error)
}

/// Returns the zone of a placement, if the ring has zones and this is not yet one of them.
fn new_zone<'a>(ring: &Ring, placement: &'a Placement) -> Option<&'a Zone> {
    let zone = placement.zone.as_ref()?;
    let is_new = ring.has_zones() && !zones_of(ring).contains(zone);
    is_new.then_some(zone)
}

/// Explains that the joiner, called `subject`, needs more memory.
fn explain_joiner_limit(subject: &str, overflow: &Overflow) -> String {
    let problem = capacity::explain_as(subject, overflow);
    format!("{problem}; start it with {}", capacity::sufficient_limit(overflow))
}

/// Explains that a member overflows because the joiner's placement is not its predecessor's.
fn explain_replacement(
    ring: &Ring,
    predecessor: NodeId,
    placement: &Placement,
    overflow: &Overflow,
) -> String {
    let Placement { zone, weight } = ring.new_placement_of(predecessor);
    let difference =
        if *zone == placement.zone { "with another weight" } else { "in another zone" };
    let zone_flag = zone.as_ref().map(|zone| format!("--zone {zone} ")).unwrap_or_default();
    format!(
        "this node would replace {predecessor} {difference}, so {}; start it with {zone_flag}--weight {weight}, or at another address",
        capacity::explain(overflow)
    )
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

    // A rebalance in progress may still be cancelled, so the zone before it counts too.
    let before_rebalance = ring.placement_of(me).zone.as_ref();
    let is_in = |zone: &Zone| zone == current || Some(zone) == before_rebalance;
    let matches_options = is_in(configured) || profile.interim_zone.as_ref().is_some_and(is_in);
    if !matches_options {
        bail!(
            "--zone is {configured}, but {me} is in zone {current}; nothing was changed. Start it with --zone {current}, or \
             without --zone. To move it, then run `orrery rebalance --zone {me}={configured}`"
        );
    }
    Ok(())
}

/// Warns about options that the ring overrides.
pub fn warn_about_ignored_options(server: &Server) {
    let ring = server.node.ring();
    let profile = &server.process.profile;
    let current = ring.new_placement_of(server.node.id());
    if profile.placement_or(current) != *current && !server.awaits_placement.load(Acquire) {
        warn!(
            zone_in_ring = current.zone.as_ref().map_or("", Zone::as_str),
            weight_in_ring = current.weight.get(),
            "the ring has another zone or weight for this member; `orrery rebalance --configured` applies --zone and --weight"
        );
    }

    let needed = min_client_memory(ring.limits());
    if profile.max_client_memory < needed {
        warn!(
            needed,
            "--max-client-memory is too small for the cluster's --max-value; large commands will fail"
        );
    }
}
