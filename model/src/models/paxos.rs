//! Ring agreement: at most one ring is decided per epoch, despite competing proposals, lost messages and crashes.
//!
//! In a setup, `changes` pairs each requested change with the member that receives the request, `clocks` has one
//! entry for each node, and `states` is the expected number of distinct states.

use std::{collections::BTreeMap, sync::Arc};

use kv::core::{
    message::{Body, Paxos, TopologyBody},
    ring::{Change, Joiner, Member, MemberState, Ring},
    types::{Epoch, NodeId},
};

use crate::world::{Budget, ClusterModel, ModelState, Setup, ring_of};

const SLOTS: u16 = 8;

/// Selects the messages that take part in a decision. The outcome is not announced, which gives the other nodes the
/// most time to decide differently.
fn speaks(body: &Body) -> bool {
    let Body::Topology(TopologyBody::Paxos(paxos)) = body else { return false };
    match paxos {
        Paxos::Prepare { .. }
        | Paxos::Promise { .. }
        | Paxos::Accept { .. }
        | Paxos::Accepted { .. } => true,
        Paxos::Refused { .. } => false,
    }
}

/// Returns a model that sends only Paxos messages, and checks agreement in every state.
fn base(setup: Setup) -> ClusterModel {
    ClusterModel::new(Setup { speaks, ..setup })
        .always("one ring of each epoch is decided", |_, world| rings_agree(world))
}

/// Returns whether all nodes at the same epoch have the same ring.
fn rings_agree(world: &ModelState) -> bool {
    let mut by_epoch = BTreeMap::new();
    world.nodes.iter().all(|node| {
        let ring = node.topology.ring();
        let first_of_epoch = *by_epoch.entry(ring.epoch()).or_insert(ring);
        first_of_epoch == ring
    })
}

/// Returns whether a ring that satisfies the predicate was decided.
fn decided(world: &ModelState, predicate: impl Fn(&Ring) -> bool) -> bool {
    world.nodes.iter().any(|node| predicate(node.topology.ring()))
}

fn has_member(ring: &Ring, address: &str) -> bool {
    ring.members().values().any(|member| member.address == address)
}

/// Returns the join of a process with this peer address and an arbitrary instance id.
fn join(address: &str, instance: u64) -> Change {
    Change::Join(Joiner::new(address, instance))
}

/// Returns the `paxos` model, in which two members propose different rings concurrently.
pub fn model() -> ClusterModel {
    base(Setup {
        name: "paxos",
        about: "two members propose the next ring, one crashes",
        states: 363_458,
        clocks: vec![1, 1, 1],
        rings: vec![Arc::new(ring_of(3, SLOTS))],
        changes: vec![(NodeId(1), join("x:1", 7)), (NodeId(2), join("y:1", 8))],
        budget: Budget { crashes: 1, proposals: 1, ..Budget::default() },
        ..Setup::default()
    })
    .sometimes("the first proposal is decided", |_, world| {
        decided(world, |ring| has_member(ring, "x:1"))
    })
    .sometimes("the second proposal is decided", |_, world| {
        decided(world, |ring| has_member(ring, "y:1"))
    })
}

/// Returns the `paxos-joint` model, in which one member cancels a ring change while another evicts a member.
pub(crate) fn joint() -> ClusterModel {
    // The nodes start at epoch 2, on the joint ring in which n3 is leaving. They compete for epoch 3: the
    // cancellation would end the change, and the eviction would give another joint ring.
    let first = ring_of(3, SLOTS);
    let mut members = first.members().clone();
    set_state(&mut members, 3, MemberState::Leaving);
    let joint = first.next(members).expect("members of a ring");

    base(Setup {
        name: "paxos-joint",
        about: "a joint ring is given up by one member, and another evicts one",
        states: 548_336,
        clocks: vec![1, 1, 1],
        rings: vec![Arc::new(joint)],
        changes: vec![(NodeId(1), Change::Cancel(Epoch(2))), (NodeId(2), Change::Evict(NodeId(3)))],
        budget: Budget { crashes: 1, proposals: 1, ..Budget::default() },
        ..Setup::default()
    })
    .sometimes("the change is given up", |_, world| {
        decided(world, |ring| ring.epoch() == Epoch(3) && !ring.is_joint())
    })
    .sometimes("one more is left out", |_, world| {
        decided(world, |ring| ring.epoch() == Epoch(3) && ring.is_joint())
    })
}

fn set_state(members: &mut BTreeMap<NodeId, Member>, id: u32, state: MemberState) {
    members.get_mut(&NodeId(id)).expect("a member").state = state;
}
