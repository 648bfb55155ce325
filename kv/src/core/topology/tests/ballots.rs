//! Tests of ballot round overflow. Each attempt adds only one round, so only a forged message can get this far.

use super::*;

/// Returns three members that have promised `round` to n2, which proposes nothing.
fn promised(round: u64) -> World {
    let ring = ring(3, 2);
    let mut world = World::new(3, &ring);
    let promised = Some(Ballot { round, node: NodeId(2) });
    for node in &mut world.nodes {
        node.acceptor = Acceptor { promised, accepted: None };
    }
    world
}

/// Requests a change at a member, and returns the round of its `Prepare`.
fn proposes(world: &mut World, node: u32, client: &str) -> u64 {
    world.step(node, TopologyInput::Change(Change::Client(NodeId(node), client.into())));
    world.nodes[node as usize - 1].proposer.ballot().unwrap().round
}

#[test]
fn the_last_round_decides_a_ring_and_the_next_ring_begins_with_the_first() {
    let mut world = promised(u64::MAX - 1);
    assert_eq!(proposes(&mut world, 1, "node1:8"), u64::MAX);
    world.settle(&[1, 2, 3]);
    assert_eq!([1, 2, 3].map(|node| world.epoch(node)), [2; 3]);
    assert_eq!(proposes(&mut world, 1, "node1:9"), 1);
}

#[test]
fn rounds_stay_at_the_last_one_and_then_only_a_higher_id_outbids_a_promise() {
    for (node, epoch) in [(1, 1), (3, 2)] {
        let mut world = promised(u64::MAX);
        assert_eq!(proposes(&mut world, node, "other:9"), u64::MAX);
        world.settle(&[1, 2, 3]);
        assert_eq!([1, 2, 3].map(|node| world.epoch(node)), [epoch; 3], "n{node}");
    }
}
