//! Topology unit tests. Each test delivers or drops every message explicitly.

mod ballots;
mod capacity;
mod joins;
mod pauses;

use std::{collections::BTreeSet, sync::Arc};

use super::{pending_changes::MAX_PENDING_JOINS, step::PENDING_EPOCHS, *};
use crate::core::{
    env::{Clock, Counter, Entry, Journal, Network, Publish, Timers, TopologyTimer, Trace},
    message::{Body, Message, Paxos, TopologyBody},
    ring::{Acceptor, Change, ChangeError, Joiner, MemberState, RING_SIZE, Ring},
    time::{Micros, Timestamp},
    types::{Ballot, Epoch, Limits, NodeId},
};

/// The collected effects of a step.
#[derive(Default)]
struct Effects {
    sent: Vec<(NodeId, Message<TopologyBody>)>,
    timers: Vec<TopologyTimer>,
    notes: Vec<Counter>,
    confirmed: Vec<(u64, Epoch)>,
}

impl Clock for Effects {
    fn now(&self) -> Timestamp {
        Timestamp::from_micros(1)
    }

    fn uptime(&self) -> Micros {
        Micros(1)
    }
}

impl Timers<TopologyTimer> for Effects {
    fn set_timer(&mut self, timer: TopologyTimer, _after: Micros) {
        self.timers.push(timer);
    }
}

impl Network for Effects {
    fn send(&mut self, to: NodeId, message: Message) {
        let Message { epoch, body: Body::Topology(body) } = message else {
            panic!("not a topology message: {message:?}");
        };
        self.sent.push((to, Message { epoch, body }));
    }
}

impl Journal for Effects {
    fn persist(&mut self, _entry: Entry) {}
}

impl Trace for Effects {
    fn note(&mut self, note: Counter) {
        self.notes.push(note);
    }
}

impl Publish for Effects {
    fn publish(&mut self, _ring: Arc<Ring>) {}

    fn confirmed(&mut self, era: u64, epoch: Epoch) {
        self.confirmed.push((era, epoch));
    }
}

fn ring(members: usize, replication: usize) -> Arc<Ring> {
    let addresses: Vec<String> = (1..=members).map(|n| format!("node{n}:1")).collect();
    Arc::new(Ring::form(&addresses, replication, RING_SIZE).unwrap())
}

fn after(ring: &Ring, changes: &[Change]) -> Arc<Ring> {
    Arc::new(ring.after(&changes.iter().cloned().collect(), false).unwrap())
}

/// Topologies n1, n2, … and the messages between them.
struct World {
    nodes: Vec<Topology>,
    armed: Vec<BTreeSet<TopologyTimer>>,
    notes: Vec<Counter>,
    /// Each confirmed ring, as node, era and epoch.
    confirmed: Vec<(u32, u64, Epoch)>,
    in_flight: Vec<(NodeId, NodeId, Message<TopologyBody>)>,
}

impl World {
    fn new(nodes: u32, ring: &Arc<Ring>) -> Self {
        let config = |node| TopologyConfig {
            node: NodeId(node),
            shards: 1,
            seed: 0,
            fetch_every: Micros(100),
            propose_every: Micros(100),
            report_every: Micros(100),
        };
        let node = |node| Topology::new(config(node), ring.clone(), Acceptor::default());
        Self {
            nodes: (1..=nodes).map(node).collect(),
            armed: (1..=nodes).map(|_| BTreeSet::new()).collect(),
            notes: Vec::new(),
            confirmed: Vec::new(),
            in_flight: Vec::new(),
        }
    }

    fn step(&mut self, node: u32, input: TopologyInput) {
        let at = node as usize - 1;
        let mut effects = Effects::default();
        if let TopologyInput::Timer(timer) = &input {
            self.armed[at].remove(timer);
        }
        self.nodes[at].handle(input, &mut effects);

        for timer in effects.timers {
            assert!(self.armed[at].insert(timer), "{timer:?} is armed twice");
        }
        self.notes.extend(effects.notes);
        self.confirmed.extend(effects.confirmed.into_iter().map(|(era, at)| (node, era, at)));
        self.in_flight.extend(effects.sent.into_iter().map(|(to, m)| (NodeId(node), to, m)));
    }

    /// Delivers messages among these nodes until none remain. All other messages are lost.
    fn settle(&mut self, among: &[u32]) {
        while !self.in_flight.is_empty() {
            let (from, to, message) = self.in_flight.remove(0);
            if among.contains(&from.0) && among.contains(&to.0) {
                if message.epoch > self.nodes[to.0 as usize - 1].ring().epoch() {
                    self.step(to.0, TopologyInput::Seen(from, message.epoch));
                }
                self.step(to.0, TopologyInput::Message(from, message));
            }
        }
    }

    /// Delivers the first message from one node to another.
    fn deliver(&mut self, from: u32, to: u32) {
        let is_match =
            |(sender, receiver, _): &(NodeId, NodeId, _)| (sender.0, receiver.0) == (from, to);
        let index = self.in_flight.iter().position(is_match).unwrap();
        let (from, to, message) = self.in_flight.remove(index);
        self.step(to.0, TopologyInput::Message(from, message));
    }

    fn fire(&mut self, node: u32, timer: TopologyTimer) {
        assert!(self.armed[node as usize - 1].contains(&timer), "{timer:?} is not armed");
        self.step(node, TopologyInput::Timer(timer));
    }

    fn epoch(&self, node: u32) -> u64 {
        self.nodes[node as usize - 1].ring().epoch().0
    }
}

#[test]
fn majority_decides_a_change() {
    let mut world = World::new(3, &ring(3, 2));
    world.step(1, TopologyInput::Change(Change::Leave(NodeId(3))));
    world.settle(&[1, 2]);
    assert_eq!((world.epoch(1), world.epoch(2), world.epoch(3)), (2, 2, 1));
    assert!(world.nodes[0].ring().is_joint());
}

#[test]
fn sender_with_older_epoch_is_sent_current_ring() {
    let first = ring(3, 2);
    let next = after(&first, &[Change::Leave(NodeId(3))]);
    for body in
        [TopologyBody::IsNewest { era: 1 }, TopologyBody::Newest { era: 1 }, TopologyBody::Synced]
    {
        assert!(!body.has_ring());
        let mut world = World::new(3, &next);

        world.step(1, TopologyInput::Message(NodeId(2), Message { epoch: first.epoch(), body }));
        let [(_, NodeId(2), reply)] = &world.in_flight[..] else { panic!("{:?}", world.in_flight) };
        assert!(reply.body.has_ring());
    }
}

#[test]
fn final_ring_has_no_progress_reports() {
    let world = World::new(3, &ring(3, 2));
    assert!(!world.nodes[0].has_synced(NodeId(2)));
    assert!(!world.nodes[0].is_synced());
}

#[test]
fn leave_that_drops_below_r_members_is_rejected() {
    let leaves = |members, replication| {
        ring(members, replication)
            .allows(&Change::Leave(NodeId(1)))
            .map_err(|error| error.to_string())
    };
    assert_eq!(leaves(4, 3), Ok(()));
    let too_few = ChangeError::TooFew { stay: 2, replication: 3 };
    assert_eq!(leaves(3, 3), Err(too_few.to_string()));
    assert_eq!(leaves(2, 3), Ok(()), "the cluster is already below R members");
    assert!(ring(3, 3).allows(&Change::Evict(NodeId(1))).is_ok(), "a dead member can be evicted");
}

#[test]
fn proposer_without_majority_retries_later() {
    let mut world = World::new(3, &ring(3, 2));
    world.step(1, TopologyInput::Change(Change::Leave(NodeId(3))));
    world.settle(&[1]);

    assert_eq!(world.epoch(1), 1);

    world.fire(1, TopologyTimer::Propose);
    world.settle(&[1, 3]);
    assert_eq!((world.epoch(1), world.epoch(3)), (2, 2));
}

/// A node could decide the ring that omits it, and exit before any member learns of it. A member that needs it as an
/// acceptor could then never decide.
#[test]
fn departed_node_is_released_once_majority_has_its_ring() {
    let first = ring(3, 1);
    let joint = after(&first, &[Change::Leave(NodeId(3))]);
    let last = Arc::new(joint.after(&BTreeSet::new(), true).unwrap());
    let mut world = World::new(3, &joint);

    world.step(3, TopologyInput::Install(last));
    world.in_flight.clear();
    assert!(!world.nodes[2].is_member());
    assert!(!world.nodes[2].is_released());

    for _ in 0..3 {
        world.fire(3, TopologyTimer::Report);
        world.settle(&[1, 3]);
    }
    assert!(!world.nodes[2].is_released(), "one of two is not a majority");

    for _ in 0..2 {
        world.fire(3, TopologyTimer::Report);
        world.settle(&[1, 2, 3]);
    }
    assert_eq!((world.epoch(1), world.epoch(2)), (3, 3));
    assert!(world.nodes[2].is_released());
}

#[test]
fn accepted_ring_is_decided_after_its_proposer_dies() {
    let mut world = World::new(3, &ring(3, 1));
    world.step(1, TopologyInput::Change(Change::Leave(NodeId(3))));

    // n2 promises and accepts the ring, but its `Accepted` never reaches n1.
    for (from, to) in [(1, 2), (2, 1), (1, 2)] {
        world.deliver(from, to);
    }
    world.in_flight.clear();

    world.step(3, TopologyInput::Change(Change::Leave(NodeId(2))));
    world.settle(&[2, 3]);

    let ring = world.nodes[2].ring();
    let leaves = ring.members().iter().filter(|(_, member)| !member.state.is_new());
    assert_eq!((ring.epoch(), leaves.map(|(id, _)| id.0).collect()), (Epoch(2), vec![3]));
}

/// The peer that first announced a newer ring may be dead, and must not be queried forever.
#[test]
fn ring_is_fetched_from_most_recent_sender() {
    let first = ring(3, 2);
    let joint = after(&first, &[Change::Leave(NodeId(2))]);
    let mut world = World::new(3, &first);
    world.step(3, TopologyInput::Install(joint));

    world.step(1, TopologyInput::Seen(NodeId(2), Epoch(2)));
    world.settle(&[1, 3]);
    assert_eq!(world.epoch(1), 1);

    world.step(1, TopologyInput::Seen(NodeId(3), Epoch(2)));
    world.fire(1, TopologyTimer::Fetch);
    world.settle(&[1, 3]);
    assert_eq!(world.epoch(1), 2);
}

/// Without this, ten members that all adopt the same proposal preempt each other forever.
#[test]
fn proposer_skips_a_turn_after_hearing_a_rival() {
    let mut world = World::new(3, &ring(3, 2));
    world.step(1, TopologyInput::Change(Change::Leave(NodeId(3))));

    // n2 promises, and receives nothing more.
    let prepare = world.in_flight.iter().position(|(_, to, _)| *to == NodeId(2)).unwrap();
    let (from, to, message) = world.in_flight.remove(prepare);
    world.step(to.0, TopologyInput::Message(from, message));
    world.step(2, TopologyInput::Change(Change::Leave(NodeId(3))));
    world.in_flight.clear();

    world.fire(2, TopologyTimer::Propose);
    assert!(world.in_flight.is_empty(), "n2 heard n1 propose after its timer was armed");

    world.fire(2, TopologyTimer::Propose);
    assert!(!world.in_flight.is_empty());
}

/// A cancellation without an epoch would cancel one change after another.
#[test]
fn cancel_applies_only_to_its_epoch() {
    let first = ring(3, 1);
    let joint = after(&first, &[Change::Evict(NodeId(3))]);
    let mut world = World::new(2, &joint);

    world.step(1, TopologyInput::Change(Change::Cancel(Epoch(2))));
    world.settle(&[1, 2]);
    assert_eq!((world.epoch(1), world.nodes[0].ring().is_joint()), (3, false));
    assert_eq!(*world.nodes[0].ring().members(), *first.members());

    world.step(1, TopologyInput::Change(Change::Evict(NodeId(3))));
    world.step(1, TopologyInput::Change(Change::Cancel(Epoch(2))));
    world.settle(&[1, 2]);
    assert_eq!((world.epoch(1), world.nodes[0].ring().is_joint()), (4, true));
}

/// Cancelling must not need a majority of the new members.
#[test]
fn cancel_succeeds_when_new_members_are_dead() {
    let first = ring(3, 3);
    let joint = after(&first, &[Change::Evict(NodeId(1))]);
    let mut world = World::new(2, &joint);
    world.step(1, TopologyInput::Change(Change::Cancel(Epoch(2))));
    world.settle(&[1, 2]);
    assert_eq!((world.epoch(1), world.nodes[0].ring().is_joint()), (3, false));
}

#[test]
fn joiner_removed_in_same_proposal_is_omitted() {
    let first = ring(3, 1);
    let join = |instance| Change::Join(Joiner::new("node4:1", instance));
    let both: BTreeSet<Change> = [join(1), join(2)].into();
    let joint = first.after(&both, false).unwrap();

    let joining = |ring: &Ring| {
        let all = ring.members().iter().filter(|(_, m)| m.state == MemberState::Joining);
        all.map(|(id, _)| *id).collect::<Vec<_>>()
    };
    assert_eq!(joining(&joint), [NodeId(5)], "ids are not reused");
    assert!(first.may_be_followed_by(&joint));

    let leaves: BTreeSet<Change> = [join(1), Change::Leave(NodeId(4))].into();
    assert_eq!(first.after(&leaves, false), None, "nothing is left to change");
}

/// A joiner that gets no response retries, and its join may have completed by then.
#[test]
fn duplicate_join_request_adds_one_member() {
    let join = Change::Join(Joiner::new("node4:1", 4));
    let twice: BTreeSet<Change> = [join.clone()].into();
    let joint = after(&ring(3, 1), &[join]);

    assert_eq!(joint.after(&twice, false), None);

    let done = joint.after(&twice, true).unwrap();
    assert!(!done.is_joint());
    assert!(done.members().contains_key(&NodeId(4)));
    assert_eq!(done.after(&twice, false), None, "the joiner is already a member");
}

/// Two evictions that are each allowed could together remove all members, and the change would never complete.
#[test]
fn concurrent_evictions_keep_the_last_member() {
    let joint = after(&ring(3, 1), &[Change::Evict(NodeId(2))]);
    let rest: BTreeSet<Change> = [1, 3].map(|n| Change::Evict(NodeId(n))).into();

    let next = joint.after(&rest, false).unwrap();
    assert!(joint.may_be_followed_by(&next));
    let stays = next.members().iter().filter(|(_, member)| member.state.is_new());
    assert_eq!(stays.map(|(id, _)| *id).collect::<Vec<_>>(), [NodeId(3)]);

    assert_eq!(next.after(&rest, false), None, "the last one stays");
    assert!(!next.after(&rest, true).unwrap().is_joint());
}

/// A member that holds an old join request must not readmit a process that has since joined and been evicted.
#[test]
fn pending_change_expires_after_two_epochs() {
    let mut ring = ring(3, 1);
    let mut world = World::new(3, &ring);
    let join = Change::Join(Joiner::new("node4:1", 7));
    world.step(1, TopologyInput::Change(join));
    world.in_flight.clear();

    for _ in 0..=PENDING_EPOCHS {
        ring = Arc::new(ring.next(ring.members().clone()).unwrap());
        world.step(1, TopologyInput::Install(ring.clone()));
        world.in_flight.clear();
    }

    world.fire(1, TopologyTimer::Propose);
    assert!(world.in_flight.is_empty());
}

/// A member that received the same request, and missed the cancellation, must not make the change later.
#[test]
fn pending_change_is_dropped_after_cancellation_elsewhere() {
    let leave = || TopologyInput::Change(Change::Leave(NodeId(3)));
    let mut world = World::new(3, &ring(3, 1));
    world.step(1, leave());
    world.in_flight.clear();

    world.step(2, leave());
    world.settle(&[2, 3]);
    assert_eq!((world.epoch(1), world.epoch(2), world.epoch(3)), (1, 2, 2));

    world.step(2, TopologyInput::Change(Change::Cancel(Epoch(2))));
    world.settle(&[2, 3]);
    let cancelled = world.nodes[1].ring().clone();
    assert_eq!((cancelled.epoch(), cancelled.is_joint()), (Epoch(3), false));

    world.step(1, TopologyInput::Install(cancelled));
    world.settle(&[1, 2, 3]);
    world.fire(1, TopologyTimer::Propose);
    world.settle(&[1, 2, 3]);
    assert_eq!(world.epoch(1), 3);
}

/// A leave that is rejected because another member leaves must not proceed later, when a third one joins.
#[test]
fn pending_change_is_dropped_once_disallowed() {
    let first = ring(4, 3);
    let mut world = World::new(4, &first);

    world.step(2, TopologyInput::Change(Change::Leave(NodeId(2))));
    world.in_flight.clear();

    let joint = after(&first, &[Change::Leave(NodeId(1))]);
    world.step(2, TopologyInput::Install(joint.clone()));

    let last = Arc::new(joint.after(&BTreeSet::new(), true).unwrap());
    let join = Change::Join(Joiner::new("node5:1", 7));
    let joins = after(&last, &[join]);
    let joined = Arc::new(joins.after(&BTreeSet::new(), true).unwrap());
    assert!(joined.allows(&Change::Leave(NodeId(2))).is_ok());

    for ring in [last, joins, joined] {
        world.step(2, TopologyInput::Install(ring));
    }

    world.in_flight.clear();
    if world.armed[1].contains(&TopologyTimer::Propose) {
        world.fire(2, TopologyTimer::Propose);
    }
    assert!(world.in_flight.is_empty());
    assert!(world.nodes[1].ballot().is_none());
}

#[test]
fn acceptor_ignores_illegal_successor_ring() {
    let first = ring(3, 2);
    let joint = after(&first, &[Change::Leave(NodeId(3))]);
    let last = Arc::new(joint.after(&BTreeSet::new(), true).unwrap());
    let mut world = World::new(2, &first);

    let ballot = Ballot { round: 1, node: NodeId(2) };
    let skipping = Message { epoch: Epoch(1), body: Paxos::Accept { ballot, ring: last }.into() };
    world.step(1, TopologyInput::Message(NodeId(2), skipping));

    assert!(world.in_flight.is_empty());
    assert_eq!(*world.nodes[0].acceptor(), Acceptor::default());
}

#[test]
fn ring_with_different_size_replication_or_limits_is_ignored() {
    let mut world = World::new(1, &ring(3, 2));
    let epoch = |ring: &Ring| ring.epoch();
    let mut value = serde_json::to_value(&*ring(3, 2)).unwrap();
    let addresses: Vec<String> = (1..=3).map(|n| format!("node{n}:1")).collect();
    let default_limits = Limits::default();
    let longer = Limits { value: 1_000, ..default_limits };

    for (name, replication, size, limits) in [
        ("size", 2, 8, default_limits),
        ("replication", 3, RING_SIZE, default_limits),
        ("limits", 2, RING_SIZE, longer),
    ] {
        let other = Ring::form(&addresses, replication, size).unwrap();
        let other = other.with_limits(limits).unwrap();
        let mut other = serde_json::to_value(other).unwrap();
        other["epoch"] = 2.into();
        other["cluster"] = value["cluster"].clone();
        let other: Ring = serde_json::from_value(other).unwrap();

        let body = TopologyBody::Ring(Arc::new(other));
        world.step(1, TopologyInput::Message(NodeId(2), Message { epoch: Epoch(2), body }));
        assert_eq!(epoch(world.nodes[0].ring()), Epoch(1), "{name}");
    }

    value["epoch"] = u64::MAX.into();
    let error = serde_json::from_value::<Ring>(value).unwrap_err().to_string();
    assert!(error.contains("epoch 18446744073709551615 exceeds the maximum of 4611"), "{error}");
}

#[test]
fn fetch_abandons_peer_that_claims_nonexistent_epoch() {
    let mut world = World::new(1, &ring(3, 2));
    world.step(1, TopologyInput::Seen(NodeId(2), Epoch(1_000_000)));
    world.step(1, TopologyInput::Seen(NodeId(3), Epoch(2)));

    world.fire(1, TopologyTimer::Fetch);
    world.step(1, TopologyInput::Seen(NodeId(3), Epoch(2)));

    world.in_flight.clear();
    world.fire(1, TopologyTimer::Fetch);
    let asked: Vec<NodeId> = world.in_flight.iter().map(|(_, to, _)| *to).collect();
    assert_eq!(asked, [NodeId(3)]);
}

/// If the address that sorts last won, a member that already has that address would propose forever.
#[test]
fn latest_announced_client_address_wins() {
    let mut world = World::new(3, &ring(3, 2));
    let announce = |address: &str| TopologyInput::Change(Change::Client(NodeId(1), address.into()));

    world.step(1, TopologyInput::Change(Change::Client(NodeId(2), "node2:9".into())));
    world.step(1, announce("node1:9"));
    world.in_flight.clear();
    world.step(1, announce("node1:8"));
    world.in_flight.clear();

    world.fire(1, TopologyTimer::Propose);
    world.settle(&[1, 2, 3]);
    let client = |node| world.nodes[1].ring().members()[&NodeId(node)].client.clone();
    assert_eq!([1, 2].map(client), ["node1:8", "node2:9"]);

    let both: BTreeSet<Change> =
        ["node1:7", "node1:8"].map(|at| Change::Client(NodeId(1), at.into())).into();
    let ring = world.nodes[1].ring();
    assert_eq!((ring.after(&both, false), ring.is_due(&both, false)), (None, false));
}

#[test]
fn eviction_does_not_count_leaver_as_replacement() {
    for (members, is_evicted) in [(4, false), (5, true)] {
        let joint = after(&ring(members, 3), &[Change::Leave(NodeId(4))]);
        let mut topology = World::new(1, &joint).nodes.remove(0);
        topology.gone = [NodeId(3)].into();
        let evictions = topology.evictions();
        assert_eq!(evictions.contains(&Change::Evict(NodeId(3))), is_evicted, "of {members}");
    }
}

#[test]
fn evicted_member_is_not_evicted_again() {
    let joint = after(&ring(5, 3), &[Change::Evict(NodeId(3))]);
    let mut topology = World::new(1, &joint).nodes.remove(0);
    topology.gone = [NodeId(3)].into();
    assert!(topology.evictions().is_empty());
}

#[test]
fn departed_node_polls_members_round_robin() {
    let joint = after(&ring(10, 1), &[Change::Leave(NodeId(10))]);
    let last = Arc::new(joint.after(&BTreeSet::new(), true).unwrap());
    let mut world = World::new(10, &joint);
    world.step(10, TopologyInput::Install(last));

    world.in_flight.clear();
    for _ in 0..3 {
        world.fire(10, TopologyTimer::Report);
    }

    let mut asked: Vec<u32> = world.in_flight.iter().map(|(_, to, _)| to.0).collect();
    asked.sort_unstable();
    assert_eq!(asked, Vec::from_iter(1..=9));
}

#[test]
fn proposer_sends_nothing_to_itself() {
    let mut world = World::new(3, &ring(3, 2));
    world.step(1, TopologyInput::Change(Change::Leave(NodeId(3))));
    while let Some(&(from, to, _)) = world.in_flight.first() {
        assert_ne!(from, to);
        world.deliver(from.0, to.0);
    }
    assert_eq!(world.epoch(3), 2);
}

#[test]
fn stale_timer_does_not_preempt_next_proposal() {
    let mut world = World::new(3, &ring(3, 2));
    let moves_to = |address: &str| TopologyInput::Change(Change::Client(NodeId(1), address.into()));
    world.step(1, moves_to("node1:8"));
    world.settle(&[1, 2, 3]);

    world.step(1, moves_to("node1:9"));
    assert!(!std::mem::take(&mut world.in_flight).is_empty(), "the proposal starts at once");

    world.fire(1, TopologyTimer::Propose);
    assert!(world.in_flight.is_empty(), "the responses may still be in flight");

    world.fire(1, TopologyTimer::Propose);
    assert!(!world.in_flight.is_empty());
}
