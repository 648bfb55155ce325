//! Slot ownership invariant: each slot is owned by its first R distinct successors on the ring.
//!
//! Checked for each ring that a node adopts. To be independent of the ring's own walk over the tokens, the check
//! computes the distance from the slot to each member's next token.

use harness::{violation::Violation, world::INVARIANT};
use kv::core::{
    ring::{Member, MemberState, Ring},
    types::{NodeId, Slot},
};

/// The claimed owners of a slot before and after a change. The old ones are in ring order; the new ones are a set.
type Owners = (Vec<NodeId>, Vec<NodeId>);

/// Checks the owners that a ring reports for its slots.
///
/// # Errors
///
/// A slot's owners are not its successors.
pub fn check(ring: &Ring) -> Result<(), Violation> {
    check_all(ring, |slot| {
        let owners = ring.owners(slot);
        let old = owners.members(owners.old()).collect();
        (old, owners.members(owners.new_set()).collect())
    })
}

/// Checks the first and last slots, and the slots on both sides of a sample of each member's tokens.
fn check_all(ring: &Ring, owners: impl Fn(Slot) -> Owners) -> Result<(), Violation> {
    let last = ring.size() - 1;
    let is_joint = ring.members().values().any(|member| member.state != MemberState::Active);
    let tokens = ring.members().values().flat_map(|member| {
        let stride = member.tokens.len().div_ceil(4).max(1);
        member.tokens.iter().step_by(stride)
    });
    let boundary_slots = tokens.flat_map(|token| [token.0, token.0.saturating_add(1).min(last)]);
    for slot in boundary_slots.chain([0, last]).map(Slot) {
        let (actual_old, mut actual_new) = owners(slot);
        let old = successors(ring, slot, MemberState::is_old);
        let mut new =
            if is_joint { successors(ring, slot, MemberState::is_new) } else { old.clone() };
        actual_new.sort_unstable();
        new.sort_unstable();
        if actual_old != old || actual_new != new {
            let message = format!(
                "wrong owners: ring {} gives slot {} to {actual_old:?} (old) and {actual_new:?} (new), \
                 but its successors are {old:?} and {new:?}",
                ring.epoch(),
                slot.0
            );
            return Err(Violation::new(INVARIANT, message));
        }
    }
    Ok(())
}

/// Returns the R members whose next token is nearest, clockwise from a slot.
fn successors(ring: &Ring, slot: Slot, include: fn(MemberState) -> bool) -> Vec<NodeId> {
    let distance = |member: &Member| {
        let tokens = member.tokens.iter();
        // Wrapping puts tokens before the slot last, whatever the size of the ring.
        tokens.map(|token| token.0.wrapping_sub(slot.0)).min()
    };
    let members = ring.members().iter().filter(|(_, member)| include(member.state));
    let mut nearest: Vec<(Option<u16>, NodeId)> =
        members.map(|(id, member)| (distance(member), *id)).collect();
    if nearest.len() > ring.replication() {
        nearest.select_nth_unstable(ring.replication());
        nearest.truncate(ring.replication());
    }
    nearest.sort_unstable();
    nearest.into_iter().map(|(_, id)| id).collect()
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
            let all = successors(&ring, slot, MemberState::is_old);
            (all.clone(), all)
        };
        assert_eq!(check_all(&ring, owners_of), Ok(()));
        let wrong: [fn(Owners) -> Owners; 4] = [
            // Wrong order.
            |(mut old, new)| {
                old.swap(0, 1);
                (old, new)
            },
            // One owner missing, from the old set or the new one.
            |(old, new)| (old[1..].to_vec(), new),
            |(old, new)| (old, new[1..].to_vec()),
            // Wrong node.
            |(old, mut new)| {
                new[0] = NodeId(9);
                (old, new)
            },
        ];
        for corrupt in wrong {
            let violation = check_all(&ring, |slot| corrupt(owners_of(slot))).unwrap_err();
            assert_eq!(violation.property, INVARIANT);
        }
    }
}
