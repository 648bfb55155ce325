//! Tests of ring confirmation after a pause.

use super::*;

#[test]
fn confirmation_needs_majority_and_ignores_earlier_eras() {
    let ring = ring(5, 3);
    let mut world = World::new(5, &ring);

    world.step(1, TopologyInput::Paused(7));
    assert_eq!(world.in_flight.len(), 4);
    let early = world.in_flight.clone();
    world.settle(&[1, 2]);
    assert_eq!(world.confirmed, [], "two of five are not a majority");

    world.step(1, TopologyInput::Paused(8));
    world.in_flight = early;
    world.settle(&[1, 2, 3, 4, 5]);
    assert_eq!(world.confirmed, [], "the responses belong to the previous era");

    assert!(world.armed[0].contains(&TopologyTimer::Confirm));
    world.step(1, TopologyInput::Timer(TopologyTimer::Confirm));
    world.settle(&[1, 2, 3]);
    assert_eq!(world.confirmed, [(1, 8, Epoch(1))]);

    world.step(1, TopologyInput::Timer(TopologyTimer::Confirm));
    assert!(world.in_flight.is_empty(), "the confirmation is complete");
    assert_eq!(world.confirmed.len(), 1, "the confirmation is complete");
}

#[test]
fn confirmation_restarts_on_ring_learned_after_pause() {
    let ring = ring(3, 3);
    let mut world = World::new(4, &ring);
    let next = after(&ring, &[Change::Join(Joiner::new("node4:1", 4))]);
    for node in 2..=4 {
        world.step(node, TopologyInput::Install(next.clone()));
    }
    world.in_flight.clear();

    world.step(1, TopologyInput::Paused(7));
    world.settle(&[1, 2, 3, 4]);

    assert_eq!(world.nodes[0].ring().epoch(), next.epoch());
    assert_eq!(world.confirmed, [(1, 7, next.epoch())]);
}

#[test]
fn confirmation_fails_when_evicted_and_is_immediate_when_alone() {
    let three = ring(3, 3);
    let mut world = World::new(3, &three);
    let joint = after(&three, &[Change::Evict(NodeId(1))]);
    let last = Arc::new(joint.after(&BTreeSet::new(), true).unwrap());
    for node in [2, 3] {
        world.step(node, TopologyInput::Install(last.clone()));
    }
    world.in_flight.clear();

    world.step(1, TopologyInput::Paused(7));
    world.settle(&[1, 2, 3]);
    world.step(1, TopologyInput::Timer(TopologyTimer::Confirm));
    world.settle(&[1, 2, 3]);

    assert_eq!((world.nodes[0].ring().epoch(), &world.confirmed[..]), (last.epoch(), &[][..]));

    let mut alone = World::new(1, &ring(1, 3));
    alone.step(1, TopologyInput::Paused(7));
    assert_eq!(alone.confirmed, [(1, 7, Epoch(1))]);
}
