//! The balance that a ring change must leave: each member's share of the slots is near its entitlement.
//!
//! `before` and `next` are consecutive rings. A ring is joint during a change, and extended once it has had zones,
//! weights, a rebalance or raised limits.

use std::collections::BTreeMap;

use kv::core::{
    ring::MemberState,
    types::{NodeId, Slot},
};

use super::layout::Layout;

/// A balanced share is within this fraction of its entitlement, plus a few slots.
const SHARE_TOLERANCE: f64 = 0.1;
const SLOT_TOLERANCE: f64 = 50.0;

/// The slots by which members must end up above their entitlements or, if negative, below. Others need not differ.
type Deviations = BTreeMap<NodeId, f64>;

/// Describes a share that a change must not leave, if any. A rebalance evens out the shares, and a join among equal
/// members keeps them as even as the existing tokens allow.
pub(super) fn imbalance(before: &Layout, next: &Layout) -> Option<String> {
    if before.ring.is_joint() {
        return None;
    }
    if next.is_rebalancing() {
        return uneven_share(next, &Deviations::new());
    }

    let is_plain_join = !next.ring.has_placements() && next.staying() == next.members();
    let was_even = uneven_share(before, &Deviations::new()).is_none();
    if is_plain_join && was_even {
        return uneven_share(next, &unavoidable_deviations(before, next));
    }
    None
}

/// Returns the deviations of the most even shares that a join allows, whichever tokens the joiners get.
///
/// Each joiner displaces at most a slot's last replica. After departures, a member may be the last one of too few slots,
/// and keeps an excess. The others lack that many slots, in equal parts as far as each can lose its part.
fn unavoidable_deviations(before: &Layout, next: &Layout) -> Deviations {
    let joiners = next.members_in(MemberState::Joining).len();
    let kept_replicas = before.ring.replication().saturating_sub(joiners);

    // Each member's deviation if it loses every slot that it can, with the greatest first.
    let mut lowest = Vec::new();
    for (id, entitlement) in next.ring.entitlements() {
        let keeps = |slot: &u16| {
            let in_ring_order = before.ring.owners(Slot(*slot)).all();
            in_ring_order.iter().take(kept_replicas).any(|replica| *replica == id)
        };
        let kept_slots = (0..before.ring.size()).filter(keeps).count();
        lowest.push((id, kept_slots as f64 - entitlement));
    }
    lowest.sort_by(|(_, one), (_, other)| other.total_cmp(one));

    let mut deviations = Deviations::new();
    let mut excess = 0.0;
    for (index, &(id, lowest_deviation)) in lowest.iter().enumerate() {
        let equal_part = excess / (lowest.len() - index) as f64;
        let deviation = lowest_deviation.max(-equal_part);
        excess += deviation;
        deviations.insert(id, deviation);
    }
    deviations
}

/// Describes a member whose share is too far from its entitlement, if any. An unavoidable deviation widens the tolerance
/// of its own member, on its own side.
fn uneven_share(layout: &Layout, unavoidable: &Deviations) -> Option<String> {
    for (id, due) in layout.ring.entitlements() {
        let tolerance = SHARE_TOLERANCE * due + SLOT_TOLERANCE;
        let deviation = unavoidable.get(&id).copied().unwrap_or(0.0);
        let allowed = due + deviation.min(0.0) - tolerance..=due + deviation.max(0.0) + tolerance;

        let slots = layout.count_slots(|range| range.new.contains(&id));
        if !allowed.contains(&(slots as f64)) {
            return Some(format!("gives {id} {slots} slots, but it is entitled to {due:.0}"));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use kv::core::ring::{Member, RING_SIZE, Ring, allocate};

    use super::*;

    /// Returns a ring of `nodes` initial members, of which only those in the bit set `staying` are left.
    fn after_departures(nodes: u32, replication: usize, staying: u32) -> Layout {
        let addresses = Vec::from_iter((1..=nodes).map(|node| format!("h{node}:1")));
        let first = Ring::form(&addresses, replication, RING_SIZE).unwrap();
        let mut members = first.members().clone();
        members.retain(|id, _| staying & (1 << (id.0 - 1)) != 0);
        Layout::new(first.next(members).unwrap())
    }

    fn allocated_tokens(layout: &Layout) -> Vec<Slot> {
        let ring = &layout.ring;
        allocate::join(ring.members(), 1, ring.replication(), RING_SIZE).unwrap().remove(0)
    }

    fn with_joiner(before: &Layout, tokens: Vec<Slot>) -> Layout {
        let joiner = Member {
            address: "joiner:1".into(),
            client: String::new(),
            instance: 1,
            state: MemberState::Joining,
            tokens,
        };
        let mut members = before.ring.members().clone();
        members.insert(NodeId(10), joiner);
        Layout::new(before.ring.next(members).unwrap())
    }

    #[test]
    fn join_after_any_departures_is_as_even_as_the_tokens_allow() {
        let mut imbalances = Vec::new();
        for nodes in 1..=7 {
            for replication in 1..=nodes as usize {
                for staying in 1..1 << nodes {
                    let before = after_departures(nodes, replication, staying);
                    let next = with_joiner(&before, allocated_tokens(&before));
                    if let Some(share) = imbalance(&before, &next) {
                        imbalances
                            .push(format!("{staying:b} of {nodes}, R={replication}: {share}"));
                    }
                }
            }
        }
        assert!(imbalances.is_empty(), "{imbalances:#?}");
    }

    #[test]
    fn excess_is_unavoidable_only_if_departures_leave_uneven_gaps() {
        // Of n2, n3 and n4, two are the last replica of a sixth of the slots, but would have to lose a quarter.
        for (staying, expected) in [(0b111111, 0.0), (0b010101, 0.0), (0b001110, 2_731.0)] {
            let before = after_departures(6, 3, staying);
            let next = with_joiner(&before, allocated_tokens(&before));
            let deviations = unavoidable_deviations(&before, &next);

            let excess: f64 = deviations.values().map(|deviation| deviation.max(0.0)).sum();
            assert!((excess - expected).abs() <= expected / 100.0, "{staying:b}: {deviations:?}");
            let total: f64 = deviations.values().sum();
            assert!(total.abs() < 1.0, "{staying:b}: {deviations:?}");
        }
    }

    #[test]
    fn joiner_with_half_its_tokens_is_an_imbalance() {
        for staying in [0b111111, 0b001110] {
            let before = after_departures(6, 3, staying);
            let mut tokens = allocated_tokens(&before);
            tokens.truncate(tokens.len() / 2);
            assert!(imbalance(&before, &with_joiner(&before, tokens)).is_some(), "{staying:b}");
        }
    }
}
