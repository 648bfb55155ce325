//! Tests of the capacity rule at the moment of a proposal.

use super::*;
use crate::core::ring::capacity::tests::{completed, filled, placement, zoned};

/// Returns n1's topology on a ring whose fullest member is at 70% of its limit.
fn topology(ring: &Ring) -> Topology {
    let mut topology = World::new(1, &Arc::new(ring.clone())).nodes.remove(0);
    topology.report_memory(filled(ring, 70).reports, BTreeSet::new(), &mut Effects::default());
    topology
}

fn proposes(topology: &mut Topology, step: impl FnOnce(&mut Topology, &mut Effects)) -> bool {
    let mut effects = Effects::default();
    step(topology, &mut effects);
    !effects.sent.is_empty()
}

#[test]
fn dead_member_is_not_evicted_during_a_join_unless_that_is_forced() {
    let join = [Change::Join(Joiner::new("new:1", 9))].into();
    let joint = zoned("aabbcc").proposal(&join, &[(9, placement('b', 1))].into(), false).unwrap();
    let mut topology = topology(&joint);

    let gone = TopologyInput::Gone([NodeId(2)].into());
    assert!(!proposes(&mut topology, |it, env| it.handle(gone, env)));
    assert_eq!(topology.admission().held_back[0].1.member, NodeId(1));

    let eviction = [Change::Evict(NodeId(2))].into();
    assert!(proposes(&mut topology, |it, env| it.request_removals(eviction, true, env)));
}

#[test]
fn queued_leave_is_checked_when_it_starts_and_dropped_if_it_does_not_fit() {
    let joint = after(&zoned("aaabbcc"), &[Change::Leave(NodeId(3))]);
    let mut topology = topology(&joint);
    let leave = Change::Leave(NodeId(2));
    assert!(
        !proposes(&mut topology, |it, env| it.handle(TopologyInput::Change(leave.clone()), env))
    );

    let ring = Arc::new(completed(&joint));
    assert!(
        !proposes(&mut topology, |it, env| it.handle(TopologyInput::Install(ring.clone()), env))
    );

    let reports = filled(&ring, 70).reports;
    let dropped = topology.report_memory(reports, BTreeSet::new(), &mut Effects::default());
    assert_eq!(dropped[0].0, leave);
    assert!(topology.pending.is_empty());
}

#[test]
fn rebalance_and_join_that_do_not_fit_are_not_proposed() {
    let ring = zoned("aabbcc");
    let joint =
        Arc::new(ring.rebalanced(&[(NodeId(1), placement('a', 9))].into()).unwrap().unwrap());
    for is_forced in [false, true] {
        let request =
            |it: &mut Topology, env: &mut Effects| it.request_ring(joint.clone(), is_forced, env);
        assert_eq!(proposes(&mut topology(&ring), request), is_forced);
    }

    let limit = filled(&ring, 70).default_limit;
    for (limit, fits) in [(limit, true), (limit / 3, false)] {
        let request = |it: &mut Topology, env: &mut Effects| {
            it.request_join(Joiner::new("new:1", 9), placement('a', 1), limit, env);
        };
        assert_eq!(proposes(&mut topology(&ring), request), fits);
    }
}
