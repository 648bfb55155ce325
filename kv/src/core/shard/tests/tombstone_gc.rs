//! Tests of tombstone GC, and of operations after a purge.

use super::*;
use crate::core::shard::{
    replica::tombstone_gc::{BACKLOG_DELAY, GIVEN_UP, MAX_EFFORT, MAX_ROUND_BYTES},
    state::requests::{Answer, newest},
};

/// A duration longer than the GC grace period.
const LONG: u64 = 20_000;

fn slot() -> Slot {
    slot_of_k()
}

/// Returns a record written `at` microseconds after the start of the test.
pub(super) fn old(at: u64, value: Option<&str>) -> Record {
    let version = Version { timestamp: Timestamp::from_micros(1_000_000 + at), node: NodeId(1) };
    Record { version, value: value.map(Value::trusted) }
}

impl World {
    fn delete(&mut self, node: u32, level: Level) {
        let put = Request::Put { key: Key::trusted("k"), value: None, level };
        self.step(node, Input::Request(RequestId(1), slot(), put));
    }

    /// Returns the replicas of the key's slot, starting with the first.
    pub(super) fn owners(&self) -> Vec<u32> {
        let ring = &self.shards[&NodeId(1)].ring;
        ring.owners(slot()).all().iter().map(|owner| owner.0).collect()
    }

    /// Fires the GC timer on every node, and delivers all resulting messages.
    fn collect(&mut self) {
        for node in self.shards.keys().map(|node| node.0).collect::<Vec<_>>() {
            self.step(node, Input::Timer(ShardTimer::Collect));
        }
        self.deliver_all();
    }

    /// Runs n4's pulls to completion.
    fn pull(&mut self) {
        for _ in 0..1_000 {
            self.step(4, Input::Timer(ShardTimer::Pull));
            self.deliver_all();
        }
    }

    fn version(&self, node: u32) -> Option<Version> {
        self.shards[&NodeId(node)].version("k")
    }

    fn holds_nothing(&self) -> bool {
        self.shards.values().all(|shard| shard.records().is_empty())
    }

    fn say(&mut self, from: u32, to: u32, body: impl Into<Body>) {
        let epoch = self.shards[&NodeId(to)].epoch();
        self.hear(to, NodeId(from), Message { epoch, body: body.into() });
    }

    fn write(&mut self, to: u32, record: Record) {
        let (op, key) = (OpId { shard: 0, sequence: 1 }, Key::trusted("k"));
        self.say(
            1,
            to,
            KeyRequest::Write { op, again: false, key, record, sure_upto: Timestamp(0) },
        );
    }
}

/// Creates three replicas with a tombstone older than the grace period.
fn deleted() -> World {
    let mut world = World::new(3, 3);
    world.put(1, "v", Level::All);
    world.deliver_all();
    world.delete(1, Level::All);
    world.deliver_all();
    world.wait(LONG);
    world.replies();
    world
}

/// Like [`deleted`], with the tombstone purged.
fn collected() -> World {
    let mut world = deleted();
    world.collect();
    assert!(world.holds_nothing(), "{:?}", world.version(1));
    world
}

#[test]
fn a_tombstone_that_every_owner_has_is_forgotten_when_it_is_old() {
    let mut world = deleted();
    world.effects.now -= LONG;
    world.collect();
    assert!(!world.holds_nothing(), "the tombstone is within the grace period");
    world.wait(LONG);
    world.collect();
    assert!(world.holds_nothing());
}

#[test]
fn deletes_are_remembered_for_ever_where_no_time_is_set() {
    let collects = |grace| {
        let (mut shard, mut effects) = (shard_of(1, 1, &ring(1, 1)), Effects::default());
        shard.config.gc_grace = Micros(grace);
        shard.start(&mut effects);
        effects.timers.iter().any(|(timer, _)| *timer == ShardTimer::Collect)
    };
    assert_eq!((collects(1), collects(0)), (true, false));
}

#[test]
fn tombstones_are_looked_for_often_within_the_time_for_which_they_are_kept() {
    let mut world = World::new(1, 1);
    world.step(1, Input::Timer(ShardTimer::Collect));
    let config = world.shards[&NodeId(1)].config.clone();
    let after = |world: &World| world.effects.timers.last().copied();
    let turn = Micros(config.gc_grace.0 / 16);
    assert_eq!(after(&world), Some((ShardTimer::Collect, turn)));
    // After finding tombstones, the next round follows sooner.
    world.delete(1, Level::One);
    world.wait(LONG);
    world.step(1, Input::Timer(ShardTimer::Collect));
    assert_eq!(after(&world), Some((ShardTimer::Collect, config.pull_every)));
}

/// A clock that is ahead would make a recent tombstone look old.
#[test]
fn who_doubts_its_clock_collects_nothing() {
    let mut world = deleted();
    let first = world.owners()[0];
    world.shards.get_mut(&NodeId(first)).unwrap().guard = ClockGuard::new(Micros(1));
    world.collect();
    assert!(!world.holds_nothing(), "no peer clock was measured");
}

#[test]
fn one_node_alone_forgets_its_tombstones_too() {
    let mut world = World::new(1, 1);
    world.delete(1, Level::One);
    world.wait(LONG);
    world.collect();
    assert!(world.holds_nothing());
}

#[test]
fn an_owner_that_is_away_or_lacks_the_tombstone_keeps_it_everywhere() {
    let mut world = World::new(3, 3);
    let owners = world.owners();
    let last = owners[2];
    world.put(owners[0], "v", Level::All);
    world.deliver_all();
    world.delete(owners[0], Level::Quorum);
    world.deliver(|_, to, _| to != last);
    world.waiting.clear();
    world.wait(LONG);
    world.collect();
    assert_eq!(world.held(last).as_deref(), Some("v"));
    assert!(
        owners[..2].iter().all(|owner| world.version(*owner).is_some()),
        "a replica lacks the tombstone"
    );
    assert!(world.effects.notes.contains(&Note::TombstoneLacked));
    for _ in 0..100 {
        world.step(owners[0], Input::Timer(ShardTimer::Collect));
        world.deliver(|_, to, _| to != last);
        world.waiting.clear();
    }
    assert!(owners[..2].iter().all(|owner| world.version(*owner).is_some()), "a replica is down");
}

#[test]
fn owners_that_are_silent_about_tombstones_are_given_up_after_some_turns() {
    let mut world = deleted();
    let first = world.owners()[0];
    world.step(first, Input::Timer(ShardTimer::Collect));
    // Other slots remain to be examined.
    world.shards.get_mut(&NodeId(first)).unwrap().graves.next = Some((Slot(0), None));
    let mut turns = 0;
    while world.shards[&NodeId(first)].graves.round.is_some() {
        world.step(first, Input::Timer(ShardTimer::Collect));
        turns += 1;
    }
    let config = world.shards[&NodeId(first)].config.clone();
    let long = u32::try_from(2 * config.request_timeout.0 / config.pull_every.0).unwrap();
    assert_eq!(turns, long, "the replicas may be distant");
    assert_eq!(world.effects.timers.last(), Some(&(ShardTimer::Collect, config.pull_every)));
    // The round does not wait as long for replicas that appear to be down.
    let others: BTreeSet<NodeId> = world.owners()[1..].iter().copied().map(NodeId).collect();
    world.shards.get_mut(&NodeId(first)).unwrap().graves.next = None;
    world.step(first, Input::Timer(ShardTimer::Collect));
    world.step(first, Input::Silent(Arc::new(others)));
    for turn in 1..=GIVEN_UP {
        assert!(world.shards[&NodeId(first)].graves.round.is_some(), "turn {turn}");
        world.step(first, Input::Timer(ShardTimer::Collect));
    }
    assert!(world.shards[&NodeId(first)].graves.round.is_none());
}

/// Otherwise a cluster with intercontinental latencies would never purge a tombstone.
#[test]
fn an_owner_that_answers_late_about_tombstones_is_heard() {
    let mut world = deleted();
    let first = world.owners()[0];
    world.step(first, Input::Timer(ShardTimer::Collect));
    (0..=GIVEN_UP).for_each(|_| world.step(first, Input::Timer(ShardTimer::Collect)));
    world.deliver_all();
    assert!(world.holds_nothing());
}

#[test]
fn what_a_collected_tombstone_hid_does_not_come_back_from_a_late_message() {
    let mut world = collected();
    world.write(2, old(0, Some("v")));
    let answers = world.deliver(|from, _, name| from == 2 && name == "too-late");
    assert_eq!((answers, world.version(2)), (1, None));
    let records = vec![(Key::trusted("k"), old(0, Some("v")))];
    world.say(1, 2, ShardBody::Delta { slot: slot(), records });
    assert_eq!(world.version(2), None);
    world.write(2, old(2 * LONG, Some("new")));
    assert_eq!(world.held(2).as_deref(), Some("new"), "a record above the horizon is accepted");
}

#[test]
fn an_answer_from_before_a_tombstone_was_collected_does_not_bring_back_what_it_hid() {
    let mut world = World::new(3, 3);
    let owners = world.owners();
    let (first, last) = (owners[0], owners[2]);
    let restore = |world: &mut World, node: u32, record: Record| {
        world.shards.get_mut(&NodeId(node)).unwrap().restore(&Key::trusted("k"), &record);
    };
    restore(&mut world, last, old(0, Some("v")));
    // The first replica runs anti-entropy with the last, whose response is delayed.
    while !world.waiting.iter().any(|(_, _, message)| message.body.name() == "newer") {
        world.step(first, Input::Timer(ShardTimer::Sync));
        while world.deliver(|from, to, name| {
            name != "newer" && [from, to].iter().all(|node| [first, last].contains(node))
        }) > 0
        {}
        world.waiting.retain(|(_, _, message)| message.body.name() == "newer");
    }
    let late = std::mem::take(&mut world.waiting);
    for owner in &owners {
        restore(&mut world, *owner, old(1, None));
    }
    world.wait(LONG);
    world.collect();
    assert!(world.holds_nothing());
    world.waiting = late;
    world.deliver_all();
    assert!(world.holds_nothing(), "{:?}", world.held(first));
}

#[test]
fn an_owner_that_lacks_an_old_record_gets_it_though_its_slot_forgot_newer_deletes() {
    let mut world = collected();
    let behind = world.owners()[1];
    let key = (0..).map(|n| format!("{{k}}{n}")).next().unwrap();
    let record = old(0, Some("old, and not deleted"));
    for node in world.owners().into_iter().filter(|node| *node != behind) {
        world.shards.get_mut(&NodeId(node)).unwrap().restore(&Key::trusted(&key), &record);
    }
    for _ in 0..3 {
        world.step(behind, Input::Timer(ShardTimer::Sync));
        world.deliver_all();
    }
    assert_eq!(world.shards[&NodeId(behind)].record(&key), Some(record));
}

#[test]
fn a_read_finds_nothing_at_every_level_while_some_owners_have_forgotten_the_tombstone() {
    for level in [Level::Quorum, Level::All, Level::Linearizable] {
        let mut world = deleted();
        let first = world.owners()[0];
        world.step(first, Input::Timer(ShardTimer::Collect));
        // The purge requests to the other replicas are lost.
        while world.deliver(|_, _, name| name != "collect") > 0 {}
        world.waiting.clear();
        assert!(world.version(first).is_none());
        for node in world.owners() {
            world.get(node, level);
            world.deliver_all();
            let [Reply::Found(found)] = &world.replies()[..] else {
                panic!("expected exactly one reply")
            };
            assert!(found.as_ref().is_none_or(|found| found.value.is_none()), "{found:?}");
        }
        assert!(!world.effects.notes.contains(&Note::ReadRepaired), "a purge counts as held");
    }
}

/// The coordinator reads its own value. Before the others respond, they receive a tombstone and purge it.
#[test]
fn a_value_that_was_deleted_and_forgotten_while_owners_were_asked_is_not_found() {
    for level in [Level::Quorum, Level::All, Level::Linearizable] {
        let mut world = World::new(3, 3);
        let restore = |world: &mut World, record: &Record| {
            for shard in world.shards.values_mut() {
                shard.restore(&Key::trusted("k"), record);
            }
        };
        restore(&mut world, &old(0, Some("v")));
        world.get(1, level);
        let asked = std::mem::take(&mut world.waiting);
        restore(&mut world, &old(1, None));
        world.wait(LONG);
        world.collect();
        assert!(world.holds_nothing());
        world.replies();
        world.waiting = asked;
        world.deliver_all();
        assert_eq!(world.replies(), [Reply::Found(None)], "at {level}");
        assert!(world.effects.notes.contains(&Note::ReadDoubted));
    }
}

/// A replica that lacks an old value reports a GC horizon above it. That alone does not mean that the value was
/// deleted.
#[test]
fn a_value_that_an_owner_lacks_is_found_though_its_slot_forgot_newer_deletes() {
    let mut world = collected();
    let behind = world.owners()[1];
    let record = old(0, Some("old, and not deleted"));
    for (node, shard) in &mut world.shards {
        if *node != NodeId(behind) {
            shard.restore(&Key::trusted("k"), &record);
        }
    }
    world.replies();
    // The third replica is down, so the read needs the stale one.
    let away = world.owners()[2];
    for node in [world.owners()[0], behind] {
        world.get(node, Level::Quorum);
        world.deliver_all_but(away);
        // Both rounds of the read may have gone to the replica that is down.
        for _ in 0..2 {
            world.step(node, Input::Timer(ShardTimer::Hedge));
            world.deliver_all_but(away);
        }
        assert_eq!(world.replies(), [Reply::Found(Some(record.clone()))], "by n{node}");
        assert_eq!(world.version(behind), Some(record.version), "read repair restores the value");
        world.shards.get_mut(&NodeId(behind)).unwrap().store.remove(slot(), b"k");
    }
}

#[test]
fn a_session_that_saw_a_key_finds_nothing_when_its_tombstone_was_collected() {
    let mut world = deleted();
    let tombstone = world.version(1);
    world.collect();
    for seen in [Some(old(0, None).version), tombstone] {
        world.get_at_least(1, seen);
        world.deliver_all();
        assert_eq!(world.replies().pop(), Some(Reply::Found(None)), "{seen:?}");
    }
    // The read must not wait for a replica that is down.
    let away = world.owners().into_iter().find(|owner| *owner != 1).unwrap();
    for _ in 0..8 {
        world.get_at_least(1, tombstone);
        world.deliver_all_but(away);
        // There is no reply yet if the read went to the replica that is down.
        let reply = world.replies().pop();
        assert!(reply.is_none_or(|reply| reply == Reply::Found(None)));
        world.step(1, Input::Timer(ShardTimer::Hedge));
        world.deliver_all_but(away);
        world.step(1, Input::GivenUp(RequestId(0)..=RequestId(9)));
        world.replies();
    }
    world.get_at_least(1, Some(old(2 * LONG, None).version));
    world.deliver_all();
    assert_eq!(world.replies().pop(), Some(Reply::Failed(Failure::Stale)), "above the horizon");
}

#[test]
fn a_record_of_a_backup_that_may_have_been_deleted_is_refused() {
    let mut world = collected();
    world.replies();
    let (key, record) = (Key::trusted("k"), old(0, Some("v")));
    let restore = Request::Restore { key, record, level: Level::Quorum };
    world.step(1, Input::Request(RequestId(3), slot(), restore));
    world.deliver_all();
    assert_eq!(world.replies(), [Reply::Failed(Failure::TooLate)]);
    assert!(world.holds_nothing());
}

/// The failure must be TIMEOUT. TOOLATE is only for restores. (Full-server simulation, seed 1770.)
#[test]
fn a_write_that_was_under_way_for_longer_than_deletes_are_remembered_has_no_known_outcome() {
    let mut world = World::new(4, 3);
    let owners = world.owners();
    let outsider = (1..=4).find(|node| !owners.contains(node)).unwrap();
    world.put(outsider, "v", Level::All);
    let late = std::mem::take(&mut world.waiting);
    world.wait(LONG);
    world.delete(owners[0], Level::All);
    world.deliver_all();
    world.wait(LONG);
    world.collect();
    world.replies();
    world.waiting = late;
    world.deliver_all();
    assert_eq!(world.replies(), [Reply::Failed(Failure::Timeout)]);
    assert!(world.holds_nothing());
}

/// Creates a cluster in which n1, n2 and n3 have deleted the key and purged its tombstone. Then n4 joins with
/// `leftovers` for the key, and n3 leaves.
pub(super) fn joined_by_one_that_has(had: &[Record]) -> World {
    let mut world = World::new(4, 3);
    let first = world.shards[&NodeId(1)].ring.clone();
    let state = |ring: &Ring, states: &[(u32, MemberState)]| {
        let mut members: BTreeMap<NodeId, Member> = ring.members().clone();
        for (node, state) in states {
            members.get_mut(&NodeId(*node)).unwrap().state = *state;
        }
        members
    };
    let mut three = first.members().clone();
    three.remove(&NodeId(4));
    let three = Arc::new(first.next(three).unwrap());
    (1..=4).for_each(|node| world.step(node, Input::Ring(three.clone())));
    for node in 1..=4 {
        let shard = world.shards.get_mut(&NodeId(node)).unwrap();
        if node < 4 {
            shard.restore(&Key::trusted("k"), &old(1, None));
        }
        had.iter().filter(|_| node == 4).for_each(|had| shard.restore(&Key::trusted("k"), had));
        let other = old(LONG, Some("of n4 alone, and younger"));
        shard.restore(&Key::trusted("{k}other"), &other);
    }
    world.wait(LONG);
    world.collect();
    assert_eq!(world.version(1), None);
    let mut joint = state(&three, &[(3, MemberState::Leaving)]);
    let joiner = Member { state: MemberState::Joining, ..first.members()[&NodeId(4)].clone() };
    joint.insert(NodeId(4), joiner);
    let joint = Arc::new(three.next(joint).unwrap());
    (1..=4).for_each(|node| world.step(node, Input::Ring(joint.clone())));
    world.waiting.clear();
    world
}

/// The read is repeated, and a value that a replica still holds then was not deleted.
#[test]
fn a_value_as_old_as_what_was_collected_is_found() {
    let mut world = World::new(3, 3);
    let value = old(1, Some("v"));
    for node in 1..=3 {
        let shard = world.shards.get_mut(&NodeId(node)).unwrap();
        match node {
            1 => shard.restore_horizon(slot(), value.version.timestamp),
            _ => shard.restore(&Key::trusted("k"), &value),
        }
    }
    world.get(1, Level::Quorum);
    // n1 rejects the read repair, so the third replica is needed too.
    for _ in 0..2 {
        world.deliver_all();
        world.step(1, Input::Timer(ShardTimer::Hedge));
    }
    world.deliver_all();
    assert_eq!(world.replies().iter().find_map(value_of), Some("v"));
    assert!(world.effects.notes.contains(&Note::ReadDoubted));
}

#[test]
fn what_an_old_owner_hands_over_was_not_deleted() {
    let mut world = joined_by_one_that_has(&[]);
    let epoch = world.shards[&NodeId(4)].epoch();
    let horizon = old(9, None).version.timestamp;
    world.shards.get_mut(&NodeId(4)).unwrap().restore_horizon(slot(), horizon);
    for (epoch, is_taken) in [(Epoch(epoch.0 - 1), false), (epoch, true)] {
        let records = vec![(Key::trusted("{k}late"), old(5, Some("v")))];
        let body = ShardBody::Delta { slot: slot(), records };
        world.step(4, Input::Message(NodeId(1), Message { epoch, body }));
        let version = world.shards[&NodeId(4)].version("{k}late");
        assert_eq!(version.is_some(), is_taken, "{epoch:?}");
    }
}

/// A slot may hold millions of leftovers.
#[test]
fn what_was_deleted_since_is_forgotten_some_records_at_a_time() {
    let mut world = joined_by_one_that_has(&[]);
    let shard = world.shards.get_mut(&NodeId(4)).unwrap();
    shard.config.bounds.pages = 3;
    let at_a_time = 3 * shard.config.page;
    for number in 10..30 {
        shard.restore(&Key::trusted(&format!("{{k}}{number}")), &old(0, Some("v")));
    }
    let held = |world: &World| world.shards[&NodeId(4)].counts().0;
    let all = held(&world);
    while world.shards[&NodeId(4)].pulls.clearing == 0 {
        world.step(4, Input::Timer(ShardTimer::Pull));
        world.deliver_all();
    }
    assert_eq!(held(&world), all - at_a_time, "clearing starts immediately");
    // A restart at this point must not treat the slot as cleared.
    let Some(Entry::Collected(_, horizon, keys)) = world.effects.entries.last() else { panic!() };
    assert_eq!((*horizon, keys.len()), (Timestamp::default(), at_a_time));
    // Nor must a newer ring.
    let ring = world.shards[&NodeId(1)].ring.clone();
    let next = Arc::new(ring.next(ring.members().clone()).unwrap());
    (1..=4).for_each(|node| world.step(node, Input::Ring(next.clone())));
    world.pull();
    assert_eq!(held(&world), 1, "one record is above the horizon");
    let Some(Entry::Collected(_, horizon, _)) = world.effects.entries.last() else { panic!() };
    assert!(*horizon > Timestamp::default());
}

/// A tombstone with exactly the horizon's timestamp may have been purged.
#[test]
fn what_a_new_owner_holds_counts_if_it_is_later_than_what_was_collected() {
    let first = ring(4, 3);
    let mut members = first.members().clone();
    members.get_mut(&NodeId(3)).unwrap().state = MemberState::Leaving;
    members.get_mut(&NodeId(4)).unwrap().state = MemberState::Joining;
    let joint = first.next(members).unwrap();
    let owners = joint.owners(slot());
    for (time, counts) in [(5, false), (6, true)] {
        let version = Version { timestamp: Timestamp(time), node: NodeId(1) };
        let record = Some(Record { version, value: None });
        let answers = [
            Answer { from: NodeId(1), record: None, horizon: Timestamp(5) },
            Answer { from: NodeId(4), record, horizon: Timestamp(0) },
        ];
        assert_eq!(newest(&answers, owners).is_some(), counts, "{time}");
    }
}

#[test]
fn nothing_is_collected_while_slots_move() {
    let mut world = World::new(3, 2);
    let tombstone = old(1, None);
    (1..=3).for_each(|node| {
        world.shards.get_mut(&NodeId(node)).unwrap().restore(&Key::trusted("k"), &tombstone);
    });
    let ring = world.shards[&NodeId(1)].ring.clone();
    let owners = ring.owners(slot()).all().to_vec();
    let other = ring.members().keys().find(|node| !owners.contains(node)).copied().unwrap();
    let mut members = ring.members().clone();
    members.get_mut(&other).unwrap().state = MemberState::Leaving;
    for (next, answers) in [(ring.members().clone(), 1), (members, 0)] {
        let next = Arc::new(ring.next(next).unwrap());
        let mut shard = shard_of(owners[1].0, 1, &next);
        shard.restore(&Key::trusted("k"), &tombstone);
        let slots = vec![(slot(), vec![(Key::trusted("k"), tombstone.version)])];
        let request = SlotsRequest::Tombstones { round: 1, slots };
        let body = ShardBody::SlotsRequest { shard: 0, request };
        let message = Message { epoch: next.epoch(), body };
        shard.handle(Input::Message(owners[0], message), &mut world.effects);
        assert_eq!(std::mem::take(&mut world.effects.sent).len(), answers);
    }
}

/// n4 has a leftover value that n1, n2 and n3 have since deleted and purged. Then n4 joins and n3 leaves.
#[test]
fn who_gains_a_slot_forgets_what_was_deleted_since_it_had_it() {
    let mut world = joined_by_one_that_has(&[old(0, Some("v"))]);
    // n4 is already a replica, and knows nothing of the delete.
    world.replies();
    world.get(4, Level::Quorum);
    world.deliver(|_, _, name| name == "read");
    world.deliver(|_, _, name| name == "found");
    assert_eq!(world.replies(), [Reply::Found(None)]);
    world.pull();
    assert_eq!((world.shards[&NodeId(4)].moving().0, world.held(4)), (0, None));
    assert!(world.effects.notes.contains(&Note::LeftoversForgotten));
    assert!(world.shards[&NodeId(4)].version("{k}other").is_some());
}

/// An old replica reports twice that its digest equals the new replica's. The first response makes the new replica
/// clear the slot. If the second then completed the pull, an acknowledged write would be lost.
#[test]
fn an_answer_of_before_a_slot_was_forgotten_does_not_end_its_pull() {
    let mut world = joined_by_one_that_has(&[]);
    let (live, record) = (Key::trusted("{k}live"), old(0, Some("old, and not deleted")));
    world.shards.values_mut().for_each(|shard| shard.restore(&live, &record));
    let asks_for_it = |(_, _, message): &(NodeId, NodeId, Message)| match &message.body {
        Body::Shard(ShardBody::SlotsRequest { request: SlotsRequest::Pull { lacks }, .. }) => {
            lacks.iter().any(|lack| lack.slot == slot())
        }
        _ => false,
    };
    while !world.waiting.iter().any(asks_for_it) {
        world.deliver_all();
        world.step(4, Input::Timer(ShardTimer::Pull));
    }
    world.waiting.retain(asks_for_it);
    let asked = world.waiting.clone();
    world.waiting.extend(asked);
    world.deliver(|_, _, name| name == "pull");
    let mut answers = std::mem::take(&mut world.waiting);
    let late = answers.split_off(answers.len() / 2);
    world.waiting = answers;
    world.deliver_all();
    // n4 clears the slot.
    world.step(4, Input::Timer(ShardTimer::Pull));
    world.waiting = late;
    world.deliver_all();
    world.pull();
    let shard = &world.shards[&NodeId(4)];
    assert_eq!((shard.moving().0, shard.record(live.as_bytes())), (0, Some(record)));
}

#[test]
fn what_comes_to_a_new_owner_while_it_asks_may_have_been_deleted_too() {
    let mut world = joined_by_one_that_has(&[]);
    world.step(4, Input::Timer(ShardTimer::Pull));
    world.deliver(|from, _, name| from == 4 && name == "pull");
    // A backup is restored. The old replicas reject the record, but the new one knows of no delete.
    world.write(4, old(0, Some("v")));
    assert_eq!(world.held(4).as_deref(), Some("v"));
    world.deliver_all();
    world.pull();
    assert_eq!((world.shards[&NodeId(4)].moving().0, world.held(4)), (0, None));
}

#[test]
fn only_the_first_owner_of_a_slot_asks_about_its_tombstones() {
    let mut world = deleted();
    (1..=3).for_each(|node| world.step(node, Input::Timer(ShardTimer::Collect)));
    let askers: BTreeSet<u32> = world.waiting.iter().map(|(from, ..)| from.0).collect();
    assert_eq!(askers, [world.owners()[0]].into());
}

#[test]
fn a_round_collects_a_quarter_of_the_pages_that_a_round_may_have() {
    let mut world = World::new(1, 1);
    let shard = world.shards.get_mut(&NodeId(1)).unwrap();
    (shard.config.bounds.pages, shard.config.page) = (12, 5);
    (0..40).for_each(|n| shard.restore(&Key::trusted(&format!("{{k}}{n}")), &old(0, None)));
    world.wait(LONG);
    world.collect();
    assert_eq!(world.shards[&NodeId(1)].records().len(), 40 - 3 * 5);
}

#[test]
fn a_shard_that_may_not_collect_looks_again_no_sooner_than_an_idle_one() {
    let [idle, joint] = [World::new(2, 2), World::joined_by_a_second()].map(|mut world| {
        world.step(1, Input::Timer(ShardTimer::Collect));
        world.effects.timers.pop()
    });
    assert_eq!(joint, idle);
}

/// Creates the replicas of one slot with `count` records, of which every `nth` is a tombstone due for GC. A round
/// starts at 8 records.
fn with_backlog(nodes: usize, count: usize, nth: usize, key_length: usize) -> World {
    let mut world = World::new(nodes, nodes);
    for shard in world.shards.values_mut() {
        shard.config.pull_every = Micros(20 * BACKLOG_DELAY.0);
        for number in 0..count {
            let key = Key::trusted(&format!("{{k}}{number:0key_length$}"));
            shard.restore(&key, &old(0, (number % nth != 0).then_some("v")));
        }
    }
    world.wait(LONG);
    world
}

/// Fires the first owner's timer once. Returns the number of tombstones that it purges, and the timer's next delay.
fn gc_step(world: &mut World) -> (usize, Micros) {
    let first = world.owners()[0];
    let records = |world: &World| world.shards[&NodeId(first)].counts().0;
    let before = records(world);
    world.step(first, Input::Timer(ShardTimer::Collect));
    let (_, delay) = *world.effects.timers.last().unwrap();
    world.deliver_all();
    (before - records(world), delay)
}

#[test]
fn gc_rounds_double_up_to_a_limit_while_there_is_a_backlog() {
    let mut world = with_backlog(1, 1_000, 1, 4);
    for effort in (0..=MAX_EFFORT).chain([MAX_EFFORT; 2]) {
        assert_eq!(gc_step(&mut world), (8 << effort, BACKLOG_DELAY));
    }
}

#[test]
fn gc_rounds_follow_replies_without_waiting_for_the_timer() {
    let mut world = with_backlog(3, 1_000, 1, 4);
    assert_eq!(gc_step(&mut world).0, 1_000);
    assert!(world.holds_nothing());
}

#[test]
fn gc_keeps_its_base_pace_while_few_records_are_due() {
    let mut world = with_backlog(1, 1_000, 100, 4);
    let steps: Vec<_> = (0..50).map(|_| gc_step(&mut world)).collect();
    let hurried = steps.iter().filter(|(_, delay)| *delay == BACKLOG_DELAY).count();
    let purged: usize = steps.iter().map(|(purged, _)| purged).sum();
    assert!(purged <= 5 && hurried <= purged, "{steps:?}");
}

#[test]
fn gc_does_not_hurry_over_tombstones_that_an_owner_lacks() {
    let mut world = with_backlog(2, 1_000, 1, 4);
    let other = world.owners()[1];
    world.shards.insert(NodeId(other), shard_of(other, 1, &ring(2, 2)));
    assert_eq!(gc_step(&mut world).0, 0);
    assert_eq!(world.effects.notes.iter().filter(|n| **n == Note::TombstoneLacked).count(), 1);
}

#[test]
fn gc_round_of_long_keys_is_limited_by_bytes() {
    let mut world = with_backlog(1, 1_000, 1, 509);
    world.shards.get_mut(&NodeId(1)).unwrap().config.bounds.pages = 2_000;
    let purged: Vec<usize> = (0..4).map(|_| gc_step(&mut world).0).collect();
    let full = MAX_ROUND_BYTES / 512;
    assert_eq!(purged, [full, full, full, 1_000 - 3 * full]);
}

#[test]
fn gc_skips_slots_with_an_owner_that_seems_down() {
    let mut world = deleted();
    let owners = world.owners();
    world.step(owners[0], Input::Silent(Arc::new([NodeId(owners[2])].into())));
    world.step(owners[0], Input::Timer(ShardTimer::Collect));
    assert!(world.waiting.is_empty());
    world.step(owners[0], Input::Silent(Arc::default()));
    world.collect();
    assert!(world.holds_nothing());
}
