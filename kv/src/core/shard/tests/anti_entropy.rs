//! Tests of anti-entropy: how passes progress, complete and are abandoned, and the lag that they report.

use proptest::prelude::*;

use super::*;
use crate::core::{
    message::{Offer, Range, RangeDiff, SlotPull},
    shard::{
        repair::anti_entropy::MAX_MESSAGES,
        state::anti_entropy::{IDLE_EXCHANGES, may_share},
    },
    store::GROUP_SLOTS,
};

fn record(time: u64, node: u32) -> Record {
    let version = Version { timestamp: Timestamp::from_micros(time), node: NodeId(node) };
    Record { version, value: Some(Value::trusted("v")) }
}

impl World {
    fn seed_record(&mut self, node: u32, key: &str, record: &Record) {
        self.shards.get_mut(&NodeId(node)).unwrap().restore(&Key::trusted(key), record);
    }

    /// Advances the time without any shard detecting a pause.
    pub(super) fn wait(&mut self, micros: u64) {
        self.effects.now += micros;
        for shard in self.shards.values_mut() {
            shard.anti_entropy.last_tick = self.effects.uptime();
        }
    }

    /// Delivers the queued messages, but not those that they cause. Returns true if the queue was empty.
    fn deliver_round(&mut self) -> bool {
        self.deliver(|_, _, _| true) == 0
    }

    fn tick(&mut self, node: u32) {
        self.step(node, Input::Timer(ShardTimer::Sync));
    }

    fn lag(&self, node: u32) -> Lag {
        self.shards[&NodeId(node)].lag(self.effects.uptime())
    }

    fn to_compare(&self, node: u32) -> Vec<u32> {
        self.lag(node).peers_to_compare.iter().map(|peer| peer.0).collect()
    }

    fn digests(&self, node: u32) -> Vec<(Slot, u64)> {
        self.shards[&NodeId(node)].digests()
    }
}

/// Creates two replicas of every slot. Each holds keys that the other lacks, and older versions of some. Most keys
/// share one hash tag.
fn diverged_pair(keys: u64) -> World {
    let mut world = World::new(2, 2);
    for number in 0..keys {
        let key = match number % 4 {
            0 => format!("key{number}"),
            _ => format!("{{tag}}{number}"),
        };
        match number % 3 {
            0 => world.seed_record(1, &key, &record(1, 1)),
            1 => world.seed_record(2, &key, &record(1, 2)),
            _ => {
                world.seed_record(1, &key, &record(1, 1));
                world.seed_record(2, &key, &record(number % 2 + 1, 2));
            }
        }
    }
    world
}

#[test]
fn delta_is_ignored_by_non_replica() {
    let mut world = World::new(4, 3);
    let key = Key::trusted("k");
    let slot = slot_of_k();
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
fn node_lag_combines_shard_lags() {
    let lag_of = |number: usize, peer| Lag {
        slots_to_pull: number,
        slots_to_hand_over: 10 * number,
        peers_to_compare: [NodeId(peer)].into(),
        records_behind: 100 * number as u64,
    };
    let both = [NodeId(7), NodeId(8)].into();
    assert!(Lag::default().is_caught_up());
    assert!(!lag_of(1, 7).is_caught_up());
    assert_eq!(lag_of(1, 7).combine(lag_of(2, 8)), Lag { peers_to_compare: both, ..lag_of(3, 7) });
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn pass_converges_within_one_tick() {
    let mut world = diverged_pair(2_000);
    assert_ne!(world.digests(1), world.digests(2));
    world.tick(2);
    world.deliver_all();
    assert_eq!(world.digests(1), world.digests(2));
    assert!(world.effects.notes.contains(&Counter::SyncPaged));
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn equal_replicas_exchange_only_root_digest() {
    let mut world = diverged_pair(2_000);
    world.tick(2);
    world.deliver_all();
    world.tick(2);
    assert_eq!(world.deliver(|_, _, name| name == "compare"), 1);
    assert_eq!(world.deliver(|_, _, name| name == "digest"), 1);
    assert!(world.waiting.is_empty(), "{:?}", world.waiting);
}

#[test]
fn group_digests_cover_only_shared_slots() {
    for (nodes, replication) in [(2, 2), (2, 3), (3, 3), (4, 3), (5, 2)] {
        let mut world = World::new(nodes, replication);
        for n in 0..500 {
            world.seed_record(1, &format!("key{n}"), &record(1, 1));
        }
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
fn pass_messages_are_bounded() {
    let mut world = diverged_pair(600);
    world.tick(1);
    world.tick(2);
    let limit = 4 * world.shards[&NodeId(1)].config.page;
    while !world.waiting.is_empty() {
        for (_, _, message) in &world.waiting {
            if let Body::Shard(ShardBody::SlotsRequest {
                request: SlotsRequest::Versions { ranges, .. },
                ..
            }) = &message.body
            {
                assert!(ranges.iter().map(|range| range.versions.len()).sum::<usize>() <= limit);
            }
            if let Body::Shard(ShardBody::SlotsAnswer {
                answer: SlotsAnswer::Newer { parts, .. },
                ..
            }) = &message.body
            {
                assert!(parts.iter().map(|part| part.records.len()).sum::<usize>() <= limit);
                assert!(parts.iter().map(|part| part.want.len()).sum::<usize>() <= limit);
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
fn lag_is_reported_until_clean_pass() {
    let mut world = World::new(2, 2);
    world.wait(10_000_000);
    for n in 0..100 {
        world.seed_record(1, &format!("{{tag}}{n}"), &record(1, 1));
    }
    assert_eq!(world.to_compare(2), [1], "no pass has completed yet");
    world.tick(2);
    for name in ["compare", "digest", "groups", "differ"] {
        assert_eq!(world.deliver(|_, _, sent_message| sent_message == name), 1, "{name}");
    }
    assert_eq!(world.lag(2).records_behind, 100);
    world.deliver(|_, _, name| name == "versions");
    world.deliver(|_, _, name| name == "newer");
    assert_eq!((world.lag(2).records_behind, world.to_compare(2)), (92, vec![1]));
    world.deliver_all();
    assert_eq!(world.digests(1), world.digests(2));
    assert_eq!(
        (world.lag(2).records_behind, world.to_compare(2)),
        (0, vec![1]),
        "the pass found missing records"
    );
    world.tick(2);
    world.deliver_all();
    assert!(world.lag(2).is_caught_up());
    assert_eq!(world.to_compare(1), [2], "n1 has run no pass");
    let first = world.shards[&NodeId(1)].ring.clone();
    let next = Arc::new(first.next(first.members().clone()).unwrap());
    for node in 1..=2 {
        world.step(node, Input::Ring(next.clone()));
    }
    assert_eq!(world.to_compare(2), [1], "the ring is new");
}

#[test]
fn in_flight_writes_do_not_count_as_lag() {
    let mut world = World::new(2, 2);
    world.wait(10_000_000);
    let now = world.effects.now().micros();
    // First a record exactly as old as a request can be, then an older one.
    world.seed_record(1, "young", &record(now - 2 * TIMEOUT.0, 1));
    world.tick(2);
    world.deliver_all();
    assert!(world.lag(2).is_caught_up());
    world.seed_record(1, "old", &record(now - 2 * TIMEOUT.0 - 1, 1));
    world.tick(2);
    world.deliver_all();
    assert_eq!(world.to_compare(2), [1]);
}

#[test]
fn first_passes_follow_each_other_without_ticks() {
    let mut world = World::new(5, 5);
    world.tick(1);
    world.deliver_all();
    assert!(world.lag(1).is_caught_up());
    // From now on, each tick starts a pass with one peer.
    world.tick(1);
    assert_eq!(world.waiting.len(), 1);
}

#[test]
fn silent_peer_does_not_block_other_passes() {
    let mut world = World::new(3, 3);
    world.tick(1);
    world.deliver_all();
    assert!(world.lag(1).is_caught_up());
    for _ in 0..12 {
        world.tick(1);
        while world.deliver(|_, to, _| to != 3) > 0 {}
        world.waiting.clear();
    }
    assert_eq!(world.to_compare(1), [3]);
    world.seed_record(2, "k", &record(1, 2));
    for _ in 0..3 {
        world.tick(1);
        while world.deliver(|_, to, _| to != 3) > 0 {}
    }
    assert_eq!(world.held(1), Some("v".into()), "n2 answers");
}

#[test]
fn slow_peer_keeps_its_clean_result() {
    let mut world = World::new(2, 2);
    world.tick(1);
    world.deliver_all();
    assert!(world.lag(1).is_caught_up());
    world.tick(1);
    world.tick(1);
    assert_eq!(world.to_compare(1), Vec::<u32>::new());
}

#[test]
fn may_share_matches_slot_overlap() {
    for (ours, theirs) in [(1, 3), (2, 3), (4, 6), (8, 8), (6, 4)] {
        for (shard, other) in (0..ours).flat_map(|a| (0..theirs).map(move |b| (a, b))) {
            let is_in_both = |slot: u16| slot % ours == shard && slot % theirs == other;
            let may = may_share((shard, ours), (other, theirs));
            assert_eq!(may, (0..24).any(is_in_both), "{shard} of {ours}, {other} of {theirs}");
        }
    }
}

#[test]
fn shard_ignores_records_of_other_shards() {
    let ring = ring(2, 2);
    let mut effects = Effects::default();
    for shard in 0..2 {
        let mut config = shard_of(1, 2, &ring).config;
        config.shard = shard;
        let mut shard = Shard::new(config, ring.clone(), Timestamp(0), Incarnation(1));
        let part = RangeDiff {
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
        assert_eq!(shard.version("k").is_some(), shard.handles_slot(slot_of_k()));
        assert_eq!(shard.handles_slot(slot_of_k()), slot_of_k().0 % 2 == shard.config.shard);
    }
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn clean_replica_pushes_large_difference_in_one_tick() {
    let mut world = World::new(2, 2);
    world.wait(10_000_000);
    world.tick(2);
    world.deliver_all();
    assert!(world.lag(2).is_caught_up());
    for n in 0..1_000 {
        world.seed_record(2, &format!("{{tag}}{n}"), &record(1, 1));
    }
    world.tick(2);
    world.deliver_all();
    assert_eq!(world.digests(1), world.digests(2));
}

#[test]
fn send_records_limits_messages_per_slot() {
    let mut world = World::new(2, 2);
    let keys: Vec<Key> =
        (0..2 * MAX_MESSAGES).map(|n| Key::trusted(&format!("{{k}}{n}"))).collect();
    let shard = world.shards.get_mut(&NodeId(1)).unwrap();
    for key in keys.iter() {
        shard.restore(key, &record(1, 1));
    }
    shard.config.bounds.records_sent = 1;
    let of_slot = (slot_of_k(), &keys[..]);
    let mut bytes_left = shard.max_bytes_per_response();
    shard.send_records(NodeId(2), of_slot, &mut bytes_left, &mut world.effects);
    assert_eq!(world.effects.sent.len(), MAX_MESSAGES);
}

#[test]
fn default_size_records_fill_message_by_count() {
    let mut world = World::new(2, 2);
    let shard = world.shards.get_mut(&NodeId(1)).unwrap();
    let value = Some(Value::trusted(&"v".repeat(shard.ring.limits().value)));
    let largest = Record { value, ..record(1, 1) };
    let limit = shard.config.bounds.records_sent;
    let keys: Vec<Key> = (0..limit).map(|n| Key::trusted(&format!("{{k}}{n}"))).collect();
    for key in keys.iter() {
        shard.restore(key, &largest);
    }
    let mut bytes_left = shard.max_bytes_per_response();
    shard.send_records(NodeId(2), (slot_of_k(), &keys), &mut bytes_left, &mut world.effects);
    assert_eq!(world.effects.sent.len(), 1);
}

#[test]
fn send_records_limits_bytes_across_slots() {
    let mut world = World::new(2, 2);
    let keys: Vec<Key> = (0..3).map(|n| Key::trusted(&format!("{{k}}{n}"))).collect();
    let shard = world.shards.get_mut(&NodeId(1)).unwrap();
    for key in keys.iter() {
        shard.restore(key, &record(1, 1));
    }
    // Each record fills a message.
    shard.config.bounds.bytes_sent = 1;
    let mut bytes_left = shard.max_bytes_per_response();
    for _ in 0..MAX_MESSAGES {
        shard.send_records(NodeId(2), (slot_of_k(), &keys), &mut bytes_left, &mut world.effects);
    }
    assert_eq!(world.effects.sent.len(), MAX_MESSAGES);
}

#[test]
fn truncated_response_resumes_in_next_exchange() {
    let mut world = World::new(2, 2);
    world.wait(10_000_000);
    for number in 0..100 {
        let key = format!("{{tag}}{number:03}");
        world.seed_record(1, &key, &record(2, 1));
        if number % 2 == 0 {
            world.seed_record(2, &key, &record(1, 1));
        }
    }
    world.tick(2);
    world.deliver_all();
    assert_eq!(world.digests(1), world.digests(2));
}

/// A slot under constant writes differs at every comparison.
#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn recent_differences_are_throttled_per_tick() {
    let mut world = World::new(2, 2);
    world.tick(2);
    world.deliver_all();
    let now = world.effects.now().micros();
    for n in 0..1_000 {
        world.seed_record(1, &format!("{{tag}}{n}"), &record(now, 1));
    }
    let mut ticks = 0;
    while world.digests(1) != world.digests(2) && ticks < 20 {
        world.tick(2);
        world.deliver_all();
        ticks += 1;
    }
    assert!((2..20).contains(&ticks), "{ticks} ticks");
}

#[test]
fn out_of_range_slot_yields_no_records() {
    let slot = Slot(RING_SIZE);
    let range = || Range { slot, after: None, upto: None, versions: Vec::new() };
    let lack = SlotPull { slot, after: None, digest: 1, begun: 0 };
    for request in [
        SlotsRequest::Versions { pass: 1, ranges: vec![range()] },
        SlotsRequest::Offer { offers: vec![Offer::Some(range()), Offer::Whole(slot, 1)] },
        SlotsRequest::Pull { lacks: vec![lack] },
    ] {
        let mut world = World::new(3, 3);
        let body = ShardBody::SlotsRequest { shard: 0, request };
        world.step(1, Input::Message(NodeId(2), Message { epoch: Epoch(1), body }));
        let records = |message: &Message| message.body.bytes();
        assert_eq!(
            world.waiting.iter().map(|(.., sent_message)| records(sent_message)).sum::<usize>(),
            0
        );
    }
}

#[test]
fn pause_invalidates_passes() {
    let mut world = World::new(2, 2);
    world.tick(2);
    world.deliver_all();
    assert!(world.lag(2).is_caught_up());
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
    world.receive(2, late.0, late.2);
    assert_eq!(world.to_compare(2), [1], "the response predates the pause");
    world.deliver_all();
    assert!(world.lag(2).is_caught_up());
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn passes_converge_despite_loss_duplication_and_delay() {
    for nth in [4, 10, 40] {
        let mut world = diverged_pair(200);
        let mut sent = 0u64;
        let mut held_back = Vec::new();
        for _ in 0..500 {
            for node in 1..=2 {
                world.tick(node);
            }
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
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn slot_under_constant_writes_is_throttled() {
    let mut world = World::new(2, 2);
    for n in 0..2_000 {
        for node in 1..=2 {
            world.seed_record(node, &format!("{{tag}}{n}"), &record(1, 1));
        }
    }
    world.tick(2);
    world.deliver_all();
    // One write is in flight.
    world.seed_record(1, "{tag}", &record(1_000_000, 1));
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
fn missing_records_are_fetched_from_one_peer_only() {
    let mut world = World::new(3, 3);
    world.wait(10_000_000);
    for number in 0..500 {
        for node in 1..=2 {
            world.seed_record(node, &format!("{{tag}}{number}"), &record(1, 1));
        }
    }
    world.tick(3);
    for _ in 0..6 {
        world.deliver(|_, _, _| true);
    }
    assert_eq!(world.shards[&NodeId(3)].counts().0, 8, "the first response arrived");
    for node in 1..=2 {
        world.tick(node);
    }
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
fn pass_survives_purge_in_another_slot() {
    let mut world = World::new(2, 2);
    let large = |number: usize| format!("{{tag}}{number:03}");
    let small = "k";
    for number in 0..200 {
        world.seed_record(2, &large(number), &record(1, 2));
    }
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
        world.seed_record(2, small, &record(2, 2));
        world.tick(1);
        while !world.deliver_round() {
            let shard = world.shards.get_mut(&NodeId(1)).unwrap();
            shard.purge_up_to(slot_of_k(), Timestamp(1), Vec::new(), &mut world.effects);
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
    fn response_to(&mut self, request: SlotsRequest) -> Option<SlotsAnswer> {
        let epoch = self.shards[&NodeId(2)].ring.epoch();
        let before = self.waiting.len();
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
    fn responds_to_diverged_peer(&mut self, time: u64) -> [bool; 2] {
        let mut keys = (0..).map(|number| format!("new{number}"));
        let key = keys.find(|key| self.both_own(slot_of(key, RING_SIZE))).unwrap();
        self.seed_record(1, &key, &record(time, 1));
        let [ours, theirs] = [1, 2].map(|node| BTreeSet::from_iter(self.digests(node)));
        let slots = ours.symmetric_difference(&theirs).filter(|(slot, _)| self.both_own(*slot));
        let differ: BTreeSet<u16> = slots.map(|(slot, _)| slot.0 / GROUP_SLOTS).collect();
        let groups = self.shards[&NodeId(1)].groups_shared(NodeId(2), (0, 1)).to_vec();
        let root = groups.iter().fold(0, |all, group| all ^ group);
        let requests = [
            SlotsRequest::Compare { shards: 1, pass: 7 },
            SlotsRequest::Groups { shards: 1, pass: 7, part: 0, parts: 1, groups },
        ];
        let [digest, groups] = requests.map(|request| self.response_to(request));
        if let Some(answer) = &digest {
            let SlotsAnswer::Digest { pass: 7, digest, .. } = answer else { panic!("{answer:?}") };
            assert_ne!(*digest, root);
        }
        if let Some(answer) = &groups {
            let SlotsAnswer::Differ { pass: 7, groups, .. } = answer else { panic!("{answer:?}") };
            assert_eq!(groups.iter().copied().map(u16::from).collect::<BTreeSet<_>>(), differ);
        }
        [digest.is_some(), groups.is_some()]
    }
}

/// Creates two replicas that hold the same old records in one slot.
fn identical_pair(keys: usize) -> World {
    let mut world = World::new(2, 2);
    world.wait(10_000_000);
    for number in 0..keys {
        for node in 1..=2 {
            world.seed_record(node, &format!("{{tag}}{number}"), &record(1, 1));
        }
    }
    world
}

impl World {
    /// Runs a complete pass on n2, and asserts that it has no lag.
    fn assert_clean_pass(&mut self) {
        self.tick(2);
        self.deliver_all();
        assert!(self.lag(2).is_caught_up());
    }

    /// Gives n1 a record in the large slot whose write may still be in flight.
    fn add_in_flight_write(&mut self) {
        self.seed_record(1, "{tag}young", &record(self.effects.now().micros(), 1));
    }

    /// Delivers one message of each name, in order.
    fn deliver_each(&mut self, names: &[&str]) {
        for name in names {
            assert_eq!(self.deliver(|_, _, sent_message| sent_message == *name), 1, "{name}");
        }
    }

    /// Drops all of n2's requests, and returns the number of further ticks until it abandons the pass.
    fn ticks_until_abandoned(&mut self) -> usize {
        let mut ticks = 0..100;
        let abandoned = ticks.find(|_| {
            self.tick(2);
            self.waiting.clear();
            self.to_compare(2) == [1]
        });
        abandoned.expect("a pass with a silent peer is abandoned")
    }
}

/// The messages through which a pass finds the slots that differ.
const DIGEST_EXCHANGE: [&str; 4] = ["compare", "digest", "groups", "differ"];

#[test]
fn idle_pass_has_fixed_exchanges_per_tick() {
    let mut world = identical_pair(600);
    world.assert_clean_pass();
    world.add_in_flight_write();
    world.tick(2);
    world.deliver_each(&DIGEST_EXCHANGE);
    let mut exchanges = 0;
    while !world.waiting.is_empty() {
        world.deliver_each(&["versions", "newer"]);
        exchanges += 1;
    }
    assert_eq!(exchanges, IDLE_EXCHANGES);
}

#[test]
fn throttling_does_not_shorten_peer_timeout() {
    let [mut at_start, mut midway] = [(); 2].map(|()| identical_pair(600));
    at_start.assert_clean_pass();
    midway.assert_clean_pass();
    midway.add_in_flight_write();
    // The pass uses up its exchanges and waits for the tick, which must not count as peer silence.
    midway.tick(2);
    midway.deliver_all();
    assert_eq!(midway.ticks_until_abandoned(), at_start.ticks_until_abandoned());
}

#[test]
fn lost_request_is_resent_at_next_tick() {
    let mut world = World::new(2, 2);
    world.tick(2);
    world.waiting.clear();
    world.assert_clean_pass();
}

#[test]
fn concurrent_passes_are_bounded() {
    let mut world = World::new(5, 5);
    world.shards.get_mut(&NodeId(1)).unwrap().config.bounds.passes = 2;
    for _ in 0..4 {
        world.tick(1);
    }
    let asked: BTreeSet<NodeId> = world.waiting.iter().map(|(_, to, _)| *to).collect();
    assert_eq!(asked.len(), 2);
}

#[test]
fn incomplete_pass_is_not_clean() {
    let mut world = identical_pair(100);
    world.add_in_flight_write();
    world.tick(2);
    world.deliver_each(&DIGEST_EXCHANGE);
    world.deliver_each(&["versions", "newer"]);
    assert_eq!(world.to_compare(2), [1]);
}

#[test]
fn first_missing_record_reports_lag() {
    let mut world = identical_pair(100);
    world.assert_clean_pass();
    world.seed_record(1, "{tag}", &record(1, 1));
    world.tick(2);
    world.deliver_each(&DIGEST_EXCHANGE);
    world.deliver_each(&["versions", "newer"]);
    assert_eq!(world.to_compare(2), [1]);
}

#[test]
fn purge_in_compared_slot_invalidates_pass() {
    for (collected_in, to_compare) in [("{tag}", vec![1]), ("elsewhere", vec![])] {
        let mut world = identical_pair(0);
        world.add_in_flight_write();
        world.tick(2);
        world.deliver_each(&DIGEST_EXCHANGE);
        let shard = world.shards.get_mut(&NodeId(2)).unwrap();
        let slot = slot_of(collected_in, RING_SIZE);
        shard.purge_up_to(slot, Timestamp(1), Vec::new(), &mut world.effects);
        world.deliver_each(&["versions", "newer"]);
        assert_eq!(world.to_compare(2), to_compare, "{collected_in}");
    }
}

#[test]
fn pass_does_not_wait_for_deferred_slot() {
    let mut world = World::new(2, 2);
    world.shards.get_mut(&NodeId(2)).unwrap().config.bounds.ranges_compared = 1;
    for key in ["a", "b"] {
        world.seed_record(1, key, &record(9, 1));
    }
    world.tick(2);
    world.deliver_each(&DIGEST_EXCHANGE);
    let first = slot_of("a", RING_SIZE).min(slot_of("b", RING_SIZE));
    let shard = world.shards.get_mut(&NodeId(2)).unwrap();
    shard.purge_up_to(first, Timestamp(1), Vec::new(), &mut world.effects);
    world.deliver_all();
    assert_eq!(world.digests(1), world.digests(2), "no tick is needed");
}

#[test]
fn truncated_response_requests_nothing_past_its_end() {
    let mut world = World::new(2, 2);
    for number in 10..30 {
        world.seed_record(2, &format!("{{tag}}{number}"), &record(1, 2));
    }
    let [early, late] = ["{tag}10x", "{tag}29x"].map(Key::trusted);
    let versions = [early.clone(), late].map(|key| (key, record(1, 1).version)).to_vec();
    let range = Range { slot: slot_of("tag", RING_SIZE), after: None, upto: None, versions };
    let answer = world.response_to(SlotsRequest::Versions { pass: 1, ranges: vec![range] });
    let Some(SlotsAnswer::Newer { parts, .. }) = &answer else { panic!("{answer:?}") };
    let [RangeDiff { upto, is_last: false, records, want, .. }] = &parts[..] else {
        panic!("{parts:?}")
    };
    assert_eq!(upto.as_ref(), Some(&records.last().unwrap().0));
    assert_eq!(*want, [early]);
}

#[test]
fn slot_digests_cover_only_peer_shards_slots() {
    let mut world = World::new(2, 2);
    for number in 0..20 {
        world.seed_record(2, &format!("key{number}"), &record(1, 2));
    }
    let request =
        SlotsRequest::Groups { shards: 2, pass: 1, part: 0, parts: 1, groups: Vec::new() };
    let answer = world.response_to(request);
    let Some(SlotsAnswer::Differ { slots, .. }) = &answer else { panic!("{answer:?}") };
    let held = world.digests(2).into_iter().map(|(slot, _)| slot);
    let (even, odd): (BTreeSet<Slot>, BTreeSet<Slot>) = held.partition(|slot| slot.0 % 2 == 0);
    assert!(!even.is_empty());
    assert!(!odd.is_empty());
    assert_eq!(slots.iter().map(|(slot, ..)| *slot).collect::<BTreeSet<_>>(), even);
}

#[test]
fn startup_time_is_not_a_pause() {
    let mut world = World::new(2, 2);
    world.effects.now = 8_000_000;
    world.shards.get_mut(&NodeId(2)).unwrap().start(&mut world.effects);
    assert!(world.response_to(SlotsRequest::Compare { shards: 1, pass: 1 }).is_some());
}

proptest! {
    #![proptest_config(crate::core::tests::default_cases())]

    #[test]
    #[ignore = "slow without optimization; run by `cargo verify --all`"]
    fn digest_requests_are_answered_unless_catching_up(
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
                world.seed_record(node, &key, &record(time, node));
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
        let is_catching_up = has_paused || world.shards[&NodeId(2)].anti_entropy.is_fetching();
        prop_assert_eq!(world.responds_to_diverged_peer(1), [!is_catching_up; 2]);
        // n2 finishes catching up.
        world.wait(0);
        world.deliver_all();
        prop_assert_eq!(world.responds_to_diverged_peer(2), [true; 2]);
    }
}
