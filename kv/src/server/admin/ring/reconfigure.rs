//! `RING REBALANCE` and `RING LIMITS`.
//!
//! A member's *placement* is its zone and weight in the ring, and its *profile* is the options that its process
//! reports. A rebalance goes through a *joint* ring, in which each member holds both its old and its new slots. Its
//! memory use is then at its *peak*.

use std::{collections::BTreeSet, sync::Arc};

use serde_json::{Value, json};
use tracing::info;

use super::zones as report;
use crate::{
    core::{
        ring::{ReconfigurationError, Ring, capacity::Forecast},
        types::{Limits, NodeId},
    },
    resp::command::reconfigure::{RaiseLimits, Rebalance},
    server::{
        cluster::{
            capacity,
            zones::{self, Disconnected},
        },
        config::{ring_settings::min_client_memory, settings::STILL_DROPPING_SLOTS},
        state::Server,
    },
};

/// The reason why a request was rejected. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum ReconfigureError {
    /// The ring does not allow the change.
    #[error(transparent)]
    NotAllowed(#[from] ReconfigurationError),
    /// Some members have not reported their profiles.
    #[error(transparent)]
    Disconnected(#[from] Disconnected),
    /// A member lacks the memory for its peak.
    #[error("{reason}; {advice}, or use --force")]
    NoRoom { reason: String, advice: String },
    /// Like `NoRoom`, with the reason, but the change may fit once the transfers of the last one have finished.
    #[error("{0}, because {STILL_DROPPING_SLOTS}; retry in a moment")]
    NoRoomYet(String),
    /// A member's memory for clients, in bytes, is too small for the new limit on values.
    #[error(
        "{member} has --max-client-memory {actual}, but this --max-value needs {needed}; restart it with more first"
    )]
    ClientMemory { member: NodeId, actual: u64, needed: u64 },
}

/// Plans a rebalance and, unless it is a dry run, proposes it. Returns the plan.
pub fn rebalance(
    server: &Server,
    ring: &Ring,
    request: &Rebalance,
) -> Result<Value, ReconfigureError> {
    // The zones and weights of the request override the configured or current ones.
    let mut placements =
        if request.is_configured { zones::configured(server, ring)? } else { Default::default() };
    for id in request.zones.keys().chain(request.weights.keys()) {
        let placement = placements.entry(*id).or_insert_with(|| ring.placement_of(*id).clone());
        if let Some(zone) = request.zones.get(id) {
            placement.zone = Some(zone.clone());
        }
        if let Some(weight) = request.weights.get(id) {
            placement.weight = *weight;
        }
    }

    // Every member must have reported its profile. A dry run only notes in its plan that some have not.
    if !request.is_dry_run {
        zones::profiles(server, ring)?;
    }

    let joint = ring.rebalanced(&placements)?;
    let memory = capacity::measure(server);
    let forecast = Forecast::new(ring, &memory);
    let plan = describe(server, ring, joint.as_ref().unwrap_or(ring), &forecast);

    // There is no joint ring if nothing would change.
    let Some(joint) = joint else { return Ok(plan) };
    if request.is_dry_run {
        return Ok(plan);
    }

    if let Err(overflow) = forecast.check(&joint)
        && !request.is_forced
    {
        let reason = capacity::explain(&overflow);
        if overflow.is_provisional {
            return Err(ReconfigureError::NoRoomYet(reason));
        }
        let advice = capacity::advice(ring, &overflow);
        return Err(ReconfigureError::NoRoom { reason, advice });
    }

    info!(epoch = joint.epoch().0, "operator requested a rebalance");
    server.node.propose_ring(Arc::new(joint), request.is_forced);
    Ok(plan)
}

/// Describes the rebalance from a final ring to a joint one. They are the same if there is nothing to do.
fn describe(server: &Server, before: &Ring, joint: &Ring, forecast: &Forecast<'_>) -> Value {
    // The final ring follows once every member has its data.
    let is_synced = true;
    let completed = joint.after(&BTreeSet::new(), is_synced);
    let after = completed.as_ref().unwrap_or(joint);

    let slots_before = before.shares();
    let slots_during = joint.held_slots();
    let slots_after = after.shares();
    let peaks = forecast.peaks(joint);

    let total: usize = slots_after.values().sum();
    // On the joint ring a member has dropped nothing yet, so its growth is the number of slots that it receives.
    let moved: usize = slots_during.iter().map(|(id, slots)| slots - slots_before[id]).sum();

    let mut members = Vec::new();
    for (id, slots) in &slots_after {
        let placement = after.placement_of(*id);
        let peak = &peaks[id];
        // A limit of zero means that the member has none.
        let max_memory = if peak.limit > 0 { Some(peak.limit) } else { None };

        members.push(json!({
            "id": id.to_string(),
            "zone": placement.zone,
            "weight": placement.weight,
            "configured_zone": server.profile_of(*id).and_then(|profile| profile.zone),
            "slots_before": slots_before[id],
            "slots": slots,
            "share": *slots as f64 / total as f64,
            "bytes": forecast.bytes(*slots).min(peak.bytes),
            "peak_bytes": peak.bytes,
            "max_memory": max_memory,
        }));
    }

    json!({
        "epoch": before.epoch().0,
        "changes": joint.is_joint(),
        "slots_moved": moved,
        "slots_total": total,
        "bytes_moved": forecast.bytes(moved),
        "members": members,
        "overflow": forecast.check(joint).err().as_ref().map(capacity::explain),
        "unavailable": zones::profiles(server, before).err().map(|error| error.to_string()),
        "zones": report::describe(after),
        "survives_zone_loss": after.survives_zone_loss(),
        "zone_summary": report::summary(after),
    })
}

/// Proposes higher limits on keys and values.
pub fn raise_limits(
    server: &Server,
    ring: &Ring,
    request: RaiseLimits,
) -> Result<(), ReconfigureError> {
    let current = ring.limits();
    let limits = Limits {
        key: request.key.unwrap_or(current.key),
        value: request.value.unwrap_or(current.value),
    };
    // There is no next ring if the limits are unchanged.
    let Some(next) = ring.with_raised_limits(limits)? else { return Ok(()) };

    // A new cluster gets its initial zones only if its ring was never reconfigured, so they must come first.
    if zones::is_assignment_due(server, ring) {
        return Err(ReconfigurationError::Changing.into());
    }

    // Every member must have reported its profile, and have the client memory for the larger values.
    let raises_max_value = limits.value > current.value;
    let needed = min_client_memory(limits);
    for (member, profile) in zones::profiles(server, ring)? {
        if raises_max_value && profile.max_client_memory < needed {
            return Err(ReconfigureError::ClientMemory {
                member,
                actual: profile.max_client_memory,
                needed,
            });
        }
    }

    server.node.propose(Arc::new(next));
    Ok(())
}
