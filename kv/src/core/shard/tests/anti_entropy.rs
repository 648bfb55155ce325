//! Tests of anti-entropy: how passes progress, complete and are abandoned, and the lag that they report.

use proptest::prelude::*;

use super::*;
use crate::core::{
    message::{Compared, Lack, Offer, Range},
    shard::{
        repair::anti_entropy::MOST_MESSAGES,
        state::anti_entropy::{IDLE_EXCHANGES, may_share},
    },
    store::GROUP_SLOTS,
};

fn record(time: u64, node: u32) -> Record {
    let version = Version { timestamp: Timestamp::from_micros(time), node: NodeId(node) };
    Record { version, value: Some(Value::trusted("v")) }
}

impl World {
    fn give(&mut self, node: u32, key: &str, record: &Record) {
        self.shards.get_mut(&NodeId(node)).unwrap().restore(&Key::trusted(key), record);
    }

    /// Advances the time without any shard detecting a pause.
    pub(super) fn wait(&mut self, micros: u64) {
        self.effects.now += micros;
        for shard in self.shards.values_mut() {
            shard.sync.ticked = self.effects.uptime();
        }
    }

    /// Delivers the queued messages, but not those that they cause. Returns true if the queue was empty.
    fn deliver_round(&mut self) -> bool {
        self.deliver(|_, _, _| true) == 0
    }

    fn tick(&mut self, node: u32) {
        self.step(node, Input::Timer(ShardTimer::Sync));
    }

    fn behind(&self, node: u32) -> Behind {
        self.shards[&NodeId(node)].behind(self.effects.uptime())
    }

    fn to_compare(&self, node: u32) -> Vec<u32> {
        self.behind(node).peers_to_compare.iter().map(|peer| peer.0).collect()
    }

    fn digests(&self, node: u32) -> Vec<(Slot, u64)> {
        self.shards[&NodeId(node)].digests()
    }
}

/// Creates two replicas of every slot. Each holds keys that the other lacks, and older versions of some. Most keys
/// share one hash tag.
fn two_that_differ(keys: u64) -> World {
    let mut world = World::new(2, 2);
    for number in 0..keys {
        let key = match number % 4 {
            0 => format!("key{number}"),
            _ => format!("{{tag}}{number}"),
        };
        match number % 3 {
            0 => world.give(1, &key, &record(1, 1)),
            1 => world.give(2, &key, &record(1, 2)),
            _ => {
                world.give(1, &key, &record(1, 1));
                world.give(2, &key, &record(number % 2 + 1, 2));
            }
        }
    }
    world
}

#[test]
fn who_does_not_own_a_slot_keeps_nothing_that_is_sent_for_it() {
    let mut world = World::new(4, 3);
    let (key, slot) = (Key::trusted("k"), slot_of_k());
    let owners = world.shards[&NodeId(1)].ring.owners(slot).all().to_vec();
    let version = Version { timestamp: Timestamp(1), node: owners[0] };
    let records = vec![(key, Record { version, value: Some(Value::trusted("v")) })];
    for node in 1..=4 {
        let body = ShardBody::Delta { slot, records: records.clone() };
        world.step(node, Input::Message(owners[0], Message { epoch: Epoch(1), body }));
        assert_eq!(world.held(node).is_some(), owners.contains(&NodeId(node)), "n{node}");
    }
}

#[test]
fn a_node_lacks_what_all_its_shards_lack() {
    let of = |number: usize, peer| Behind {
        slots_to_pull: number,
        slots_to_hand_over: 10 * number,
        peers_to_compare: [NodeId(peer)].into(),
        records_behind: 100 * number as u64,
    };
    let both = [NodeId(7), NodeId(8)].into();
    assert!(Behind::default().is_nothing() && !of(1, 7).is_nothing());
    assert_eq!(of(1, 7).and(of(2, 8)), Behind { peers_to_compare: both, ..of(3, 7) });
}

#[test]
fn one_tick_is_enough_whatever_the_owners_lack() {
    let mut world = two_that_differ(2_000);
    assert_ne!(world.digests(1), world.digests(2));
    world.tick(2);
    world.deliver_all();
    assert_eq!(world.digests(1), world.digests(2));
    assert!(world.effects.notes.contains(&Note::SyncPaged));
}

#[test]
fn equal_owners_compare_one_digest_whatever_they_hold() {
    let mut world = two_that_differ(2_000);
    world.tick(2);
    world.deliver_all();
    world.tick(2);
    assert_eq!(world.deliver(|_, _, name| name == "compare"), 1);
    assert_eq!(world.deliver(|_, _, name| name == "digest"), 1);
    assert!(world.waiting.is_empty(), "{:?}", world.waiting);
}

#[test]
fn groups_are_compared_by_the_slots_that_both_own() {
    for (nodes, replication) in [(2, 2), (2, 3), (3, 3), (4, 3), (5, 2)] {
        let mut world = World::new(nodes, replication);
        (0..500).for_each(|n| world.give(1, &format!("key{n}"), &record(1, 1)));
        let shard = &world.shards[&NodeId(1)];
        let is_shared = |slot, peer| {
            let owners = shard.ring.owners(slot);
            owners.is_old(NodeId(1)) && owners.is_old(peer)
        };
        for peer in 2..=u32::try_from(nodes).unwrap() {
            let peer = NodeId(peer);
            let shared = shard.store.groups_of(|slot| is_shared(slot, peer));
            assert_eq!(shard.groups_shared(peer, (0, 1)), shared, "{nodes} nodes");
            let odd = shard.store.groups_of(|slot| slot.0 % 2 == 1 && is_shared(slot, peer));
            assert_eq!(shard.groups_shared(peer, (1, 2)), odd, "{nodes} nodes, two shards");
        }
    }
}

#[test]
fn no_message_of_a_comparison_is_about_more_than_a_few_keys() {
    let mut world = two_that_differ(600);
    world.tick(1);
    world.tick(2);
    let most = 4 * world.shards[&NodeId(1)].config.page;
    while !world.waiting.is_empty() {
        for (_, _, message) in &world.waiting {
            if let Body::Shard(ShardBody::SlotsRequest {
                request: SlotsRequest::Versions { ranges, .. },
                ..
            }) = &message.body
            {
                assert!(ranges.iter().map(|range| range.versions.len()).sum::<usize>() <= most);
            }
            if let Body::Shard(ShardBody::SlotsAnswer {
                answer: SlotsAnswer::Newer { parts, .. },
                ..
            }) = &message.body
            {
                assert!(parts.iter().map(|part| part.records.len()).sum::<usize>() <= most);
                assert!(parts.iter().map(|part| part.want.len()).sum::<usize>() <= most);
            }
            if let Body::Shard(ShardBody::Delta { records, .. }) = &message.body {
                assert!(records.len() <= 64);
            }
        }
        world.deliver(|_, _, _| true);
    }
    assert_eq!(world.digests(1), world.digests(2));
}

#[test]
fn a_node_knows_how_far_it_is_behind_until_a_whole_comparison_found_nothing() {
    let mut world = World::new(2, 2);
    world.wait(10_000_000);
    (0..100).for_each(|n| world.give(1, &format!("{{tag}}{n}"), &record(1, 1)));
    assert_eq!(world.to_compare(2), [1], "no pass has completed yet");
    world.tick(2);
    for name in ["compare", "digest", "groups", "differ"] {
        assert_eq!(world.deliver(|_, _, said| said == name), 1, "{name}");
    }
    assert_eq!(world.behind(2).records_behind, 100);
    world.deliver(|_, _, name| name == "versions");
    world.deliver(|_, _, name| name == "newer");
    assert_eq!((world.behind(2).records_behind, world.to_compare(2)), (92, vec![1]));
    world.deliver_all();
    assert_eq!(world.digests(1), world.digests(2));
    assert_eq!(
        (world.behind(2).records_behind, world.to_compare(2)),
        (0, vec![1]),
        "the pass found missing records"
    );
    world.tick(2);
    world.deliver_all();
    assert!(world.behind(2).is_nothing());
    assert_eq!(world.to_compare(1), [2], "n1 has run no pass");
    let first = world.shards[&NodeId(1)].ring.clone();
    let next = Arc::new(first.next(first.members().clone()).unwrap());
    (1..=2).for_each(|node| world.step(node, Input::Ring(next.clone())));
    assert_eq!(world.to_compare(2), [1], "the ring is new");
}

#[test]
fn records_that_may_be_on_their_way_are_not_lacking() {
    let mut world = World::new(2, 2);
    world.wait(10_000_000);
    let now = world.effects.now().micros();
    // First a record exactly as old as a request can be, then an older one.
    world.give(1, "young", &record(now - 2 * TIMEOUT.0, 1));
    world.tick(2);
    world.deliver_all();
    assert!(world.behind(2).is_nothing());
    world.give(1, "old", &record(now - 2 * TIMEOUT.0 - 1, 1));
    world.tick(2);
    world.deliver_all();
    assert_eq!(world.to_compare(2), [1]);
}

#[test]
fn whoever_is_not_compared_with_yet_does_not_wait_for_a_tick_of_its_own() {
    let mut world = World::new(5, 5);
    world.tick(1);
    world.deliver_all();
    assert!(world.behind(1).is_nothing());
    // From now on, each tick starts a pass with one peer.
    world.tick(1);
    assert_eq!(world.waiting.len(), 1);
}

#[test]
fn a_peer_that_does_not_answer_is_given_up_for_now_and_keeps_nobody_waiting() {
    let mut world = World::new(3, 3);
    world.tick(1);
    world.deliver_all();
    assert!(world.behind(1).is_nothing());
    for _ in 0..12 {
        world.tick(1);
        while world.deliver(|_, to, _| to != 3) > 0 {}
        world.waiting.clear();
    }
    assert_eq!(world.to_compare(1), [3]);
    world.give(2, "k", &record(1, 2));
    for _ in 0..3 {
        world.tick(1);
        while world.deliver(|_, to, _| to != 3) > 0 {}
    }
    assert_eq!(world.held(1), Some("v".into()), "n2 answers");
}

#[test]
fn a_peer_that_is_slow_to_answer_is_still_known_to_have_nothing_new() {
    let mut world = World::new(2, 2);
    world.tick(1);
    world.deliver_all();
    assert!(world.behind(1).is_nothing());
    world.tick(1);
    world.tick(1);
    assert_eq!(world.to_compare(1), Vec::<u32>::new());
}

#[test]
fn shards_of_different_counts_share_what_some_slot_is_in() {
    for (ours, theirs) in [(1, 3), (2, 3), (4, 6), (8, 8), (6, 4)] {
        for (shard, other) in (0..ours).flat_map(|a| (0..theirs).map(move |b| (a, b))) {
            let is_in_both = |slot: u16| slot % ours == shard && slot % theirs == other;
            let may = may_share((shard, ours), (other, theirs));
            assert_eq!(may, (0..24).any(is_in_both), "{shard} of {ours}, {other} of {theirs}");
        }
    }
}

#[test]
fn a_shard_takes_nothing_for_slots_of_another_one() {
    let (ring, mut effects) = (ring(2, 2), Effects::default());
    for shard in 0..2 {
        let mut config = shard_of(1, 2, &ring).config;
        config.shard = shard;
        let mut shard = Shard::new(config, ring.clone(), Timestamp(0), Incarnation(1));
        let part = Compared {
            slot: slot_of_k(),
            after: None,
            upto: None,
            is_last: true,
            records: vec![(Key::trusted("k"), record(1, 2))],
            want: Vec::new(),
        };
        let answer = SlotsAnswer::Newer { pass: 1, parts: vec![part] };
        let body = ShardBody::SlotsAnswer { shard: 0, answer };
        let message = Message { epoch: ring.epoch(), body };
        shard.handle(Input::Message(NodeId(2), message), &mut effects);
        assert_eq!(shard.version("k").is_some(), shard.has(slot_of_k()));
        assert_eq!(shard.has(slot_of_k()), slot_of_k().0 % 2 == shard.config.shard);
    }
}

#[test]
fn who_had_all_gets_much_within_one_tick_too() {
    let mut world = World::new(2, 2);
    world.wait(10_000_000);
    world.tick(2);
    world.deliver_all();
    assert!(world.behind(2).is_nothing());
    (0..1_000).for_each(|n| world.give(2, &format!("{{tag}}{n}"), &record(1, 1)));
    world.tick(2);
    world.deliver_all();
    assert_eq!(world.digests(1), world.digests(2));
}

#[test]
fn so_many_messages_with_records_are_sent_at_a_time() {
    let mut world = World::new(2, 2);
    let keys: Vec<Key> =
        (0..2 * MOST_MESSAGES).map(|n| Key::trusted(&format!("{{k}}{n}"))).collect();
    let shard = world.shards.get_mut(&NodeId(1)).unwrap();
    keys.iter().for_each(|key| shard.restore(key, &record(1, 1)));
    shard.config.bounds.records_sent = 1;
    let (of_slot, mut bytes_left) = ((slot_of_k(), &keys[..]), shard.bytes_at_once());
    shard.send_records(NodeId(2), of_slot, &mut bytes_left, &mut world.effects);
    assert_eq!(world.effects.sent.len(), MOST_MESSAGES);
}

#[test]
fn records_within_the_default_limits_fill_a_message_by_their_number_and_not_by_their_bytes() {
    let mut world = World::new(2, 2);
    let shard = world.shards.get_mut(&NodeId(1)).unwrap();
    let value = Some(Value::trusted(&"v".repeat(shard.ring.limits().value)));
    let (largest, most) = (Record { value, ..record(1, 1) }, shard.config.bounds.records_sent);
    let keys: Vec<Key> = (0..most).map(|n| Key::trusted(&format!("{{k}}{n}"))).collect();
    keys.iter().for_each(|key| shard.restore(key, &largest));
    let mut bytes_left = shard.bytes_at_once();
    shard.send_records(NodeId(2), (slot_of_k(), &keys), &mut bytes_left, &mut world.effects);
    assert_eq!(world.effects.sent.len(), 1);
}

#[test]
fn however_many_slots_an_answer_is_about_so_many_bytes_follow_it() {
    let mut world = World::new(2, 2);
    let keys: Vec<Key> = (0..3).map(|n| Key::trusted(&format!("{{k}}{n}"))).collect();
    let shard = world.shards.get_mut(&NodeId(1)).unwrap();
    keys.iter().for_each(|key| shard.restore(key, &record(1, 1)));
    // Each record fills a message.
    shard.config.bounds.bytes_sent = 1;
    let mut bytes_left = shard.bytes_at_once();
    for _ in 0..MOST_MESSAGES {
        shard.send_records(NodeId(2), (slot_of_k(), &keys), &mut bytes_left, &mut world.effects);
    }
    assert_eq!(world.effects.sent.len(), MOST_MESSAGES);
}

#[test]
fn what_an_answer_has_no_room_for_comes_with_the_next() {
    let mut world = World::new(2, 2);
    world.wait(10_000_000);
    for number in 0..100 {
        let key = format!("{{tag}}{number:03}");
        world.give(1, &key, &record(2, 1));
        if number % 2 == 0 {
            world.give(2, &key, &record(1, 1));
        }
    }
    world.tick(2);
    world.deliver_all();
    assert_eq!(world.digests(1), world.digests(2));
}

/// A slot under constant writes differs at every comparison.
#[test]
fn what_is_young_is_compared_a_part_at_a_tick() {
    let mut world = World::new(2, 2);
    world.tick(2);
    world.deliver_all();
    let now = world.effects.now().micros();
    (0..1_000).for_each(|n| world.give(1, &format!("{{tag}}{n}"), &record(now, 1)));
    let mut ticks = 0;
    while world.digests(1) != world.digests(2) && ticks < 20 {
        world.tick(2);
        world.deliver_all();
        ticks += 1;
    }
    assert!((2..20).contains(&ticks), "{ticks} ticks");
}

#[test]
fn nothing_is_said_of_a_slot_that_there_is_not() {
    let slot = Slot(RING_SIZE);
    let range = || Range { slot, after: None, upto: None, versions: Vec::new() };
    let lack = Lack { slot, after: None, digest: 1, begun: 0 };
    for request in [
        SlotsRequest::Versions { pass: 1, ranges: vec![range()] },
        SlotsRequest::Offer { offers: vec![Offer::Some(range()), Offer::Whole(slot, 1)] },
        SlotsRequest::Pull { lacks: vec![lack] },
    ] {
        let mut world = World::new(3, 3);
        let body = ShardBody::SlotsRequest { shard: 0, request };
        world.step(1, Input::Message(NodeId(2), Message { epoch: Epoch(1), body }));
        let records = |message: &Message| message.body.bytes();
        assert_eq!(world.waiting.iter().map(|(.., said)| records(said)).sum::<usize>(), 0);
    }
}

#[test]
fn after_a_pause_of_its_own_a_node_trusts_no_comparison() {
    let mut world = World::new(2, 2);
    world.tick(2);
    world.deliver_all();
    assert!(world.behind(2).is_nothing());
    // A response from before the pause waits in the socket.
    world.tick(2);
    world.effects.now += 8_000_000;
    assert_eq!(world.to_compare(2), [1]);
    // So does a request, which the node ignores until it has caught up.
    world.tick(1);
    world.deliver(|_, to, name| to == 2 && name == "compare");
    assert!(world.waiting.iter().all(|(_, _, message)| message.body.name() != "digest"));
    world.tick(2);
    world.deliver(|_, _, name| name == "compare");
    let is_late = |body: &Body| {
        matches!(
            body,
            Body::Shard(ShardBody::SlotsAnswer {
                answer: SlotsAnswer::Digest { pass: 2.., .. },
                ..
            })
        )
    };
    world.waiting.retain(|(_, _, message)| is_late(&message.body));
    let late = world.waiting.remove(0);
    world.hear(2, late.0, late.2);
    assert_eq!(world.to_compare(2), [1], "the response predates the pause");
    world.deliver_all();
    assert!(world.behind(2).is_nothing());
}

#[test]
fn answers_that_come_twice_or_late_or_not_at_all_keep_no_owner_from_becoming_equal() {
    for nth in [4, 10, 40] {
        let mut world = two_that_differ(200);
        let (mut sent, mut held_back) = (0u64, Vec::new());
        for _ in 0..500 {
            (1..=2).for_each(|node| world.tick(node));
            while !world.waiting.is_empty() {
                let mut waiting = Vec::new();
                for message in std::mem::take(&mut world.waiting) {
                    sent += 1;
                    // Avoid a regular pattern, which would lose the same message of every pass.
                    match xxhash_rust::xxh3::xxh3_64(&sent.to_le_bytes()) % nth {
                        0 => {}
                        1 => held_back.push(message),
                        2 => waiting.extend([message.clone(), message]),
                        _ => waiting.push(message),
                    }
                }
                world.waiting = waiting;
                world.deliver(|_, _, _| true);
            }
            world.waiting.append(&mut held_back);
        }
        assert_eq!(world.digests(1), world.digests(2), "one in {nth}");
        assert_eq!(world.shards[&NodeId(1)].records().len(), 200);
    }
}

#[test]
fn a_slot_that_is_always_being_written_is_compared_a_part_at_a_time() {
    let mut world = World::new(2, 2);
    (0..2_000).for_each(|n| {
        (1..=2).for_each(|node| world.give(node, &format!("{{tag}}{n}"), &record(1, 1)));
    });
    world.tick(2);
    world.deliver_all();
    // One write is in flight.
    world.give(1, "{tag}", &record(1_000_000, 1));
    world.tick(2);
    let mut delivered = 0;
    while let count @ 1.. = world.deliver(|_, _, _| true) {
        delivered += count;
    }
    let versions = 4 * world.shards[&NodeId(1)].config.page;
    assert!(delivered < 2 * (2_000 / versions), "{delivered} messages");
    assert_eq!(world.digests(1), world.digests(2), "the differences found are merged");
}

#[test]
fn while_one_peer_brings_what_is_lacking_the_others_do_not_bring_it_too() {
    let mut world = World::new(3, 3);
    world.wait(10_000_000);
    for number in 0..500 {
        (1..=2).for_each(|node| world.give(node, &format!("{{tag}}{number}"), &record(1, 1)));
    }
    world.tick(3);
    for _ in 0..6 {
        world.deliver(|_, _, _| true);
    }
    assert_eq!(world.shards[&NodeId(3)].counts().0, 8, "the first response arrived");
    (1..=2).for_each(|node| world.tick(node));
    let mut sent = [0; 2];
    while !world.waiting.is_empty() {
        for (from, to, message) in &world.waiting {
            if let (NodeId(from @ 1..=2), NodeId(3)) = (from, to) {
                sent[*from as usize - 1] += match &message.body {
                    Body::Shard(ShardBody::SlotsAnswer {
                        answer: SlotsAnswer::Newer { parts, .. },
                        ..
                    }) => parts.iter().map(|part| part.records.len()).sum(),
                    Body::Shard(ShardBody::Delta { records, .. }) => records.len(),
                    _ => 0,
                };
            }
        }
        world.deliver(|_, _, _| true);
    }
    assert_eq!(world.digests(3), world.digests(1));
    assert_eq!(sent[0] + sent[1], 492, "{sent:?}");
}

/// Otherwise continuous tombstone GC would restart every pass at its first key.
#[test]
fn a_comparison_goes_on_when_a_tombstone_of_another_slot_is_collected() {
    let mut world = World::new(2, 2);
    let (large, small) = (|number: usize| format!("{{tag}}{number:03}"), "k");
    (0..200).for_each(|number| world.give(2, &large(number), &record(1, 2)));
    let lacks = |world: &World| {
        let shard = &world.shards[&NodeId(1)];
        (0..200).filter(|number| shard.version(&large(*number)).is_none()).count()
    };
    let mut lacking = lacks(&world);
    for _ in 0..200 {
        if lacking == 0 {
            return;
        }
        // The small slot differs, and has a purge after every exchange.
        world.give(2, small, &record(2, 2));
        world.tick(1);
        while !world.deliver_round() {
            let shard = world.shards.get_mut(&NodeId(1)).unwrap();
            shard.forget_up_to(slot_of_k(), Timestamp(1), Vec::new(), &mut world.effects);
        }
        lacking = lacks(&world);
    }
    panic!("{lacking} records are still missing");
}

impl World {
    /// Returns whether n1 and n2 both replicate a slot.
    fn both_own(&self, slot: Slot) -> bool {
        let owners = self.shards[&NodeId(1)].ring.owners(slot);
        owners.is_old(NodeId(1)) && owners.is_old(NodeId(2))
    }

    /// Sends a request from n1 to n2, and returns the immediate response. Other queued messages stay queued.
    fn answer_to(&mut self, request: SlotsRequest) -> Option<SlotsAnswer> {
        let (epoch, before) = (self.shards[&NodeId(2)].ring.epoch(), self.waiting.len());
        let body = ShardBody::SlotsRequest { shard: 0, request };
        self.step(2, Input::Message(NodeId(1), Message { epoch, body }));
        let sent = self.waiting.split_off(before);
        let (_, to, message) = sent.first()?;
        let Body::Shard(ShardBody::SlotsAnswer { shard: 0, answer }) = &message.body else {
            panic!("{message:?}");
        };
        assert_eq!((sent.len(), *to, message.epoch), (1, NodeId(1), epoch));
        Some(answer.clone())
    }

    /// Gives n1 a record that n2 lacks, and sends n2 a root digest request and n1's group digests. Returns whether each
    /// was answered, and asserts that any response shows the difference.
    fn answers_a_peer_that_differs(&mut self, time: u64) -> [bool; 2] {
        let mut keys = (0..).map(|number| format!("new{number}"));
        let key = keys.find(|key| self.both_own(slot_of(key, RING_SIZE))).unwrap();
        self.give(1, &key, &record(time, 1));
        let [ours, theirs] = [1, 2].map(|node| BTreeSet::from_iter(self.digests(node)));
        let slots = ours.symmetric_difference(&theirs).filter(|(slot, _)| self.both_own(*slot));
        let differ: BTreeSet<u16> = slots.map(|(slot, _)| slot.0 / GROUP_SLOTS).collect();
        let groups = self.shards[&NodeId(1)].groups_shared(NodeId(2), (0, 1)).to_vec();
        let whole = groups.iter().fold(0, |all, group| all ^ group);
        let requests = [
            SlotsRequest::Compare { shards: 1, pass: 7 },
            SlotsRequest::Groups { shards: 1, pass: 7, part: 0, parts: 1, groups },
        ];
        let [digest, groups] = requests.map(|request| self.answer_to(request));
        if let Some(answer) = &digest {
            let SlotsAnswer::Digest { pass: 7, digest, .. } = answer else { panic!("{answer:?}") };
            assert_ne!(*digest, whole);
        }
        if let Some(answer) = &groups {
            let SlotsAnswer::Differ { pass: 7, groups, .. } = answer else { panic!("{answer:?}") };
            assert_eq!(groups.iter().copied().map(u16::from).collect::<BTreeSet<_>>(), differ);
        }
        [digest.is_some(), groups.is_some()]
    }
}

/// Creates two replicas that hold the same old records in one slot.
fn two_that_agree(keys: usize) -> World {
    let mut world = World::new(2, 2);
    world.wait(10_000_000);
    for number in 0..keys {
        (1..=2).for_each(|node| world.give(node, &format!("{{tag}}{number}"), &record(1, 1)));
    }
    world
}

impl World {
    /// Runs a complete pass on n2, and asserts that it has no lag.
    fn finds_nothing(&mut self) {
        self.tick(2);
        self.deliver_all();
        assert!(self.behind(2).is_nothing());
    }

    /// Gives n1 a record in the large slot whose write may still be in flight.
    fn is_being_written(&mut self) {
        self.give(1, "{tag}young", &record(self.effects.now().micros(), 1));
    }

    /// Delivers one message of each name, in order.
    fn deliver_each(&mut self, names: &[&str]) {
        for name in names {
            assert_eq!(self.deliver(|_, _, said| said == *name), 1, "{name}");
        }
    }

    /// Drops all of n2's requests, and returns the number of further ticks until it abandons the pass.
    fn ticks_until_given_up(&mut self) -> usize {
        let mut ticks = 0..100;
        let given_up = ticks.find(|_| {
            self.tick(2);
            self.waiting.clear();
            self.to_compare(2) == [1]
        });
        given_up.expect("a pass with a silent peer is abandoned")
    }
}

/// The messages through which a pass finds the slots that differ.
const LISTING: [&str; 4] = ["compare", "digest", "groups", "differ"];

#[test]
fn a_pass_that_finds_nothing_old_has_a_fixed_number_of_exchanges_in_a_tick() {
    let mut world = two_that_agree(600);
    world.finds_nothing();
    world.is_being_written();
    world.tick(2);
    world.deliver_each(&LISTING);
    let mut exchanges = 0;
    while !world.waiting.is_empty() {
        world.deliver_each(&["versions", "newer"]);
        exchanges += 1;
    }
    assert_eq!(exchanges, IDLE_EXCHANGES);
}

#[test]
fn a_peer_has_as_long_to_answer_in_the_middle_of_a_pass_as_at_its_start() {
    let [mut at_start, mut midway] = [(); 2].map(|()| two_that_agree(600));
    at_start.finds_nothing();
    midway.finds_nothing();
    midway.is_being_written();
    // The pass uses up its exchanges and waits for the tick, which must not count as peer silence.
    midway.tick(2);
    midway.deliver_all();
    assert_eq!(midway.ticks_until_given_up(), at_start.ticks_until_given_up());
}

#[test]
fn a_question_that_was_lost_is_asked_again_at_the_next_tick() {
    let mut world = World::new(2, 2);
    world.tick(2);
    world.waiting.clear();
    world.finds_nothing();
}

#[test]
fn a_shard_compares_with_a_bounded_number_of_peers_at_a_time() {
    let mut world = World::new(5, 5);
    world.shards.get_mut(&NodeId(1)).unwrap().config.bounds.passes = 2;
    (0..4).for_each(|_| world.tick(1));
    let asked: BTreeSet<NodeId> = world.waiting.iter().map(|(_, to, _)| *to).collect();
    assert_eq!(asked.len(), 2);
}

#[test]
fn half_a_pass_does_not_show_that_nothing_is_lacking() {
    let mut world = two_that_agree(100);
    world.is_being_written();
    world.tick(2);
    world.deliver_each(&LISTING);
    world.deliver_each(&["versions", "newer"]);
    assert_eq!(world.to_compare(2), [1]);
}

#[test]
fn a_node_knows_that_it_is_behind_as_soon_as_one_old_record_was_lacking() {
    let mut world = two_that_agree(100);
    world.finds_nothing();
    world.give(1, "{tag}", &record(1, 1));
    world.tick(2);
    world.deliver_each(&LISTING);
    world.deliver_each(&["versions", "newer"]);
    assert_eq!(world.to_compare(2), [1]);
}

#[test]
fn a_pass_proves_nothing_if_tombstones_were_collected_in_a_slot_that_it_had_to_compare() {
    for (collected_in, to_compare) in [("{tag}", vec![1]), ("elsewhere", vec![])] {
        let mut world = two_that_agree(0);
        world.is_being_written();
        world.tick(2);
        world.deliver_each(&LISTING);
        let (shard, slot) =
            (world.shards.get_mut(&NodeId(2)).unwrap(), slot_of(collected_in, RING_SIZE));
        shard.forget_up_to(slot, Timestamp(1), Vec::new(), &mut world.effects);
        world.deliver_each(&["versions", "newer"]);
        assert_eq!(world.to_compare(2), to_compare, "{collected_in}");
    }
}

#[test]
fn a_pass_does_not_wait_for_a_slot_that_it_left_out() {
    let mut world = World::new(2, 2);
    world.shards.get_mut(&NodeId(2)).unwrap().config.bounds.ranges_compared = 1;
    ["a", "b"].into_iter().for_each(|key| world.give(1, key, &record(9, 1)));
    world.tick(2);
    world.deliver_each(&LISTING);
    let first = slot_of("a", RING_SIZE).min(slot_of("b", RING_SIZE));
    let shard = world.shards.get_mut(&NodeId(2)).unwrap();
    shard.forget_up_to(first, Timestamp(1), Vec::new(), &mut world.effects);
    world.deliver_all();
    assert_eq!(world.digests(1), world.digests(2), "no tick is needed");
}

#[test]
fn a_full_answer_says_how_far_it_got_and_asks_for_nothing_beyond_that() {
    let mut world = World::new(2, 2);
    (10..30).for_each(|number| world.give(2, &format!("{{tag}}{number}"), &record(1, 2)));
    let [early, late] = ["{tag}10x", "{tag}29x"].map(Key::trusted);
    let versions = [early.clone(), late].map(|key| (key, record(1, 1).version)).to_vec();
    let range = Range { slot: slot_of("tag", RING_SIZE), after: None, upto: None, versions };
    let answer = world.answer_to(SlotsRequest::Versions { pass: 1, ranges: vec![range] });
    let Some(SlotsAnswer::Newer { parts, .. }) = &answer else { panic!("{answer:?}") };
    let [Compared { upto, is_last: false, records, want, .. }] = &parts[..] else {
        panic!("{parts:?}")
    };
    assert_eq!(upto.as_ref(), Some(&records.last().unwrap().0));
    assert_eq!(*want, [early]);
}

#[test]
fn a_shard_of_a_peer_is_told_only_of_the_slots_that_it_has() {
    let mut world = World::new(2, 2);
    (0..20).for_each(|number| world.give(2, &format!("key{number}"), &record(1, 2)));
    let request =
        SlotsRequest::Groups { shards: 2, pass: 1, part: 0, parts: 1, groups: Vec::new() };
    let answer = world.answer_to(request);
    let Some(SlotsAnswer::Differ { slots, .. }) = &answer else { panic!("{answer:?}") };
    let held = world.digests(2).into_iter().map(|(slot, _)| slot);
    let (even, odd): (BTreeSet<Slot>, BTreeSet<Slot>) = held.partition(|slot| slot.0 % 2 == 0);
    assert!(!even.is_empty() && !odd.is_empty());
    assert_eq!(slots.iter().map(|(slot, ..)| *slot).collect::<BTreeSet<_>>(), even);
}

#[test]
fn the_time_that_a_node_took_to_start_is_no_pause() {
    let mut world = World::new(2, 2);
    world.effects.now = 8_000_000;
    world.shards.get_mut(&NodeId(2)).unwrap().start(&mut world.effects);
    assert!(world.answer_to(SlotsRequest::Compare { shards: 1, pass: 1 }).is_some());
}

proptest! {
    #![proptest_config(crate::core::proptest_config::usual())]

    #[test]
    fn a_replica_that_differs_answers_a_comparison_unless_it_is_catching_up(
        (nodes, replication) in prop::sample::select(vec![(2, 2), (3, 3), (4, 3)]),
        held in prop::collection::vec((1u32..=2, 0u32..60, 1u64..4), 0..60),
        rounds in 0..10,
        has_paused in prop::bool::weighted(0.2),
    ) {
        let mut world = World::new(nodes, replication);
        world.wait(10_000_000);
        for (node, number, time) in held {
            let key = format!("{{tag{}}}{number}", number % 5);
            let owners = world.shards[&NodeId(node)].ring.owners(slot_of(&key, RING_SIZE));
            if owners.is_old(NodeId(node)) {
                world.give(node, &key, &record(time, node));
            }
        }
        // The requests arrive at an arbitrary point in n2's own pass.
        world.tick(2);
        for _ in 0..rounds {
            world.deliver_round();
        }
        if has_paused {
            world.effects.now += 8_000_000;
        }
        let is_catching_up = has_paused || world.shards[&NodeId(2)].sync.fills();
        prop_assert_eq!(world.answers_a_peer_that_differs(1), [!is_catching_up; 2]);
        // n2 finishes catching up.
        world.wait(0);
        world.deliver_all();
        prop_assert_eq!(world.answers_a_peer_that_differs(2), [true; 2]);
    }
}
