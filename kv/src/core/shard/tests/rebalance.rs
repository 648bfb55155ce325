//! Tests of pulls and handovers, including paging and message loss.

use super::*;
use crate::core::{
    message::{Offer, PulledPage, SlotPull},
    ring::capacity::tests::zoned,
    shard::state::pulls::SILENT_ROUNDS,
    types::Limits,
};

const KEYS: usize = 7;

fn key(number: usize) -> String {
    format!("{{tag}}{number}")
}

/// A ring change in which n4 joins and n3 leaves. n1, n2 and n3 hold some records of one slot.
struct Change {
    world: World,
    last: Arc<Ring>,
}

impl Change {
    /// Starts the change, optionally with a record that only n3 holds.
    fn start(only_on_n3: Option<&str>) -> Self {
        let mut world = World::new(4, 3);
        let mut members: BTreeMap<NodeId, Member> = world.shards[&NodeId(1)].ring.members().clone();
        let state = |members: &mut BTreeMap<NodeId, Member>, node, state| {
            members.get_mut(&NodeId(node)).unwrap().state = state;
        };
        state(&mut members, 3, MemberState::Leaving);
        state(&mut members, 4, MemberState::Joining);
        let joint = Arc::new(world.shards[&NodeId(1)].ring.next(members.clone()).unwrap());
        members.remove(&NodeId(3));
        state(&mut members, 4, MemberState::Active);
        let last = Arc::new(joint.next(members).unwrap());
        for number in 0..KEYS {
            for node in 1..=3 {
                world.hold(node, &key(number));
            }
        }
        if let Some(key) = only_on_n3 {
            world.hold(3, key);
        }
        for node in 1..=4 {
            world.step(node, Input::Ring(joint.clone()));
        }
        Self { world, last }
    }

    /// Runs transfer rounds, losing one message in `nth`, until n4 is done, and n3 too if `offers` is set.
    fn rounds(&mut self, nth: u64, offers: bool) {
        let mut sent = 0u64;
        for _ in 0..5_000 {
            if self.pending_transfers(4) == (0, 0)
                && (!offers || self.pending_transfers(3) == (0, 0))
            {
                return;
            }
            for node in 2..=4 {
                self.world.step(node, Input::Timer(ShardTimer::Pull));
            }
            while !self.world.waiting.is_empty() {
                self.world.waiting.retain(|(_, _, message)| {
                    sent += 1;
                    // Avoid a regular pattern, which would lose the same message of every round.
                    let is_lost =
                        xxhash_rust::xxh3::xxh3_64(&sent.to_le_bytes()).is_multiple_of(nth);
                    !is_lost && (offers || message.body.name() != "offer")
                });
                self.world.deliver(|_, _, _| true);
            }
        }
    }

    /// Returns the joint ring of a following change, which puts n1 in this state.
    fn next_ring_with_n1(&self, state: MemberState) -> Arc<Ring> {
        let mut members = self.last.members().clone();
        members.get_mut(&NodeId(1)).unwrap().state = state;
        Arc::new(self.last.next(members).unwrap())
    }

    fn pending_transfers(&self, node: u32) -> (usize, usize) {
        self.world.shards[&NodeId(node)].pending_transfers()
    }

    fn missing_keys(&self, node: u32) -> Vec<String> {
        let shard = &self.world.shards[&NodeId(node)];
        (0..KEYS).map(key).filter(|key| shard.version(key).is_none()).collect()
    }
}

impl World {
    /// Stores a record for a key on one node.
    fn hold(&mut self, node: u32, key: &str) {
        let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
        let record = Record { version, value: Some(Value::trusted("v")) };
        self.shards.get_mut(&NodeId(node)).unwrap().restore(&Key::trusted(key), &record);
    }
}

#[test]
fn pull_fetches_all_pages_despite_message_loss() {
    for nth in [3, 5, 1_000] {
        let mut change = Change::start(None);
        assert_eq!(
            change.pending_transfers(4).0,
            usize::from(RING_SIZE),
            "empty slots are pulled too"
        );
        change.rounds(nth, false);
        assert_eq!(change.pending_transfers(4).0, 0, "one message of {nth} is lost");
        assert_eq!(change.missing_keys(4), Vec::<String>::new());
        assert!(change.world.effects.notes.contains(&Counter::PullPaged));
    }
}

#[test]
fn handover_delivers_unique_record_from_any_page() {
    for only in ["{tag}", "{tag}3x", "{tag}9"] {
        let mut change = Change::start(Some(only));
        change.rounds(3, true);
        assert_eq!(change.pending_transfers(3), (0, 0));
        for node in [1, 2, 4] {
            assert!(change.world.shards[&NodeId(node)].version(only).is_some(), "n{node}: {only}");
        }
        assert!(change.world.effects.notes.contains(&Counter::OfferPaged));
        assert!(!change.world.effects.notes.contains(&Counter::SlotDropped), "the ring is joint");
    }
}

#[test]
fn start_on_joint_ring_without_transfers_reports_synced() {
    let change = Change::start(None);
    let joint = change.world.shards[&NodeId(1)].ring.clone();
    let mut effects = Effects::default();
    shard_of(1, 1, &joint).start(&mut effects);
    assert_eq!(effects.synced, [joint.epoch()]);
}

impl World {
    /// Returns the offers in the queued messages.
    fn offers(&self) -> Vec<Offer> {
        let sent = self.waiting.iter().map(|(.., message)| &message.body);
        let offers = sent.filter_map(|body| match body {
            Body::Shard(ShardBody::SlotsRequest {
                request: SlotsRequest::Offer { offers },
                ..
            }) => Some(offers.clone()),
            _ => None,
        });
        offers.flatten().collect()
    }
}

#[test]
fn handover_to_equal_replica_sends_only_digest() {
    let mut change = Change::start(None);
    change.rounds(u64::MAX, false);
    change.world.shards.get_mut(&NodeId(3)).unwrap().handovers.offered.clear();
    while change.pending_transfers(3) != (0, 0) {
        change.world.step(3, Input::Timer(ShardTimer::Pull));
        while !change.world.waiting.is_empty() {
            let offers = change.world.offers();
            assert!(offers.iter().all(|offer| matches!(offer, Offer::Whole(..))), "{offers:?}");
            change.world.deliver(|_, _, _| true);
        }
    }
}

#[test]
fn offers_are_bounded_and_resent_after_silence() {
    let mut world = World::new(4, 3);
    for number in 0..9 {
        world.hold(3, &number.to_string());
    }
    let shard = world.shards.get_mut(&NodeId(3)).unwrap();
    shard.config.bounds.versions_offered = 2;
    let joint = leaving(shard, 3);
    world.step(3, Input::Ring(joint));
    let offered = world.offers().len();
    assert_eq!(
        offered,
        2 * world.waiting.iter().filter(|(.., sent)| sent.body.name() == "offer").count()
    );
    let mut rounds = 0;
    world.waiting.clear();
    while world.offers().is_empty() {
        world.step(3, Input::Timer(ShardTimer::Pull));
        rounds += 1;
    }
    assert_eq!(rounds, SILENT_ROUNDS);
}

#[test]
fn handover_to_silent_replica_does_not_starve_other_slots() {
    const SLOTS: usize = 9;
    let mut world = World::new(4, 3);
    for number in 0..SLOTS {
        world.hold(3, &number.to_string());
    }
    let shard = world.shards.get_mut(&NodeId(3)).unwrap();
    shard.config.bounds.slots_offered = 2;
    let joint = leaving(shard, 3);
    for node in 1..=4 {
        world.step(node, Input::Ring(joint.clone()));
    }
    for _ in 0..50 * SLOTS {
        for node in 1..=3 {
            world.step(node, Input::Timer(ShardTimer::Pull));
        }
        while world.deliver(|from, to, _| from != 4 && to != 4) > 0 {}
        world.waiting.clear();
    }
    let confirmed =
        world.shards[&NodeId(3)].handovers.slots.values().map(|give| give.confirmed.len());
    assert_eq!(confirmed.collect::<Vec<_>>(), [2; SLOTS], "all but n4 have them");
}

/// Returns the joint ring in which a member leaves.
pub(super) fn leaving(shard: &Shard, node: u32) -> Arc<Ring> {
    let mut members = shard.ring.members().clone();
    members.get_mut(&NodeId(node)).unwrap().state = MemberState::Leaving;
    Arc::new(shard.ring.next(members).unwrap())
}

#[test]
fn pull_is_served_only_to_new_replicas() {
    let mut change = Change::start(None);
    let epoch = change.world.shards[&NodeId(1)].epoch();
    for (from, answers) in [(4, 1), (3, 0)] {
        change.world.waiting.clear();
        let slot = slot_of(&key(0), RING_SIZE);
        let request =
            SlotsRequest::Pull { lacks: vec![SlotPull { slot, after: None, digest: 0, begun: 0 }] };
        let body = ShardBody::SlotsRequest { shard: 0, request };
        change.world.receive(1, NodeId(from), Message { epoch, body: body.into() });
        assert_eq!(change.world.waiting.len(), answers, "n{from}");
    }
}

#[test]
fn a_joining_member_awaits_each_of_its_slots() {
    let change = Change::start(None);
    let shard = &change.world.shards[&NodeId(4)];
    for slot in (0..RING_SIZE).map(Slot) {
        assert!(shard.pulls.is_pending(slot, shard.ring.owners(slot), NodeId(4)), "{slot:?}");
    }
}

#[test]
fn offer_batches_several_versions() {
    let mut change = Change::start(None);
    change.rounds(u64::MAX, false);
    // All three recipients have reported a different digest.
    change.world.waiting.clear();
    let gives = &mut change.world.shards.get_mut(&NodeId(3)).unwrap().handovers;
    gives.offered.clear();
    for give in gives.slots.values_mut() {
        give.differ = (0..4).collect();
    }
    change.world.step(3, Input::Timer(ShardTimer::Pull));
    let versions = |offer: &Offer| match offer {
        Offer::Whole(..) => 0,
        Offer::Some(range) => range.versions.len(),
    };
    let offered: usize = change.world.offers().iter().map(versions).sum();
    assert!(offered > 3, "more than one to each of three: {offered}");
}

#[test]
fn pull_requests_next_page_immediately() {
    let mut change = Change::start(None);
    while change.missing_keys(4).len() == KEYS {
        change.world.step(4, Input::Timer(ShardTimer::Pull));
        change.world.deliver_all();
    }
    assert_eq!(change.missing_keys(4), Vec::<String>::new());
}

#[test]
fn pull_request_size_follows_previous_response() {
    let requested_after = |answered: usize, shards: u16| {
        let mut change = Change::start(None);
        let shard = &change.world.shards[&NodeId(4)];
        let epoch = shard.epoch();
        let records = change.world.shards[&NodeId(1)].records();
        let of_n1 =
            change.world.pull_requests().into_iter().filter(|((to, _), _)| *to == NodeId(1));
        let part = |((_, slot), attempt)| {
            let records = records.clone();
            let horizon = Timestamp(0);
            PulledPage { slot, after: None, records, is_last: true, horizon, begun: attempt }
        };
        let answer = SlotsAnswer::Pulled {
            of: (0, shards),
            parts: of_n1.take(answered).map(part).collect(),
        };
        change.world.waiting.clear();
        let body = ShardBody::SlotsAnswer { shard: 0, answer };
        change.world.receive(4, NodeId(1), Message { epoch, body: body.into() });
        change.world.pull_requests().len()
    };
    assert_eq!((requested_after(1, 1), requested_after(20, 1)), (32, 40));
    // With several shards, a limited request would make the omitted slots arrive twice.
    assert!(requested_after(1, 2) > 32);
}

#[test]
fn pulled_records_are_not_also_handed_over() {
    let mut change = Change::start(None);
    change.rounds(u64::MAX, true);
    assert_eq!((change.pending_transfers(3), change.pending_transfers(4)), ((0, 0), (0, 0)));
    assert!(!change.world.effects.notes.contains(&Counter::RecordHandedOver));
}

#[test]
fn slot_is_dropped_only_after_all_replicas_confirm() {
    let mut change = Change::start(None);
    change.rounds(1_000, true);
    for node in 1..=4 {
        change.world.step(node, Input::Ring(change.last.clone()));
    }
    for _ in 0..100 {
        change.world.step(3, Input::Timer(ShardTimer::Pull));
        while change.world.deliver(|from, to, _| (from, to) != (3, 4)) > 0 {}
        change.world.waiting.clear();
    }
    assert_eq!(change.missing_keys(3), Vec::<String>::new(), "n4 did not confirm");
    change.rounds(1_000, true);
    assert_eq!(change.missing_keys(3).len(), KEYS);
    assert_eq!(change.missing_keys(4), Vec::<String>::new());
}

#[test]
fn handover_completes_before_slot_is_dropped() {
    let mut change = Change::start(None);
    change.rounds(1_000, true);
    let many = 100 * change.world.shards[&NodeId(3)].config.page;
    for number in KEYS..many {
        for node in 1..=4 {
            change.world.hold(node, &key(number));
        }
    }
    for node in 1..=4 {
        change.world.step(node, Input::Ring(change.last.clone()));
    }
    assert!(!change.world.shards[&NodeId(3)].has_handed_over(), "n4 has not confirmed yet");
    while change.world.deliver(|_, _, _| true) > 0 {}
    assert!(change.world.shards[&NodeId(3)].has_handed_over());
    change.world.step(3, Input::Timer(ShardTimer::Pull));
    assert_eq!(change.pending_transfers(3), (0, 1), "the slot is dropped in batches");
    let held = change.world.shards[&NodeId(3)].counts().0;
    assert!(0 < held, "{held} of {many}");
    assert!(held < many, "{held} of {many}");
}

#[test]
fn handover_on_joint_ring_includes_old_replicas() {
    let mut change = Change::start(None);
    change.rounds(1_000, true);
    let joint = change.next_ring_with_n1(MemberState::Leaving);
    // n3 learns that it has left only after the next change has begun.
    for node in 1..=4 {
        change.world.step(node, Input::Ring(joint.clone()));
    }
    for _ in 0..100 {
        change.world.step(3, Input::Timer(ShardTimer::Pull));
        while change.world.deliver(|from, to, _| (from, to) != (3, 1)) > 0 {}
        change.world.waiting.clear();
    }
    assert_eq!(change.missing_keys(3), Vec::<String>::new(), "a cancel would keep n1 a replica");
    change.rounds(1_000, true);
    assert_eq!(change.missing_keys(3).len(), KEYS);
}

#[test]
fn handover_does_not_wait_for_evicted_replica() {
    let mut change = Change::start(None);
    change.rounds(1_000, true);
    let joint = change.next_ring_with_n1(MemberState::Evicted);
    for node in 2..=4 {
        change.world.step(node, Input::Ring(joint.clone()));
    }
    change.world.waiting.retain(|(_, to, _)| *to != NodeId(1));
    change.rounds(1_000, true);
    assert_eq!(change.missing_keys(3).len(), KEYS);
}

/// A response to a request from before a crash must not complete the pull after it.
#[test]
fn pull_attempt_id_changes_on_restart() {
    let change = Change::start(None);
    let shard = &change.world.shards[&NodeId(4)];
    let mut next = shard.clone();
    next.incarnation = Incarnation(shard.incarnation.0 + 1);
    let attempt = |shard: &Shard| shard.pull_attempt_id(&shard.pulls.slots[0].1);
    assert_ne!(attempt(shard), attempt(&next));
}

impl World {
    /// Returns the attempt id for each replica and slot in the queued pull requests.
    fn pull_requests(&self) -> BTreeMap<(NodeId, Slot), u32> {
        let asked = self.waiting.iter().flat_map(|(_, to, message)| match &message.body {
            Body::Shard(ShardBody::SlotsRequest {
                request: SlotsRequest::Pull { lacks }, ..
            }) => lacks.iter().map(|lack| ((*to, lack.slot), lack.begun)).collect(),
            _ => Vec::new(),
        });
        asked.collect()
    }
}

/// A response from one shard must not cause the other shards' slots to be requested and sent twice.
#[test]
fn pull_requests_slot_once_from_multi_shard_replica() {
    let Change { mut world, .. } = Change::start(None);
    let asked = world.pull_requests();
    let owners: BTreeSet<NodeId> = asked.keys().map(|(owner, _)| *owner).collect();
    let epoch = world.shards[&NodeId(4)].epoch();
    for owner in &owners {
        let of_first_shard =
            asked.iter().filter(|((node, slot), _)| node == owner && slot.0 % 2 == 0);
        let parts = of_first_shard.map(|((_, slot), attempt)| {
            let after = None;
            let records = Vec::new();
            let horizon = Timestamp(0);
            PulledPage { slot: *slot, after, records, is_last: true, horizon, begun: *attempt }
        });
        let answer = SlotsAnswer::Pulled { of: (0, 2), parts: parts.collect() };
        let message = Message { epoch, body: ShardBody::SlotsAnswer { shard: 0, answer } };
        world.step(4, Input::Message(*owner, message));
    }
    world.waiting.clear();
    world.step(4, Input::Timer(ShardTimer::Pull));
    let next = world.pull_requests();
    assert!(!next.is_empty(), "the next slots are requested");
    assert!(next.keys().all(|slot| !asked.contains_key(slot)));
}

#[test]
fn slot_being_pulled_is_offered_again_next_round() {
    let Change { mut world, .. } = Change::start(None);
    for round in 0..2 {
        let offered = world.deliver(|from, to, name| (from, to, name) == (3, 4, "offer"));
        assert_eq!(offered, 1, "round {round}");
        world.deliver(|from, to, name| (from, to, name) == (4, 3, "wanted"));
        world.step(3, Input::Timer(ShardTimer::Pull));
    }
}

#[test]
fn records_that_are_handed_over_are_counted() {
    let mut change = Change::start(Some("{tag}only"));
    change.rounds(u64::MAX, true);
    assert!(change.world.effects.notes.contains(&Counter::RecordHandedOver));
}

#[test]
fn leftovers_of_several_slots_are_cleared_in_turn() {
    let Change { mut world, .. } = Change::start(None);
    let asked: BTreeSet<Slot> = world.pull_requests().into_keys().map(|(_, slot)| slot).collect();
    let tags = (0..).map(|tag| format!("{{{tag}}}"));
    for tag in tags.filter(|tag| asked.contains(&slot_of(tag, RING_SIZE))).take(2) {
        for number in 0..3 {
            world.hold(4, &format!("{tag}{number}"));
        }
        for node in 1..=3 {
            let owner = world.shards.get_mut(&NodeId(node)).unwrap();
            owner.restore_horizon(slot_of(&tag, RING_SIZE), Timestamp(5));
        }
    }
    let config = &mut world.shards.get_mut(&NodeId(4)).unwrap().config;
    config.page = 1;
    config.bounds.pages = 1;
    for _ in 0..6 {
        world.deliver_all();
        world.step(4, Input::Timer(ShardTimer::Pull));
    }
    let cleared = world.effects.entries.iter().filter_map(|entry| match entry {
        Entry::Collected(_, _, keys) => Some(keys.len()),
        _ => None,
    });
    assert_eq!(
        cleared.collect::<Vec<_>>(),
        [1; 6],
        "a slot that waits adds nothing to the journal"
    );
}

#[test]
fn handover_offers_next_page_immediately() {
    let last = key(KEYS);
    let Change { mut world, .. } = Change::start(Some(&last));
    world.deliver_all();
    assert!(world.shards[&NodeId(1)].version(&last).is_some(), "no timer has to fire");
}

/// No joint ring precedes the one with higher limits, so every slot must keep its replicas.
#[test]
fn raising_limits_of_zoned_ring_keeps_quorum_writes_visible() {
    let ring = Arc::new(zoned("aaabbc"));
    let shards = (1..=6).map(|node| (NodeId(node), shard_of(node, 1, &ring))).collect();
    let mut world = World { shards, effects: Effects::default(), waiting: Vec::new() };
    let keys: Vec<Key> = (0..100).map(|number| Key::trusted(&format!("key{number}"))).collect();

    // n6 replicates every slot, because it is alone in its zone. It misses the writes.
    for key in &keys {
        let value = Some(Value::trusted("v"));
        let put = Request::Put { key: key.clone(), value, level: Level::Quorum };
        world.step(1, Input::Request(RequestId(1), ring.slot_of(key.as_bytes()), put));
        world.deliver_all_but(6);
        assert!(matches!(world.replies()[..], [Reply::Written(_)]));
    }

    let raised = Arc::new(ring.with_raised_limits(Limits::MAX).unwrap().unwrap());
    assert!(ring.may_be_followed_by(&raised));
    for node in 1..=6 {
        world.step(node, Input::Ring(raised.clone()));
    }

    // The reads must not depend on any handover, whose messages may be lost.
    world.waiting.clear();
    for key in &keys {
        let get = Request::Get { key: key.clone(), level: Level::Quorum, at_least: None };
        world.step(6, Input::Request(RequestId(2), ring.slot_of(key.as_bytes()), get));
        world.deliver_all();
        assert_eq!(value_of(&world.replies()[0]), Some("v"), "{key:?}");
    }
}
