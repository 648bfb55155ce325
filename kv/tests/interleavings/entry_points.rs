//! Every pair of a node's entry points, on two threads, under the invariants of [`Cluster::check`].

use std::{rc::Rc, sync::Arc};

use loom::sync::atomic::Ordering::{AcqRel, Acquire};

use crate::{
    PEER, TestNode, get, next, put,
    support::{
        cluster::{Cluster, Durability, Settings},
        node::FIRST_ERA,
        search::{Search, is_deep},
    },
};
use kv::{
    core::{
        conditional::{Command, Mode, Operation},
        message::{KeyRequest, Paxos, ShardBody, SlotsRequest, TopologyBody},
        quorum::Level,
        record::{Record, Version},
        ring::{Change, Ring},
        time::Timestamp,
        types::{Ballot, Epoch, Incarnation, Key, OpId, RequestId},
    },
    node::{Outbox, Ports as _},
    server::shared::memory_limit::reclaim_and_count,
};

/// What one thread does.
type Action = Box<dyn FnOnce(&Cluster)>;

/// Brings the cluster to a state in which an entry point has work. Returns `None` if the settings rule it out.
type Prepare = fn(&Cluster) -> Option<Action>;

/// Those of a pair are prepared in this order, so the ones that let the cluster settle come first.
const ENTRY_POINTS: [(&str, Prepare); 25] = [
    ("purge", purge),
    ("compaction", compaction),
    ("confirmation", confirmation),
    ("peer's increment, second step", |cluster| peer_increment(cluster, 1)),
    ("peer's increment, third step", |cluster| peer_increment(cluster, 2)),
    ("acknowledgement", acknowledgement),
    ("peer's write", peer_write),
    ("peer's increment", |cluster| peer_increment(cluster, 0)),
    ("Paxos prepare", paxos_prepare),
    ("fsync", fsync),
    ("vital fsync", vital_fsync),
    ("batch timer", batch_timer),
    ("pipeline", pipeline),
    ("fast write", |cluster| fast_path(cluster, Some(b"v"))),
    ("fast read", |cluster| fast_path(cluster, None)),
    ("increment", increment),
    ("cancellation", cancellation),
    ("link up", |cluster| link_change(cluster, false)),
    ("link down", |cluster| link_change(cluster, true)),
    ("ring change", ring_change),
    ("health check", health_check),
    ("periodic timers", periodic_timers),
    ("stalled disk", stalled_disk),
    ("pause", pause),
    ("full memory", |_| action(|cluster| _ = reclaim_and_count(&cluster.node, 1))),
];

/// The entry points of each group run on one thread, and so never race with each other.
const ONE_THREAD: [&[&str]; 2] =
    [&["fsync", "vital fsync", "compaction"], &["batch timer", "periodic timers"]];

/// Longer than the request timeout.
const PAUSE_US: u64 = 2_000_000;

fn action(run: impl FnOnce(&Cluster) + 'static) -> Option<Action> {
    Some(Box::new(run))
}

fn counter() -> Command {
    let operations = [Operation::Increment(1)].into();
    Command { key: Key::trusted("{a}n"), operations, mode: Mode::Value }
}

fn write(cluster: &Cluster, level: Level) -> u64 {
    let id = cluster.next_id();
    cluster.node.submit_request(id, put(&cluster.setup.key(0), level));
    id
}

/// Delivers a delete with this timestamp from the peer.
fn receive_delete(node: &TestNode, key: Key, timestamp: Timestamp) -> Version {
    let op = OpId::first_of(0, Incarnation(9));
    let version = Version { timestamp, node: PEER };
    let record = Record { version, value: None };
    node.receive(1, KeyRequest::Write { op, again: false, key, record, sure_upto: Timestamp(0) });
    version
}

fn purge(cluster: &Cluster) -> Option<Action> {
    cluster.peer.as_ref()?;
    let key = Key::trusted("{b}deleted");
    let version = receive_delete(&cluster.node, key.clone(), Timestamp(1));
    let slots = vec![(cluster.node.locate(&key).0, vec![(key, version)])];
    let request = SlotsRequest::Collect { slots };
    action(|cluster| cluster.node.receive(1, ShardBody::SlotsRequest { shard: 0, request }))
}

fn compaction(cluster: &Cluster) -> Option<Action> {
    if cluster.settings.durability == Durability::InMemory {
        return None;
    }
    write(cluster, Level::One);
    increment(cluster)?(cluster);
    cluster.settle();
    let entries = cluster.node.log(|log| log.entries.clone());
    action(|cluster| {
        cluster.node.live_bytes();
        cluster.node.rewrite_live(entries.into_values());
    })
}

/// The peer confirms the ring after a pause.
fn confirmation(cluster: &Cluster) -> Option<Action> {
    cluster.peer.as_ref()?;
    pause(cluster)?(cluster);
    peer_messages(cluster)
}

/// The node receives what its peer has sent so far.
fn peer_messages(cluster: &Cluster) -> Option<Action> {
    cluster.peer.as_ref()?;
    let messages = cluster.exchange();
    action(|cluster| _ = cluster.receive(messages))
}

fn round_trip(cluster: &Cluster) {
    cluster.receive(cluster.exchange());
    while cluster.node.fire_timers() | cluster.write_journal() {}
}

fn acknowledgement(cluster: &Cluster) -> Option<Action> {
    write(cluster, Level::All);
    while cluster.node.fire_timers() | cluster.write_journal() {}
    peer_messages(cluster)
}

fn peer_write(cluster: &Cluster) -> Option<Action> {
    cluster.peer.as_ref()?.submit_request(1, put(&cluster.setup.key(0), Level::One));
    peer_messages(cluster)
}

fn peer_increment(cluster: &Cluster, round_trips: usize) -> Option<Action> {
    let peer = cluster.peer.as_ref().filter(|peer| peer.has_conditional_writes())?;
    peer.submit(|batch| peer.command(batch, RequestId(2), counter()));
    cluster.peer_increments.set(cluster.peer_increments.get() + 1);
    for _ in 0..round_trips {
        round_trip(cluster);
    }
    peer_messages(cluster)
}

fn paxos_prepare(cluster: &Cluster) -> Option<Action> {
    cluster.peer.as_ref()?;
    let prepare = Paxos::Prepare { ballot: Ballot { round: 5, node: PEER } };
    action(|cluster| cluster.node.receive(1, TopologyBody::from(prepare)))
}

fn fsync(cluster: &Cluster) -> Option<Action> {
    write(cluster, Level::One);
    action(|cluster| _ = cluster.write_journal())
        .filter(|_| cluster.settings.durability != Durability::InMemory)
}

/// The writer completes a vital entry, which releases a ring.
fn vital_fsync(cluster: &Cluster) -> Option<Action> {
    ring_change(cluster)?(cluster);
    fsync(cluster)
}

fn batch_timer(cluster: &Cluster) -> Option<Action> {
    cluster.peer.as_ref()?;
    // Only one shard is deferred, so that a pipeline meets both cases.
    write(cluster, Level::Quorum);
    write(cluster, Level::Quorum);
    action(|cluster| _ = cluster.node.fire_timers())
}

/// A client sends requests for both shards.
fn pipeline(_: &Cluster) -> Option<Action> {
    action(|cluster| {
        let keys = [0, 1].map(|shard| cluster.setup.key(shard));
        let requests =
            [get(&keys[0], Level::Quorum), put(&keys[0], Level::Quorum), put(&keys[1], Level::One)];
        cluster.node.submit(|batch| {
            for request in requests {
                cluster.node.request(batch, RequestId(cluster.next_id()), request);
            }
        });
    })
}

fn fast_path(_: &Cluster, value: Option<&'static [u8]>) -> Option<Action> {
    action(move |cluster| {
        cluster.node.submit_local(cluster.next_id(), &cluster.setup.key(0), value)
    })
}

/// As in a session, the command takes the fast path if it can.
fn increment(_: &Cluster) -> Option<Action> {
    action(|cluster| {
        let node = &cluster.node;
        if !node.has_conditional_writes() {
            return;
        }
        let id = RequestId(cluster.next_id());
        let mut outbox = Outbox::default();
        cluster.increments.borrow_mut().insert(id.0);
        if cluster.settings.durability == Durability::InMemory {
            let key = counter().key;
            let keys = [(node.locate(&key).0, key.as_bytes()); 2];
            let reply = node.increment_in_memory(FIRST_ERA, &keys).pop();
            outbox.replies.extend(reply.map(|reply| (id, reply)));
        }
        if outbox.is_empty() {
            node.submit(|batch| node.command(batch, id, counter()));
        }
        node.flush(&mut outbox);
    })
}

fn cancellation(cluster: &Cluster) -> Option<Action> {
    cluster.peer.as_ref()?;
    cluster.is_disrupted.set(true);
    let id = RequestId(write(cluster, Level::All));
    action(move |Cluster { node, .. }| node.submit(|batch| node.cancel_requests(batch, &(id..=id))))
}

fn link_change(cluster: &Cluster, is_down: bool) -> Option<Action> {
    cluster.peer.as_ref()?;
    cluster.is_disrupted.set(true);
    cluster.node.set_link_down(PEER, !is_down);
    action(move |cluster| cluster.node.set_link_down(PEER, is_down))
}

/// Each one installs the ring after that of the previous one.
fn ring_change(cluster: &Cluster) -> Option<Action> {
    cluster.is_disrupted.set(true);
    let mut last = cluster.last_ring.borrow_mut();
    *last = Arc::new(Ring::clone(&next(&last)).with_conditional_writes());
    let ring = last.clone();
    action(|cluster| cluster.node.install(ring))
}

/// The accessors that sessions and the administrative commands use.
fn health_check(_: &Cluster) -> Option<Action> {
    action(|Cluster { node, is_disrupted, settings, .. }| {
        let first_conditional = Epoch(if settings.has_conditional_writes { 1 } else { 2 });
        let epochs = [node.epoch(), node.oldest_epoch(), node.ring().epoch()];
        assert!(
            epochs.is_sorted(),
            "a ring is published, then installed, then announced: {epochs:?}"
        );
        assert!(!node.has_conditional_writes() || node.register_epoch() >= first_conditional);
        assert!(!node.is_released());
        assert!(!node.is_removal_confirmed());
        assert!(node.health().len() <= 1);
        let health = node.check_coordinator();
        assert!(health.is_ok() || is_disrupted.get(), "{health:?}");
    })
}

fn periodic_timers(cluster: &Cluster) -> Option<Action> {
    cluster.tick();
    action(|cluster| _ = cluster.node.fire_timers())
}

/// The watchdog times out a write whose fsync does not complete.
fn stalled_disk(cluster: &Cluster) -> Option<Action> {
    if cluster.settings.durability != Durability::Always {
        return None;
    }
    cluster.is_disrupted.set(true);
    write(cluster, Level::One);
    for _ in 0..6 {
        cluster.tick();
    }
    action(|cluster| cluster.node.time_out_if_stalled())
}

/// The process resumes, and its clock is pushed ahead by writes that others acknowledged meanwhile. If both threads do
/// this, they resume from the same pause.
fn pause(cluster: &Cluster) -> Option<Action> {
    cluster.is_disrupted.set(true);
    let end = cluster.node.ports().clock.load(Acquire) + PAUSE_US;
    let end = cluster.resumed_at.get().unwrap_or(Timestamp::from_micros(end));
    cluster.resumed_at.set(Some(end));
    action(move |Cluster { node, setup, .. }| {
        node.ports().clock.fetch_max(end.micros(), AcqRel);
        assert_ne!(node.check_for_pause(), FIRST_ERA, "a thread overtook the pause");
        for key in [setup.key(0), counter().key] {
            receive_delete(node, key, node.ports().now());
        }
    })
}

fn run_pair(settings: Settings, pair: [usize; 2]) {
    let cluster = Rc::new(Cluster::start(settings));
    let [Some(mut first), Some(mut second)] =
        [pair[0].min(pair[1]), pair[0].max(pair[1])].map(|index| ENTRY_POINTS[index].1(&cluster))
    else {
        return;
    };
    if pair[0] > pair[1] {
        std::mem::swap(&mut first, &mut second);
    }
    race(&cluster, first, second);
}

fn race(cluster: &Rc<Cluster>, first: Action, second: Action) {
    let run = |action: Action, cluster: &Cluster| {
        action(cluster);
        cluster.disk.load(Acquire);
    };
    let shared = cluster.clone();
    let other = loom::thread::spawn(move || run(second, &shared));
    run(first, cluster);
    other.join().unwrap();
    cluster.check();
}

fn check_pairs(settings: Settings) {
    let search = Search::new(Some(if is_deep() { 2 } else { 1 }));
    for (first, (one, _)) in ENTRY_POINTS.iter().enumerate() {
        for (second, (other, _)) in ENTRY_POINTS.iter().enumerate() {
            if !ONE_THREAD.iter().any(|group| group.contains(one) && group.contains(other)) {
                let case = format!("{one} beside {other}, with {settings:?}");
                search.check(case, move || run_pair(settings, [first, second]));
            }
        }
    }
    search.report(&format!("entry points, {settings:?}"));
}

const REPLICATED: Settings =
    Settings { has_peer: true, durability: Durability::Always, has_conditional_writes: true };

/// A long pipeline sends the batches of all shards without waiting for their timer.
#[test]
fn loom_backlog_strands_no_batch() {
    let search = Search::new(Some(2));
    for prepare in [batch_timer, pipeline] {
        search.check("a backlog of batches".into(), move || {
            let cluster = Rc::new(Cluster::start(Settings {
                durability: Durability::InMemory,
                ..REPLICATED
            }));
            let backlog = |cluster: &Cluster| {
                let node = &cluster.node;
                let key = cluster.setup.key(1);
                node.submit(|batch| {
                    for _ in 0..200 {
                        node.request(batch, RequestId(cluster.next_id()), get(&key, Level::Quorum));
                    }
                });
            };
            race(&cluster, Box::new(backlog), prepare(&cluster).unwrap());
        });
    }
    search.report("a backlog of batches");
}

/// Each round trip of a membership change races with the journal writer.
#[test]
fn loom_membership_change_completes() {
    let search = Search::new(Some(2));
    for round_trips in 0..6 {
        search.check(format!("an eviction, after {round_trips} round trips"), move || {
            let cluster = Rc::new(Cluster::start(REPLICATED));
            cluster.is_disrupted.set(true);
            cluster.node.change(Change::Evict(PEER));
            for _ in 0..round_trips {
                round_trip(&cluster);
            }
            race(&cluster, peer_messages(&cluster).unwrap(), fsync(&cluster).unwrap());
            for _ in (0..8).take_while(|_| cluster.node.ring().has(PEER)) {
                cluster.tick();
                cluster.settle();
            }
            assert!(!cluster.node.ring().has(PEER), "the change is stuck");
        });
    }
    search.report("an eviction");
}

macro_rules! pair_tests {
    ($($name:ident: $has_peer:literal, $durability:ident, $has_conditional_writes:literal;)+) => {$(
        #[test]
        fn $name() {
            let durability = Durability::$durability;
            let settings = Settings { has_peer: $has_peer, durability, has_conditional_writes: $has_conditional_writes };
            check_pairs(settings);
        }
    )+};
}

pair_tests! {
    loom_pairs_alone_in_memory: false, InMemory, true;
    loom_pairs_alone_with_fsync_always: false, Always, true;
    loom_pairs_alone_with_relaxed_fsync: false, Relaxed, true;
    loom_pairs_replicated_in_memory_before_upgrade: true, InMemory, false;
    loom_pairs_replicated_with_fsync_always: true, Always, true;
    loom_pairs_replicated_with_relaxed_fsync: true, Relaxed, true;
}
