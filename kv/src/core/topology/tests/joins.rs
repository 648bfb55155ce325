//! Tests of joins and rejoins.

use super::*;
use crate::core::ring::ChangeError;

fn join(address: &str, instance: u64) -> Change {
    Change::Join(Joiner::new(address, instance))
}

/// Returns the instance ids of the members at an address.
fn instances(ring: &Ring, address: &str) -> Vec<u64> {
    let at = ring.members().values().filter(|member| member.address == address);
    at.map(|member| member.instance).collect()
}

#[test]
fn latest_join_request_from_an_address_wins() {
    let mut world = World::new(3, &ring(3, 2));
    // Nothing is proposed in between.
    for instance in [9, 7] {
        world.nodes[0].request_change(join("x:1", instance));
    }

    world.step(1, TopologyInput::Gone(BTreeSet::new()));
    world.settle(&[1, 2, 3]);

    assert_eq!(
        instances(world.nodes[0].ring(), "x:1"),
        [7],
        "request order decides, not the instance id"
    );
}

#[test]
fn decided_ring_is_sent_to_the_joiner() {
    let mut world = World::new(3, &ring(3, 2));
    world.step(1, TopologyInput::Change(join("x:1", 9)));

    let mut recipients = BTreeSet::new();
    while !world.in_flight.is_empty() {
        let (from, to, message) = world.in_flight.remove(0);
        if matches!(message.body, TopologyBody::Ring(_)) {
            recipients.insert(to.0);
        }
        if to.0 <= 3 {
            world.step(to.0, TopologyInput::Message(from, message));
        }
    }

    assert_eq!(recipients, [2, 3, 4].into());
}

#[test]
fn restarted_joiner_replaces_itself_in_joint_ring() {
    let mut world = World::new(3, &ring(3, 2));
    world.step(1, TopologyInput::Change(join("x:1", 9)));
    world.settle(&[1, 2, 3]);
    assert!(world.nodes[0].ring().is_joint());

    world.step(2, TopologyInput::Change(join("x:1", 7)));
    world.settle(&[1, 2, 3]);
    for _ in 0..10 {
        for node in 1..=3 {
            if world.armed[node as usize - 1].contains(&TopologyTimer::Propose) {
                world.fire(node, TopologyTimer::Propose);
                world.settle(&[1, 2, 3]);
            }
        }
    }

    assert_eq!(instances(world.nodes[0].ring(), "x:1"), [7]);
}

#[test]
fn stale_join_request_does_not_displace_current_joiner() {
    let mut world = World::new(3, &ring(3, 2));
    // n2 holds the request of an earlier process, which has died.
    world.nodes[1].request_change(join("x:1", 9));

    world.step(1, TopologyInput::Change(join("x:1", 7)));
    world.settle(&[1, 2, 3]);
    assert_eq!(instances(world.nodes[1].ring(), "x:1"), [7]);

    world.step(2, TopologyInput::Gone(BTreeSet::new()));
    world.settle(&[1, 2, 3]);
    assert_eq!(instances(world.nodes[1].ring(), "x:1"), [7]);
}

#[test]
fn pending_join_limit_does_not_block_operator_changes() {
    let mut topology = World::new(1, &ring(3, 2)).nodes.remove(0);
    for n in 0..200 {
        topology.request_change(join(&format!("x{n}:1"), n + 1));
    }

    assert_eq!(topology.pending.len(), MAX_PENDING_JOINS);

    topology.request_change(Change::Leave(NodeId(2)));
    assert!(topology.pending.contains_key(&Change::Leave(NodeId(2))));
}

#[test]
fn pending_join_limit_exempts_one_replacement_per_member() {
    let joint = after(&ring(3, 2), &[join("node4:1", 4)]);
    let mut topology = World::new(1, &joint).nodes.remove(0);
    for n in 100..300 {
        topology.request_change(join(&format!("x{n}:1"), n));
    }

    // A restarted joiner, and an active member that lost its disk.
    for replacement in [join("node4:1", 5), join("node2:1", 6)] {
        topology.request_change(replacement.clone());
        assert!(topology.pending.contains_key(&replacement));
    }

    let alias = Joiner { replaces: [NodeId(4)].into(), ..Joiner::new("alias:1", 7) };
    topology.request_change(Change::Join(alias));
    assert_eq!(topology.pending.len(), MAX_PENDING_JOINS + 2);
}

#[test]
fn cancelled_joiner_is_rejected_but_new_instance_is_allowed() {
    let joint = after(&ring(3, 1), &[join("node4:1", 4)]);
    let cancelled = after(&joint, &[Change::Cancel(joint.epoch())]);
    assert_eq!(cancelled.allows(&join("node4:1", 4)), Err(ChangeError::GivenUp));
    assert_eq!(cancelled.allows(&join("node4:1", 5)), Ok(()));
}

/// If the joiner died after the eviction, fewer than R members would remain.
#[test]
fn eviction_does_not_count_joiner_as_replacement() {
    let mut world = World::new(3, &ring(3, 3));
    world.step(1, TopologyInput::Change(join("x:1", 9)));
    world.settle(&[1, 2, 3]);
    assert!(world.nodes[0].ring().is_joint());

    world.step(1, TopologyInput::Gone([NodeId(3)].into()));
    assert!(world.nodes[0].evictions().is_empty());

    world.step(1, TopologyInput::Gone([NodeId(4)].into()));
    assert_eq!(world.nodes[0].evictions(), [Change::Evict(NodeId(4))].into());

    // The same holds if both are down at once.
    world.step(1, TopologyInput::Gone([NodeId(3), NodeId(4)].into()));
    assert_eq!(world.nodes[0].evictions(), [Change::Evict(NodeId(4))].into());
}

/// Without the eviction, the change would wait forever for the dead member.
#[test]
fn dead_member_blocking_change_is_evicted_if_joiner_replaces_it() {
    let changes = [join("x:1", 9), Change::Leave(NodeId(4))];
    let joint = after(&ring(4, 3), &changes);
    let mut topology = World::new(3, &joint).nodes.remove(0);
    topology.gone = [NodeId(3)].into();
    assert_eq!(topology.evictions(), [Change::Evict(NodeId(3))].into());
}

#[test]
fn proposer_admits_one_of_several_joiners_at_replication_three() {
    let mut world = World::new(3, &ring(3, 3));
    for n in 1..=3 {
        world.nodes[0].request_change(join(&format!("x{n}:1"), n));
    }

    world.step(1, TopologyInput::Gone(BTreeSet::new()));
    world.settle(&[1, 2, 3]);

    assert_eq!(world.nodes[2].ring().members().len(), 4);
}

#[test]
fn joiner_that_withdraws_is_dropped_and_the_leave_goes_on() {
    let joint = after(&ring(4, 3), &[join("x:1", 9), Change::Leave(NodeId(4))]);
    let mut world = World::new(5, &joint);

    world.step(1, TopologyInput::Withdraw(join("x:1", 9)));
    assert!(world.in_flight.is_empty(), "only the joiner itself withdraws");

    world.step(5, TopologyInput::Withdraw(join("x:1", 9)));
    world.settle(&[1, 2, 3, 4, 5]);

    let ring = world.nodes[0].ring();
    assert!(ring.is_join_cancelled(9));
    assert!(joint.may_be_followed_by(ring));
    assert_eq!(ring.members()[&NodeId(4)].state, MemberState::Leaving);
}

#[test]
fn late_withdrawal_or_death_report_evicts_no_active_member() {
    let joint = after(&ring(3, 3), &[join("x:1", 9)]);
    let joined = Arc::new(joint.after(&BTreeSet::new(), true).unwrap());
    for (ring, is_dropped) in [(joint, true), (joined, false)] {
        let mut world = World::new(4, &ring);
        world.step(4, TopologyInput::Withdraw(join("x:1", 9)));
        assert_eq!(!world.in_flight.is_empty(), is_dropped);
        let mut effects = Effects::default();
        world.nodes[0].set_dead_joiners([NodeId(4)].into(), &mut effects);
        assert_eq!(!effects.sent.is_empty(), is_dropped);
    }
}
