//! Tests of tombstone GC, and of operations after a purge.

use super::*;
use crate::core::{
    message::PulledPage,
    shard::{
        replica::tombstone_gc::{ABANDON_AFTER_TICKS, BACKLOG_DELAY},
        state::bounds::{MAX_EFFORT, MAX_ROUND_BYTES},
        state::requests::{ReadResponse, newest},
    },
};

/// A duration longer than the GC grace period.
const LONG: u64 = 20_000;

fn slot() -> Slot {
    slot_of_k()
}

/// Returns a record written `at` microseconds after the start of the test.
pub(super) fn record_at(at: u64, value: Option<&str>) -> Record {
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
    fn run_gc(&mut self) {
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

    fn send_from(&mut self, from: u32, to: u32, body: impl Into<Body>) {
        let epoch = self.shards[&NodeId(to)].epoch();
        self.receive(to, NodeId(from), Message { epoch, body: body.into() });
    }

    fn write(&mut self, to: u32, record: Record) {
        let op = OpId { shard: 0, sequence: 1 };
        let key = Key::trusted("k");
        self.send_from(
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
fn purged() -> World {
    let mut world = deleted();
    world.run_gc();
    assert!(world.holds_nothing(), "{:?}", world.version(1));
    world
}

#[test]
fn gc_purges_old_tombstone_held_by_all_replicas() {
    let mut world = deleted();
    world.effects.now -= LONG;
    world.run_gc();
    assert!(!world.holds_nothing(), "the tombstone is within the grace period");
    world.wait(LONG);
    world.run_gc();
    assert!(world.holds_nothing());
}

#[test]
fn zero_grace_period_disables_gc() {
    let collects = |grace| {
        let mut shard = shard_of(1, 1, &ring(1, 1));
        let mut effects = Effects::default();
        shard.config.gc_grace = Micros(grace);
        shard.start(&mut effects);
        effects.timers.iter().any(|(timer, _)| *timer == ShardTimer::Collect)
    };
    assert_eq!((collects(1), collects(0)), (true, false));
}

#[test]
fn gc_runs_sixteen_passes_per_grace_period() {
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
fn gc_waits_while_clock_is_untrusted() {
    let mut world = deleted();
    let first = world.owners()[0];
    world.shards.get_mut(&NodeId(first)).unwrap().guard = ClockGuard::new(Micros(1));
    world.run_gc();
    assert!(!world.holds_nothing(), "no peer clock was measured");
}

#[test]
fn gc_purges_on_single_node() {
    let mut world = World::new(1, 1);
    world.delete(1, Level::One);
    world.wait(LONG);
    world.run_gc();
    assert!(world.holds_nothing());
}

#[test]
fn gc_waits_for_replica_that_is_down_or_lacks_tombstone() {
    let mut world = World::new(3, 3);
    let owners = world.owners();
    let last = owners[2];
    world.put(owners[0], "v", Level::All);
    world.deliver_all();
    world.delete(owners[0], Level::Quorum);
    world.deliver(|_, to, _| to != last);
    world.waiting.clear();
    world.wait(LONG);
    world.run_gc();
    assert_eq!(world.held(last).as_deref(), Some("v"));
    assert!(
        owners[..2].iter().all(|owner| world.version(*owner).is_some()),
        "a replica lacks the tombstone"
    );
    assert!(world.effects.notes.contains(&Counter::TombstoneLacked));
    for _ in 0..100 {
        world.step(owners[0], Input::Timer(ShardTimer::Collect));
        world.deliver(|_, to, _| to != last);
        world.waiting.clear();
    }
    assert!(owners[..2].iter().all(|owner| world.version(*owner).is_some()), "a replica is down");
}

#[test]
fn gc_round_is_abandoned_when_replicas_stay_silent() {
    let mut world = deleted();
    let first = world.owners()[0];
    world.step(first, Input::Timer(ShardTimer::Collect));
    // Other slots remain to be examined.
    world.shards.get_mut(&NodeId(first)).unwrap().gc.next = Some((Slot(0), None));
    let mut turns = 0;
    while world.shards[&NodeId(first)].gc.round.is_some() {
        world.step(first, Input::Timer(ShardTimer::Collect));
        turns += 1;
        assert!(turns < 1_000, "the round is never abandoned");
    }
    let config = world.shards[&NodeId(first)].config.clone();
    let long = u32::try_from(2 * config.request_timeout.0 / config.pull_every.0).unwrap();
    assert_eq!(turns, long, "the replicas may be distant");
    assert_eq!(world.effects.timers.last(), Some(&(ShardTimer::Collect, config.pull_every)));
    // The round does not wait as long for replicas that appear to be down.
    let others: BTreeSet<NodeId> = world.owners()[1..].iter().copied().map(NodeId).collect();
    world.shards.get_mut(&NodeId(first)).unwrap().gc.next = None;
    world.step(first, Input::Timer(ShardTimer::Collect));
    world.step(first, Input::Silent(Arc::new(others)));
    for turn in 1..=ABANDON_AFTER_TICKS {
        assert!(world.shards[&NodeId(first)].gc.round.is_some(), "turn {turn}");
        world.step(first, Input::Timer(ShardTimer::Collect));
    }
    assert!(world.shards[&NodeId(first)].gc.round.is_none());
}

/// Otherwise a cluster with intercontinental latencies would never purge a tombstone.
#[test]
fn gc_round_accepts_slow_response() {
    let mut world = deleted();
    let first = world.owners()[0];
    world.step(first, Input::Timer(ShardTimer::Collect));
    for _ in 0..=ABANDON_AFTER_TICKS {
        world.step(first, Input::Timer(ShardTimer::Collect));
    }
    world.deliver_all();
    assert!(world.holds_nothing());
}

#[test]
fn gc_horizon_rejects_delayed_write() {
    let mut world = purged();
    world.write(2, record_at(0, Some("v")));
    let answers = world.deliver(|from, _, name| from == 2 && name == "too-late");
    assert_eq!((answers, world.version(2)), (1, None));
    let records = vec![(Key::trusted("k"), record_at(0, Some("v")))];
    world.send_from(1, 2, ShardBody::Delta { slot: slot(), records });
    assert_eq!(world.version(2), None);
    world.write(2, record_at(2 * LONG, Some("new")));
    assert_eq!(world.held(2).as_deref(), Some("new"), "a record above the horizon is accepted");
}

/// Returns a cluster whose replicas have a horizon an hour ahead, that horizon, and the node that is not a replica.
fn with_horizon_ahead() -> (World, Timestamp, u32) {
    let mut world = World::new(4, 3);
    let owners = world.owners();
    let horizon = Timestamp::from_micros(3_600_000_000);
    for (id, shard) in &mut world.shards {
        shard.config.gc_grace = Micros::from_millis(60_000);
        if owners.contains(&id.0) {
            shard.restore_horizon(slot(), horizon);
        }
    }
    (world, horizon, (1..=4).find(|node| !owners.contains(node)).unwrap())
}

#[test]
fn gc_horizon_ahead_of_the_clocks_fails_only_the_first_write() {
    let (mut world, _, coordinator) = with_horizon_ahead();
    for _ in 0..2 {
        world.put(coordinator, "v", Level::Quorum);
        world.deliver_all();
    }

    let replies = world.replies();
    assert!(
        matches!(replies[..], [Reply::Failed(Failure::Timeout), Reply::Written(_)]),
        "{replies:?}"
    );
}

#[test]
fn gc_horizon_ahead_of_the_clocks_is_below_a_linearizable_write() {
    let (mut world, horizon, coordinator) = with_horizon_ahead();
    for owner in world.owners() {
        let shard = world.shards.get_mut(&NodeId(owner)).unwrap();
        shard.restore(&Key::trusted("k"), &record_at(0, Some("old")));
    }
    world.put(coordinator, "v", Level::Linearizable);
    world.deliver_all();

    let replies = world.replies();
    assert!(matches!(replies[..], [Reply::Written(it)] if it.timestamp > horizon), "{replies:?}");
}

#[test]
fn anti_entropy_response_from_before_purge_resurrects_nothing() {
    let mut world = World::new(3, 3);
    let owners = world.owners();
    let first = owners[0];
    let last = owners[2];
    let restore = |world: &mut World, node: u32, record: Record| {
        world.shards.get_mut(&NodeId(node)).unwrap().restore(&Key::trusted("k"), &record);
    };
    restore(&mut world, last, record_at(0, Some("v")));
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
        restore(&mut world, *owner, record_at(1, None));
    }
    world.wait(LONG);
    world.run_gc();
    assert!(world.holds_nothing());
    world.waiting = late;
    world.deliver_all();
    assert!(world.holds_nothing(), "{:?}", world.held(first));
}

#[test]
fn anti_entropy_repairs_live_record_below_horizon() {
    let mut world = purged();
    let behind = world.owners()[1];
    let key = (0..).map(|n| format!("{{k}}{n}")).next().unwrap();
    let record = record_at(0, Some("old, and not deleted"));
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
fn read_finds_nothing_while_tombstone_is_partly_purged() {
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
        assert!(!world.effects.notes.contains(&Counter::ReadRepaired), "a purge counts as held");
    }
}

/// The coordinator reads its own value. Before the others respond, they receive a tombstone and purge it.
#[test]
fn read_concurrent_with_delete_and_purge_finds_nothing() {
    for level in [Level::Quorum, Level::All, Level::Linearizable] {
        let mut world = World::new(3, 3);
        let restore = |world: &mut World, record: &Record| {
            for shard in world.shards.values_mut() {
                shard.restore(&Key::trusted("k"), record);
            }
        };
        restore(&mut world, &record_at(0, Some("v")));
        world.get(1, level);
        let asked = std::mem::take(&mut world.waiting);
        restore(&mut world, &record_at(1, None));
        world.wait(LONG);
        world.run_gc();
        assert!(world.holds_nothing());
        world.replies();
        world.waiting = asked;
        world.deliver_all();
        assert_eq!(world.replies(), [Reply::Found(None)], "at {level}");
        assert!(world.effects.notes.contains(&Counter::ReadDoubted));
    }
}

/// A replica that lacks an old value reports a GC horizon above it. That alone does not mean that the value was
/// deleted.
#[test]
fn read_repairs_live_value_below_horizon() {
    let mut world = purged();
    let behind = world.owners()[1];
    let record = record_at(0, Some("old, and not deleted"));
    for (node, shard) in &mut world.shards {
        if *node != NodeId(behind) {
            shard.restore(&Key::trusted("k"), &record);
        }
    }
    world.replies();
    // The third replica is down, so the read needs the stale one.
    let down = world.owners()[2];
    for node in [world.owners()[0], behind] {
        world.get(node, Level::Quorum);
        world.deliver_all_but(down);
        // Both rounds of the read may have gone to the replica that is down.
        for _ in 0..2 {
            world.step(node, Input::Timer(ShardTimer::Hedge));
            world.deliver_all_but(down);
        }
        assert_eq!(world.replies(), [Reply::Found(Some(record.clone()))], "by n{node}");
        assert_eq!(world.version(behind), Some(record.version), "read repair restores the value");
        world.shards.get_mut(&NodeId(behind)).unwrap().store.remove(slot(), b"k");
    }
}

#[test]
fn session_read_finds_nothing_after_purge() {
    let mut world = deleted();
    let tombstone = world.version(1);
    world.run_gc();
    for seen in [Some(record_at(0, None).version), tombstone] {
        world.get_at_least(1, seen);
        world.deliver_all();
        assert_eq!(world.replies().pop(), Some(Reply::Found(None)), "{seen:?}");
    }
    // The read must not wait for a replica that is down.
    let down = world.owners().into_iter().find(|owner| *owner != 1).unwrap();
    for _ in 0..8 {
        world.get_at_least(1, tombstone);
        world.deliver_all_but(down);
        // There is no reply yet if the read went to the replica that is down.
        let reply = world.replies().pop();
        assert!(reply.is_none_or(|reply| reply == Reply::Found(None)));
        world.step(1, Input::Timer(ShardTimer::Hedge));
        world.deliver_all_but(down);
        world.step(1, Input::GivenUp(RequestId(0)..=RequestId(9)));
        world.replies();
    }
    world.get_at_least(1, Some(record_at(2 * LONG, None).version));
    world.deliver_all();
    assert_eq!(world.replies().pop(), Some(Reply::Failed(Failure::Stale)), "above the horizon");
}

#[test]
fn restore_below_horizon_is_rejected() {
    let mut world = purged();
    world.replies();
    let key = Key::trusted("k");
    let record = record_at(0, Some("v"));
    let restore = Request::Restore { key, record, level: Level::Quorum };
    world.step(1, Input::Request(RequestId(3), slot(), restore));
    world.deliver_all();
    assert_eq!(world.replies(), [Reply::Failed(Failure::TooLate)]);
    assert!(world.holds_nothing());
}

/// The failure must be TIMEOUT. TOOLATE is only for restores. (Full-server simulation, seed 1770.)
#[test]
fn write_delayed_past_grace_period_times_out() {
    let mut world = World::new(4, 3);
    let owners = world.owners();
    let outsider = (1..=4).find(|node| !owners.contains(node)).unwrap();
    world.put(outsider, "v", Level::All);
    let late = std::mem::take(&mut world.waiting);
    world.wait(LONG);
    world.delete(owners[0], Level::All);
    world.deliver_all();
    world.wait(LONG);
    world.run_gc();
    world.replies();
    world.waiting = late;
    world.deliver_all();
    assert_eq!(world.replies(), [Reply::Failed(Failure::Timeout)]);
    assert!(world.holds_nothing());
}

/// Creates a cluster in which n1, n2 and n3 have deleted the key and purged its tombstone. Then n4 joins with
/// `leftovers` for the key, and n3 leaves.
pub(super) fn joining_with_leftovers(leftovers: &[Record]) -> World {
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
    for node in 1..=4 {
        world.step(node, Input::Ring(three.clone()));
    }
    for node in 1..=4 {
        let shard = world.shards.get_mut(&NodeId(node)).unwrap();
        if node < 4 {
            shard.restore(&Key::trusted("k"), &record_at(1, None));
        }
        for leftovers in leftovers.iter().filter(|_| node == 4) {
            shard.restore(&Key::trusted("k"), leftovers);
        }
        let other = record_at(LONG, Some("of n4 alone, and younger"));
        shard.restore(&Key::trusted("{k}other"), &other);
    }
    world.wait(LONG);
    world.run_gc();
    assert_eq!(world.version(1), None);
    let mut joint = state(&three, &[(3, MemberState::Leaving)]);
    let joiner = Member { state: MemberState::Joining, ..first.members()[&NodeId(4)].clone() };
    joint.insert(NodeId(4), joiner);
    let joint = Arc::new(three.next(joint).unwrap());
    for node in 1..=4 {
        world.step(node, Input::Ring(joint.clone()));
    }
    world.waiting.clear();
    world
}

/// The read is repeated, and a value that a replica still holds then was not deleted.
#[test]
fn read_finds_value_exactly_at_horizon() {
    let mut world = World::new(3, 3);
    let value = record_at(1, Some("v"));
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
    assert!(world.effects.notes.contains(&Counter::ReadDoubted));
}

#[test]
fn handover_from_old_replica_bypasses_horizon() {
    let mut world = joining_with_leftovers(&[]);
    let epoch = world.shards[&NodeId(4)].epoch();
    let horizon = record_at(9, None).version.timestamp;
    world.shards.get_mut(&NodeId(4)).unwrap().restore_horizon(slot(), horizon);
    for (epoch, is_taken) in [(Epoch(epoch.0 - 1), false), (epoch, true)] {
        let records = vec![(Key::trusted("{k}late"), record_at(5, Some("v")))];
        let body = ShardBody::Delta { slot: slot(), records };
        world.step(4, Input::Message(NodeId(1), Message { epoch, body }));
        let version = world.shards[&NodeId(4)].version("{k}late");
        assert_eq!(version.is_some(), is_taken, "{epoch:?}");
    }
}

/// A slot may hold millions of leftovers.
#[test]
fn leftovers_are_cleared_in_batches() {
    let mut world = joining_with_leftovers(&[]);
    let shard = world.shards.get_mut(&NodeId(4)).unwrap();
    shard.config.bounds.pages = 3;
    let batch_size = 3 * shard.config.page;
    for number in 10..30 {
        shard.restore(&Key::trusted(&format!("{{k}}{number}")), &record_at(0, Some("v")));
    }
    let held = |world: &World| world.shards[&NodeId(4)].counts().0;
    let all = held(&world);
    while world.shards[&NodeId(4)].pulls.clearing == 0 {
        world.step(4, Input::Timer(ShardTimer::Pull));
        world.deliver_all();
    }
    assert_eq!(held(&world), all - batch_size, "clearing starts immediately");
    // A restart at this point must not treat the slot as cleared.
    let Some(Entry::Collected(_, horizon, keys)) = world.effects.entries.last() else { panic!() };
    assert_eq!((*horizon, keys.len()), (Timestamp::default(), batch_size));
    // Nor must a newer ring.
    let ring = world.shards[&NodeId(1)].ring.clone();
    let next = Arc::new(ring.next(ring.members().clone()).unwrap());
    for node in 1..=4 {
        world.step(node, Input::Ring(next.clone()));
    }
    world.pull();
    assert_eq!(held(&world), 1, "one record is above the horizon");
    let Some(Entry::Collected(_, horizon, _)) = world.effects.entries.last() else { panic!() };
    assert!(*horizon > Timestamp::default());
}

/// A tombstone with exactly the horizon's timestamp may have been purged.
#[test]
fn incoming_replicas_record_counts_only_above_horizon() {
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
            ReadResponse { from: NodeId(1), record: None, horizon: Timestamp(5) },
            ReadResponse { from: NodeId(4), record, horizon: Timestamp(0) },
        ];
        assert_eq!(newest(&answers, owners).is_some(), counts, "{time}");
    }
}

#[test]
fn gc_is_suspended_on_joint_ring() {
    let mut world = World::new(3, 2);
    let tombstone = record_at(1, None);
    for node in 1..=3 {
        world.shards.get_mut(&NodeId(node)).unwrap().restore(&Key::trusted("k"), &tombstone);
    }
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
fn pull_drops_leftovers_deleted_since() {
    let mut world = joining_with_leftovers(&[record_at(0, Some("v"))]);
    // n4 is already a replica, and knows nothing of the delete.
    world.replies();
    world.get(4, Level::Quorum);
    world.deliver(|_, _, name| name == "read");
    world.deliver(|_, _, name| name == "found");
    assert_eq!(world.replies(), [Reply::Found(None)]);
    world.pull();
    assert_eq!((world.shards[&NodeId(4)].pending_transfers().0, world.held(4)), (0, None));
    assert!(world.effects.notes.contains(&Counter::LeftoversForgotten));
    assert!(world.shards[&NodeId(4)].version("{k}other").is_some());
}

/// A conditional delete has the timestamp of the value that it deletes, so the horizon may equal a leftover's.
#[test]
fn pull_drops_leftover_at_exactly_the_horizon() {
    let leftover = record_at(1, Some("v"));
    let mut world = joining_with_leftovers(std::slice::from_ref(&leftover));
    assert_eq!(world.shards[&NodeId(1)].gc.horizon(slot()), leftover.version.timestamp);

    world.pull();
    assert_eq!(world.held(4), None);
}

/// n1 has sent all its records when n2's horizon makes n4 clear them. n2 lacks one, so it cannot complete the pull alone.
#[test]
fn pull_does_not_count_replica_whose_records_were_cleared() {
    let mut world = joining_with_leftovers(&[]);
    let live = Key::trusted("{k}live");
    let record = record_at(0, Some("old, and on a majority"));
    for node in [1, 3] {
        world.shards.get_mut(&NodeId(node)).unwrap().restore(&live, &record);
    }

    // The slot is queued behind others.
    while world.shards[&NodeId(4)].pulls.slots.iter().all(|(pulled, _)| *pulled != slot()) {
        assert_ne!(world.shards[&NodeId(4)].pending_transfers().0, 0);
        world.step(4, Input::Timer(ShardTimer::Pull));
        world.deliver_all();
    }

    let horizon = world.shards[&NodeId(2)].gc.horizon(slot());
    let joiner = world.shards.get_mut(&NodeId(4)).unwrap();
    let mut receive_last_page = |from, records, horizon| {
        let (_, pull) = joiner.pulls.slots.iter().find(|(pulled, _)| *pulled == slot()).unwrap();
        let begun = joiner.pull_attempt_id(pull);
        let page = PulledPage { slot: slot(), after: None, records, is_last: true, horizon, begun };
        joiner.on_pull_response(NodeId(from), (0, 1), vec![page], &mut world.effects);
    };

    // n1 responds as before its own purge. n2's first response restarts the pull, and its second belongs to the new attempt.
    receive_last_page(1, vec![(live.clone(), record.clone())], Timestamp::default());
    receive_last_page(2, Vec::new(), horizon);
    receive_last_page(2, Vec::new(), horizon);

    world.pull();
    assert_eq!(world.shards[&NodeId(4)].record(live.as_bytes()), Some(record));
}

/// An old replica reports twice that its digest equals the new replica's. The first response makes the new replica
/// clear the slot. If the second then completed the pull, an acknowledged write would be lost.
#[test]
fn pull_ignores_response_from_before_clearing() {
    let mut world = joining_with_leftovers(&[]);
    let live = Key::trusted("{k}live");
    let record = record_at(0, Some("old, and not deleted"));
    for shard in world.shards.values_mut() {
        shard.restore(&live, &record);
    }
    let requests_slot = |(_, _, message): &(NodeId, NodeId, Message)| match &message.body {
        Body::Shard(ShardBody::SlotsRequest { request: SlotsRequest::Pull { lacks }, .. }) => {
            lacks.iter().any(|lack| lack.slot == slot())
        }
        _ => false,
    };
    while !world.waiting.iter().any(requests_slot) {
        world.deliver_all();
        world.step(4, Input::Timer(ShardTimer::Pull));
    }
    world.waiting.retain(requests_slot);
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
    assert_eq!((shard.pending_transfers().0, shard.record(live.as_bytes())), (0, Some(record)));
}

#[test]
fn pull_clears_old_record_that_arrived_after_request() {
    let mut world = joining_with_leftovers(&[]);
    world.step(4, Input::Timer(ShardTimer::Pull));
    world.deliver(|from, _, name| from == 4 && name == "pull");
    // A backup is restored. The old replicas reject the record, but the new one knows of no delete.
    world.write(4, record_at(0, Some("v")));
    assert_eq!(world.held(4).as_deref(), Some("v"));
    world.deliver_all();
    world.pull();
    assert_eq!((world.shards[&NodeId(4)].pending_transfers().0, world.held(4)), (0, None));
}

#[test]
fn only_first_replica_drives_gc() {
    let mut world = deleted();
    for node in 1..=3 {
        world.step(node, Input::Timer(ShardTimer::Collect));
    }
    let senders: BTreeSet<u32> = world.waiting.iter().map(|(from, ..)| from.0).collect();
    assert_eq!(senders, [world.owners()[0]].into());
}

#[test]
fn gc_round_reads_quarter_of_page_limit() {
    let mut world = World::new(1, 1);
    let shard = world.shards.get_mut(&NodeId(1)).unwrap();
    shard.config.bounds.pages = 12;
    shard.config.page = 5;
    for n in 0..40 {
        shard.restore(&Key::trusted(&format!("{{k}}{n}")), &record_at(0, None));
    }
    world.wait(LONG);
    world.run_gc();
    assert_eq!(world.shards[&NodeId(1)].records().len(), 40 - 3 * 5);
}

#[test]
fn suspended_gc_polls_at_idle_rate() {
    let [idle, joint] = [World::new(2, 2), World::with_joining_node()].map(|mut world| {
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
            shard.restore(&key, &record_at(0, (number % nth != 0).then_some("v")));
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
    assert!(purged <= 5, "{steps:?}");
    assert!(hurried <= purged, "{steps:?}");
}

#[test]
fn gc_does_not_hurry_over_tombstones_that_an_owner_lacks() {
    let mut world = with_backlog(2, 1_000, 1, 4);
    let other = world.owners()[1];
    world.shards.insert(NodeId(other), shard_of(other, 1, &ring(2, 2)));
    assert_eq!(gc_step(&mut world).0, 0);
    assert_eq!(world.effects.notes.iter().filter(|n| **n == Counter::TombstoneLacked).count(), 1);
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
    world.run_gc();
    assert!(world.holds_nothing());
}
