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
fn max_round_decides_and_next_epoch_restarts_at_one() {
    let mut world = promised(u64::MAX - 1);
    assert_eq!(proposes(&mut world, 1, "node1:8"), u64::MAX);
    world.settle(&[1, 2, 3]);
    assert_eq!([1, 2, 3].map(|node| world.epoch(node)), [2; 3]);
    assert_eq!(proposes(&mut world, 1, "node1:9"), 1);
}

#[test]
fn saturated_round_is_outbid_only_by_higher_node_id() {
    for (node, epoch) in [(1, 1), (3, 2)] {
        let mut world = promised(u64::MAX);
        assert_eq!(proposes(&mut world, node, "other:9"), u64::MAX);
        world.settle(&[1, 2, 3]);
        assert_eq!([1, 2, 3].map(|node| world.epoch(node)), [epoch; 3], "n{node}");
    }
}
