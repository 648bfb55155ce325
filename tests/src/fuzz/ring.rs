//! Ring transition fuzz target: for any requested changes and sync state, each ring must be a valid successor of the
//! previous one, and each slot must have the right number of replicas.

use std::collections::BTreeSet;

use kv::{
    core::{
        ring::{Change, Joiner, Member, Placement, Ring},
        types::{Limits, NodeId, Slot},
    },
    wire,
};

const MAX_STEPS: usize = 60;

/// Takes the next input byte, or zero once the input is exhausted.
fn next(data: &mut &[u8]) -> u8 {
    let (first, rest) = data.split_first().unwrap_or((&0, &[]));
    *data = rest;
    *first
}

/// Fuzzes ring transitions. The input encodes an initial cluster, then the changes requested at each step.
pub fn ring(mut data: &[u8]) {
    let data = &mut data;
    let members = 1 + next(data) % 9;
    let replication = 1 + usize::from(next(data) % 6);
    let size = u16::from(members) + u16::from(next(data)) % 60;
    let addresses: Vec<String> = (0..members).map(|n| format!("h{n}:1")).collect();
    let mut ring = Ring::form(&addresses, replication, size).expect("the parameters are valid");
    check(&ring);
    for step in 0..MAX_STEPS {
        if data.is_empty() {
            return;
        }
        ring = match next(data) % 8 {
            6 => reconfigure(&ring, data).unwrap_or(ring),
            7 => force(&ring, data).unwrap_or(ring),
            count => {
                let changes = (0..count % 4).map(|_| change(&ring, step, data)).collect();
                advance(&ring, &changes, next(data).is_multiple_of(2)).unwrap_or(ring)
            }
        };
    }
}

/// Picks a member, or sometimes an unknown id.
fn node(ring: &Ring, data: &mut &[u8]) -> NodeId {
    let at = usize::from(next(data)) % (ring.members().len() + 1);
    ring.members().keys().nth(at).copied().unwrap_or(NodeId(999))
}

fn change(ring: &Ring, step: usize, data: &mut &[u8]) -> Change {
    match next(data) % 6 {
        0 | 1 => {
            // Addresses repeat, so a new process sometimes joins from an address in use.
            let address = format!("h{}:1", next(data) % 40);
            Change::Join(Joiner::new(address, 1 + step as u64))
        }
        2 => Change::Leave(node(ring, data)),
        3 => Change::Evict(node(ring, data)),
        4 => Change::Cancel(ring.epoch()),
        _ => Change::Client(node(ring, data), format!("c{}:1", next(data))),
    }
}

/// Returns the next ring, if one is due.
fn advance(ring: &Ring, changes: &BTreeSet<Change>, is_synced: bool) -> Option<Ring> {
    let next = ring.after(changes, is_synced);
    assert_eq!(ring.is_due(changes, is_synced), next.is_some(), "{ring:?}\n{changes:?}");
    let next = next?;
    assert!(ring.may_be_followed_by(&next), "{ring:?}\n{changes:?}\n{next:?}");
    check(&next);
    Some(next)
}

/// Begins a rebalance with any zones and weights, or changes the limits.
fn reconfigure(ring: &Ring, data: &mut &[u8]) -> Option<Ring> {
    let next = if let zones @ 0..6 = next(data) % 8 {
        let placement = |id| {
            let zone = next(data).checked_rem(zones).and_then(|zone| zone.to_string().parse().ok());
            Some((id, Placement::new(zone, next(data).try_into().ok()?)))
        };
        ring.rebalanced(&ring.states().keys().filter_map(placement).collect())
    } else {
        let [key, value] = [(); 2].map(|()| 3 * usize::from(next(data)));
        ring.with_raised_limits(Limits { key, value })
    };
    let next = next.ok()??;
    assert!(ring.may_be_followed_by(&next), "{ring:?}\n{next:?}");
    check(&next);
    Some(next)
}

/// Forces a ring without some permanently failed members.
fn force(ring: &Ring, data: &mut &[u8]) -> Option<Ring> {
    let failed: BTreeSet<NodeId> = (0..next(data) % 4).map(|_| node(ring, data)).collect();
    let me = ring.members().keys().find(|member| !failed.contains(member))?;
    let next = ring.forced(*me, &failed).ok()?;
    assert!(next.epoch() > ring.epoch());
    assert!(!next.is_joint());
    assert!(next.members().keys().all(|member| !failed.contains(member)));
    check(&next);
    Some(next)
}

/// Asserts that each slot has the right number of distinct old and new replicas, and that the ring survives a wire
/// round trip.
fn check(ring: &Ring) {
    let count = |predicate: fn(&Member) -> bool| {
        ring.members().values().filter(|member| predicate(member)).count().min(ring.replication())
    };
    let old = count(|m| m.state.is_old());
    let new = count(|m| m.state.is_new());
    for slot in 0..ring.size() {
        let owners = ring.owners(Slot(slot));
        let distinct: BTreeSet<&NodeId> = owners.all().iter().collect();
        assert_eq!(distinct.len(), owners.all().len(), "slot {slot} of {ring:?}");
        assert_eq!(
            (owners.old().len(), owners.new_set().len()),
            (old, new),
            "slot {slot} of {ring:?}"
        );
    }
    let with_zone = ring.states().keys().filter(|id| ring.zone_of(*id).is_some()).count();
    assert!([0, ring.members().len()].contains(&with_zone), "{ring:?}");
    let mut bytes = Vec::new();
    wire::encode(ring, &mut bytes);
    let (content, _) =
        wire::frame(&bytes).expect("the frame is within the limit").expect("a frame");
    assert_eq!(&wire::decode::<Ring>(content).expect("the ring decodes"), ring);
}
