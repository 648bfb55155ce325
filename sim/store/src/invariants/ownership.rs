//! Slot ownership invariant: each slot is owned by its first R distinct successors on the ring. With zones it is P22
//! zone-placement: they are the first R by their rank within their zone, which spreads them as evenly as the zones allow.
//!
//! Checked for each ring that a node adopts. To be independent of the ring's own walk over the tokens, the check
//! computes the distance from the slot to each member's next token.
//!
//! R is the replication factor. A member's *tokens* are its positions on the ring, and its *entitlement* is the
//! number of slots that its weight and zone should give it. A ring has two *sides*, the members before and after
//! its change, which are equal if no change is in progress.

use std::collections::BTreeMap;

use kv::core::{
    ring::{MemberState, Placement, Ring},
    types::{NodeId, Slot},
};
use sim_engine::{Violation, low_level::world::INVARIANT};

use crate::properties::catalog::Guarantee;

/// The rounding error of an entitlement, in slots.
const TOLERANCE: f64 = 0.01;

/// The maximum number of tokens of a member around which slots are checked.
const SAMPLED_TOKENS: usize = 4;

/// The claimed owners of a slot before and after a change. The old ones are in ring order; the new ones are a set.
struct Owners {
    old: Vec<NodeId>,
    new: Vec<NodeId>,
}

/// The members on one side of a change.
pub(super) type Side<'a> = BTreeMap<NodeId, Seat<'a>>;

/// A member's identity, and all that determines its slots.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Seat<'a> {
    address: &'a str,
    instance: u64,
    placement: &'a Placement,
    tokens: &'a [Slot],
}

/// Returns the members whose state `include` selects, with their current placements and tokens.
fn side(ring: &Ring, include: fn(MemberState) -> bool) -> Side<'_> {
    let mut side = Side::new();
    for (&id, member) in ring.members().iter().filter(|(_, member)| include(member.state)) {
        let seat = Seat {
            address: &member.address,
            instance: member.instance,
            placement: ring.placement_of(id),
            tokens: &member.tokens,
        };
        side.insert(id, seat);
    }
    side
}

pub(super) fn old_side(ring: &Ring) -> Side<'_> {
    side(ring, MemberState::is_old)
}

/// Returns the members after the change. One that is being reconfigured has its target placement and tokens.
pub(super) fn new_side(ring: &Ring) -> Side<'_> {
    let mut side = side(ring, MemberState::is_new);
    for (id, seat) in &mut side {
        if let Some((placement, tokens)) = ring.target_of(*id) {
            seat.placement = placement;
            seat.tokens = tokens;
        }
    }
    side
}

/// Checks the owners that a ring reports for its slots.
///
/// # Errors
///
/// A slot's owners are not its successors.
pub fn check(ring: &Ring) -> Result<(), Violation> {
    check_summaries(ring)?;
    check_all(ring, |slot| {
        let owners = ring.owners(slot);
        let old = owners.members(owners.old()).collect();
        let new = owners.members(owners.new_set()).collect();
        Owners { old, new }
    })
}

/// Checks what a ring reports about its members as a whole.
fn check_summaries(ring: &Ring) -> Result<(), Violation> {
    let wrong = |what| {
        let message = format!("wrong summary: ring {} misreports {what}", ring.epoch());
        Err(Violation::new(INVARIANT, message))
    };
    let old = old_side(ring);
    let new = new_side(ring);

    // A member that stays counts with its new placement.
    let departing = old.iter().filter(|(id, _)| !new.contains_key(id));
    let has_zones = departing.chain(&new).any(|(_, seat)| seat.placement.zone.is_some());
    if ring.has_zones() != has_zones {
        return wrong("whether it has zones");
    }

    // One copy of the data takes all slots. Entitlements add up to all copies, and no member gets more than one.
    let entitlements = ring.entitlements();
    let copy = f64::from(ring.size());
    let all_copies = copy * ring.replication().min(new.len()) as f64;
    if (entitlements.values().sum::<f64>() - all_copies).abs() > TOLERANCE {
        return wrong("the sum of its entitlements");
    }
    if entitlements.values().any(|slots| *slots > copy + TOLERANCE) {
        return wrong("an entitlement, which exceeds one copy");
    }

    // Below that limit, the members of a zone get the same number of slots per unit of weight.
    let mut per_weight = BTreeMap::new();
    for (id, Seat { placement, .. }) in &new {
        let weight: f64 = placement.weight.to_string().parse().expect("a weight is a number");
        if entitlements[id] < copy - TOLERANCE {
            let own = entitlements[id] / weight;
            let first_in_zone = *per_weight.entry(&placement.zone).or_insert(own);
            if (first_in_zone - own).abs() > TOLERANCE {
                return wrong("the entitlements of its members");
            }
        }
    }
    Ok(())
}

/// Returns the slots at which ownership may change: that of each sampled token, and the next one.
fn boundary_slots(side: &Side<'_>, last: Slot) -> Vec<Slot> {
    let mut slots = Vec::new();
    for seat in side.values() {
        let stride = seat.tokens.len().div_ceil(SAMPLED_TOKENS).max(1);
        for &token in seat.tokens.iter().step_by(stride) {
            let next = Slot(token.0.saturating_add(1));
            slots.extend([token, next.min(last)]);
        }
    }
    slots
}

/// Checks the first and last slots, and the slots on both sides of a sample of each member's tokens.
fn check_all(ring: &Ring, owners: impl Fn(Slot) -> Owners) -> Result<(), Violation> {
    let old_side = old_side(ring);
    let new_side = new_side(ring);
    let is_joint = old_side != new_side;

    let has_zones =
        old_side.values().chain(new_side.values()).any(|it| it.placement.zone.is_some());
    if has_zones {
        Guarantee::ZonePlacement.count_checks(1);
    }

    let last = Slot(ring.size() - 1);
    let mut slots = boundary_slots(&old_side, last);
    if is_joint {
        slots.extend(boundary_slots(&new_side, last));
    }
    slots.extend([Slot(0), last]);

    for slot in slots {
        let Owners { old: actual_old, new: mut actual_new } = owners(slot);
        let old = successors(ring, slot, &old_side);
        let mut new = if is_joint { successors(ring, slot, &new_side) } else { old.clone() };
        actual_new.sort_unstable();
        new.sort_unstable();

        if actual_old != old || actual_new != new {
            let message = format!(
                "wrong owners: ring {} gives slot {} to {actual_old:?} (old) and {actual_new:?} (new), \
                 but its successors are {old:?} and {new:?}",
                ring.epoch(),
                slot.0
            );
            let property = if has_zones { "P22" } else { INVARIANT };
            return Err(Violation::new(property, message));
        }
    }
    Ok(())
}

/// Returns the R members that should own a slot. Going clockwise from it, each zone's first member comes before any
/// zone's second, and so on.
fn successors(ring: &Ring, slot: Slot, side: &Side<'_>) -> Vec<NodeId> {
    // Wrapping puts tokens before the slot last, whatever the size of the ring.
    let distance = |tokens: &[Slot]| tokens.iter().map(|token| token.0.wrapping_sub(slot.0)).min();
    let mut nearest = Vec::from_iter(side);
    nearest.sort_by_cached_key(|(_, seat)| distance(seat.tokens));

    // A member's rank is the number of members of its zone that are nearer to the slot.
    let mut nearer_by_zone = BTreeMap::new();
    let mut ranked = Vec::new();
    for (id, seat) in nearest {
        let nearer = nearer_by_zone.entry(&seat.placement.zone).or_insert(0);
        ranked.push((*nearer, *id));
        *nearer += 1;
    }

    // Both sorts are stable, so equal ranks stay in the order of distance, and then of id.
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().take(ring.replication()).map(|(_, id)| id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_rejects_owners_that_are_not_the_successors() {
        let addresses: Vec<String> = (1..=5).map(|node| format!("node{node}:1")).collect();
        let ring = Ring::form(&addresses, 3, 256).unwrap();
        assert_eq!(check(&ring), Ok(()));

        let owners_of = |slot: Slot| {
            let all = successors(&ring, slot, &old_side(&ring));
            Owners { old: all.clone(), new: all }
        };
        assert_eq!(check_all(&ring, owners_of), Ok(()));

        let wrong: [fn(Owners) -> Owners; 4] = [
            // Wrong order.
            |mut owners| {
                owners.old.swap(0, 1);
                owners
            },
            // One owner missing, from the old set or the new one.
            |owners| Owners { old: owners.old[1..].to_vec(), ..owners },
            |owners| Owners { new: owners.new[1..].to_vec(), ..owners },
            // Wrong node.
            |mut owners| {
                owners.new[0] = NodeId(9);
                owners
            },
        ];
        for corrupt in wrong {
            let violation = check_all(&ring, |slot| corrupt(owners_of(slot))).unwrap_err();
            assert_eq!(violation.property, INVARIANT);
        }
    }
}
