//! Failure detector unit tests. Each test controls time and message delivery.

use std::time::Duration;

use super::*;
use crate::core::{
    ring::{Change, Placement, RING_SIZE, Weight},
    time::Timestamp,
};

const PERIOD: Micros = Micros(1_000);
const EVICT_AFTER: Micros = Micros(20_000);

/// The effects of a step.
#[derive(Default)]
struct World {
    now: u64,
    sent: Vec<(NodeId, Vec<u8>)>,
    gone: Option<BTreeSet<NodeId>>,
    silent: Vec<BTreeSet<NodeId>>,
    dead_joiners: Vec<BTreeSet<NodeId>>,
    notes: Vec<Counter>,
}

impl Clock for World {
    fn now(&self) -> Timestamp {
        Timestamp::from_micros(1)
    }

    fn uptime(&self) -> Micros {
        Micros(self.now)
    }
}

impl Timers<DetectorTimer> for World {
    fn set_timer(&mut self, DetectorTimer: DetectorTimer, _after: Micros) {}
}

impl Network for World {
    fn send(&mut self, to: NodeId, message: Message) {
        let Body::Swim(bytes) = message.body else { panic!("not gossip: {message:?}") };
        self.sent.push((to, bytes));
    }
}

impl Trace for World {
    fn note(&mut self, note: Counter) {
        self.notes.push(note);
    }
}

impl Advise for World {
    fn silent(&mut self, members: BTreeSet<NodeId>) {
        self.silent.push(members);
    }

    fn gone(&mut self, members: BTreeSet<NodeId>) {
        self.gone = Some(members);
    }

    fn dead_joiners(&mut self, joiners: BTreeSet<NodeId>) {
        self.dead_joiners.push(joiners);
    }
}

fn ring(members: u32) -> Arc<Ring> {
    let addresses: Vec<String> = (1..=members).map(|n| format!("node{n}:1")).collect();
    Arc::new(Ring::form(&addresses, 1, RING_SIZE).unwrap())
}

fn detector(node: u32, incarnation: u32, ring: &Arc<Ring>) -> Detector {
    let config =
        DetectorConfig { node: NodeId(node), seed: 7, period: PERIOD, evict_after: EVICT_AFTER };
    Detector::new(config, ring.clone(), Incarnation(incarnation))
}

/// Detectors n1, n2, …, and the members that each reports as gone.
struct Cluster {
    detectors: Vec<Detector>,
    gone: Vec<BTreeSet<NodeId>>,
    world: World,
    /// The delivered gossip, as sender, receiver and bytes.
    delivered: Vec<(NodeId, NodeId, Vec<u8>)>,
}

impl Cluster {
    fn new(members: u32) -> Self {
        let ring = ring(members);
        let mut world = World::default();
        let mut detectors: Vec<Detector> =
            (1..=members).map(|node| detector(node, 1, &ring)).collect();
        for detector in detectors.iter_mut() {
            detector.start(&mut world);
        }
        let gone = vec![BTreeSet::new(); detectors.len()];
        Self { detectors, gone, world, delivered: Vec::new() }
    }

    fn step(&mut self, node: u32, input: DetectorInput) {
        let at = node as usize - 1;
        self.detectors[at].handle(input, &mut self.world);
        if let Some(gone) = self.world.gone.take() {
            self.gone[at] = gone;
        }
    }

    /// Advances time for the nodes in `awake`, whose messages to each other arrive at once.
    fn advance(&mut self, time: Micros, awake: &[u32]) {
        let until = self.world.now + time.0;
        while self.world.now < until {
            self.world.now += PERIOD.0 / TICKS_PER_PERIOD;
            for node in awake {
                self.step(*node, DetectorInput::Timer);
                self.deliver(*node, awake);
            }
        }
    }

    fn deliver(&mut self, from: u32, awake: &[u32]) {
        let mut waiting: Vec<_> = self.take_sent(from);
        while let Some((from, to, message)) = waiting.pop() {
            if awake.contains(&to.0) {
                self.delivered.push((from, to, message.clone()));
                self.step(to.0, DetectorInput::Gossip(from, message));
                waiting.extend(self.take_sent(to.0));
            }
        }
    }

    fn take_sent(&mut self, from: u32) -> Vec<(NodeId, NodeId, Vec<u8>)> {
        let sent = std::mem::take(&mut self.world.sent);
        sent.into_iter().map(|(to, message)| (NodeId(from), to, message)).collect()
    }

    fn health(&self, of: u32, by: u32) -> Health {
        self.detectors[by as usize - 1].health()[&NodeId(of)]
    }

    fn count(&self, note: Counter) -> usize {
        self.world.notes.iter().filter(|n| **n == note).count()
    }
}

const LONG: Micros = Micros(2 * EVICT_AFTER.0);

#[test]
fn silent_member_is_reported_gone_after_evict_after() {
    let mut cluster = Cluster::new(4);
    cluster.advance(Micros(10_000), &[1, 2, 3, 4]);
    for by in 1..=4 {
        assert!((1..=4).filter(|of| *of != by).all(|of| cluster.health(of, by) == Health::Alive));
    }
    cluster.advance(Micros(12_000), &[1, 2, 3]);
    assert_eq!(cluster.health(4, 1), Health::Down);
    assert!(cluster.gone[0].is_empty(), "not yet");
    cluster.advance(LONG, &[1, 2, 3]);
    assert!(cluster.gone[..3].iter().all(|gone| *gone == BTreeSet::from([NodeId(4)])));
    // n4 returns before it is evicted, so the eviction is withdrawn.
    cluster.advance(Micros(10_000), &[1, 2, 3, 4]);
    assert!(cluster.gone[..3].iter().all(BTreeSet::is_empty));
    assert_eq!(cluster.health(4, 1), Health::Alive);
}

#[test]
fn silent_set_is_reported_when_it_changes() {
    let mut cluster = Cluster::new(3);
    cluster.advance(Micros(10_000), &[1, 2, 3]);
    assert!(cluster.world.silent.is_empty(), "new members are not reported as silent");
    cluster.advance(Micros(10_000), &[1]);
    assert_eq!(cluster.world.silent.pop(), Some([2, 3].map(NodeId).into()));
    cluster.world.silent.clear();
    cluster.advance(Micros(10_000), &[1, 2, 3]);
    let reported = std::mem::take(&mut cluster.world.silent);
    assert!(reported.last().is_some_and(BTreeSet::is_empty), "{reported:?}");
    cluster.advance(Micros(10_000), &[1, 2, 3]);
    assert!(cluster.world.silent.is_empty(), "nothing changes");
}

#[test]
fn broken_link_is_reported_as_silent_immediately() {
    let mut cluster = Cluster::new(3);
    cluster.advance(Micros(10_000), &[1, 2, 3]);
    let mut reported = |peer, is_cut| {
        cluster.step(1, DetectorInput::Cut(NodeId(peer), is_cut));
        cluster.world.silent.pop()
    };
    assert_eq!(reported(2, true), Some([NodeId(2)].into()));
    assert_eq!(reported(2, true), None, "the set is unchanged");
    assert_eq!(reported(9, true), None, "n9 is not a member");
    assert_eq!(reported(3, true), Some([2, 3].map(NodeId).into()));
    assert_eq!(reported(2, false), Some([NodeId(3)].into()));
    assert_eq!(reported(3, false), Some([].into()));
    // Only SWIM decides liveness, because other members may still reach the peer.
    assert_eq!(cluster.health(2, 1), Health::Alive);
    // A member that has left is no longer reported.
    cluster.step(1, DetectorInput::Cut(NodeId(3), true));
    let changes = [BTreeSet::from([Change::Leave(NodeId(3))]), BTreeSet::new()];
    for (changes, is_synced) in changes.into_iter().zip([false, true]) {
        let next = cluster.detectors[0].ring.after(&changes, is_synced).unwrap();
        cluster.step(1, DetectorInput::Ring(Arc::new(next)));
    }
    cluster.world.silent.clear();
    cluster.step(1, DetectorInput::Timer);
    assert_eq!(cluster.world.silent, [BTreeSet::new()]);
}

#[test]
fn eviction_reports_are_staggered_by_rank() {
    let mut cluster = Cluster::new(4);
    cluster.advance(Micros(10_000), &[1, 2, 3, 4]);
    let mut order: Vec<usize> = Vec::new();
    let mut first = 0;
    while order.len() < 3 {
        if order.is_empty() {
            first = cluster.world.now;
        }
        cluster.advance(Micros(PERIOD.0 / TICKS_PER_PERIOD), &[1, 2, 3]);
        let has_reported = |by: &usize| !cluster.gone[by - 1].is_empty() && !order.contains(by);
        let reporters: Vec<usize> = (1..=3).filter(has_reported).collect();
        assert!(reporters.len() <= 1, "{reporters:?} reported in the same tick");
        order.extend(reporters);
        assert!(cluster.world.now < 10 * EVICT_AFTER.0, "only {order:?} reported");
    }
    assert_eq!(order, [1, 2, 3]);
    let took = cluster.world.now - first;
    assert!(took <= PERIOD.0, "{took} us until all had reported");
}

#[test]
fn probe_period_follows_configuration() {
    let ring = ring(3);
    let config = swim_config(PERIOD, &ring);
    assert_eq!(config.probe_period, Duration::from_micros(PERIOD.0));
    assert_eq!(swim_config(Micros(0), &ring).probe_period, Duration::from_micros(10));
}

#[test]
fn swim_announces_rarely_and_keeps_down_members_an_hour() {
    let config = swim_config(PERIOD, &ring(3));
    let announce_interval = config.periodic_announce.unwrap().frequency;
    assert_eq!(announce_interval, 30 * config.probe_period);
    assert_eq!(config.remove_down_after, Some(Duration::from_secs(60 * 60)));
}

#[test]
fn unseen_member_is_down_after_twice_the_suspicion_timeout() {
    let mut cluster = Cluster::new(2);
    let tick = PERIOD.0 / TICKS_PER_PERIOD;
    cluster.advance(Micros(tick), &[1]);
    let since = cluster.world.now;
    while cluster.health(2, 1) == Health::Unknown {
        cluster.advance(Micros(tick), &[1]);
    }
    let grace_period = 2 * suspicion_periods(&ring(2)) * PERIOD.0;
    assert_eq!(cluster.world.now - since, grace_period + tick);
}

#[test]
fn departed_members_leave_no_detector_state() {
    let mut cluster = Cluster::new(5);
    cluster.advance(Micros(10_000), &[1, 2, 3, 4]);
    cluster.advance(LONG, &[1, 2, 3]);
    assert_eq!(cluster.gone[0], [4, 5].map(NodeId).into(), "n5 was never heard of");
    let evicted = [4, 5].map(|node| Change::Evict(NodeId(node))).into();
    for (changes, is_synced) in [(evicted, false), (BTreeSet::new(), true)] {
        let next = cluster.detectors[0].ring.after(&changes, is_synced).unwrap();
        cluster.step(1, DetectorInput::Ring(Arc::new(next)));
    }
    let detector = &cluster.detectors[0];
    assert_eq!(detector.ring.members().len(), 3);
    assert!(detector.down_since.is_empty());
    assert!(detector.gone.is_empty());
    cluster.step(1, DetectorInput::Timer);
    assert!(cluster.detectors[0].expected.is_empty());
}

/// Members that all consider each other dead must not stop contacting each other.
#[test]
fn members_reconnect_after_full_partition() {
    let mut cluster = Cluster::new(3);
    cluster.advance(Micros(10_000), &[1, 2, 3]);
    for _ in 0..100 {
        // Each node is isolated.
        cluster.advance(Micros(200), &[1]);
        cluster.world.now -= 200;
        cluster.advance(Micros(200), &[2]);
        cluster.world.now -= 200;
        cluster.advance(Micros(200), &[3]);
    }
    let all = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];
    assert!(all.iter().all(|(of, by)| cluster.health(*of, *by) == Health::Down));
    cluster.advance(Micros(20_000), &[1, 2, 3]);
    assert!(all.iter().all(|(of, by)| cluster.health(*of, *by) == Health::Alive));
    assert!(cluster.gone.iter().all(BTreeSet::is_empty));
}

#[test]
fn member_that_never_appears_is_reported_gone() {
    let mut cluster = Cluster::new(3);
    cluster.advance(LONG, &[1, 2]);
    assert_eq!(cluster.gone[0], BTreeSet::from([NodeId(3)]));
}

#[test]
fn dead_joiner_is_gone_sooner_than_dead_member() {
    let mut cluster = Cluster::new(4);
    cluster.advance(Micros(20_000), &[1, 2, 3, 4]);
    let mut members = ring(4).members().clone();
    members.get_mut(&NodeId(4)).unwrap().state = MemberState::Joining;
    let joint = Arc::new(ring(4).next(members).unwrap());
    for node in 1..=4 {
        cluster.step(node, DetectorInput::Ring(joint.clone()));
    }
    let mut until_gone = |node| {
        let died = cluster.world.now;
        while !cluster.gone[0].contains(&NodeId(node)) {
            assert!(cluster.world.now - died < 2 * LONG.0, "n{node} is never gone");
            cluster.advance(PERIOD, &[1, 2]);
        }
        cluster.world.now - died
    };
    // Both die at the same time.
    let joiner = until_gone(4);
    let member = joiner + until_gone(3);
    let sooner = member - joiner;
    assert!((EVICT_AFTER.0 / 2..EVICT_AFTER.0).contains(&sooner), "{joiner} and {member}");
}

#[test]
fn new_member_is_unknown_until_heard_or_timed_out() {
    let mut cluster = Cluster::new(2);
    assert_eq!(cluster.health(2, 1), Health::Unknown, "at the start");
    cluster.advance(Micros(10_000), &[1, 2]);
    assert_eq!(cluster.health(2, 1), Health::Alive);
    // Two members are added, and only one of them runs.
    let grown = Arc::new(ring(4).next(ring(4).members().clone()).unwrap());
    cluster.step(1, DetectorInput::Ring(grown.clone()));
    cluster.step(2, DetectorInput::Ring(grown.clone()));
    cluster.detectors.push(detector(3, 1, &grown));
    cluster.gone.push(BTreeSet::new());
    cluster.detectors[2].start(&mut cluster.world);
    assert_eq!([3, 4].map(|of| cluster.health(of, 1)), [Health::Unknown; 2]);
    cluster.advance(Micros(20_000), &[1, 2, 3]);
    assert_eq!([3, 4].map(|of| cluster.health(of, 1)), [Health::Alive, Health::Down]);
}

#[test]
fn short_timeout_leaves_a_new_member_the_time_to_connect() {
    let mut cluster = Cluster::new(2);
    for detector in &mut cluster.detectors {
        detector.config.evict_after = Micros(1);
    }
    cluster.advance(Micros(10_000), &[1, 2]);
    let grown = Arc::new(ring(3).next(ring(3).members().clone()).unwrap());
    cluster.step(1, DetectorInput::Ring(grown.clone()));
    cluster.step(2, DetectorInput::Ring(grown));

    while cluster.health(3, 1) == Health::Unknown {
        assert!(cluster.gone[0].is_empty(), "at {} µs", cluster.world.now);
        cluster.advance(PERIOD, &[1, 2]);
    }

    cluster.advance(PERIOD, &[1, 2]);
    assert_eq!(cluster.gone[0], BTreeSet::from([NodeId(3)]));
}

#[test]
fn own_pause_does_not_count_against_peers() {
    let mut cluster = Cluster::new(4);
    let all = [1, 2, 3, 4];
    cluster.advance(Micros(10_000), &all);
    // n1 pauses for longer than `evict_after`.
    cluster.advance(LONG, &[2, 3, 4]);
    assert_eq!(cluster.gone[1], BTreeSet::from([NodeId(1)]), "the others cannot know");
    let before = cluster.count(Counter::SeemsDown);
    cluster.advance(Micros(200), &all);
    assert_eq!(cluster.count(Counter::OwnPauseNoticed), 1);
    cluster.advance(Micros(10_000), &all);
    assert!(cluster.gone.iter().all(BTreeSet::is_empty), "{:?}", cluster.gone);
    assert_eq!(cluster.count(Counter::SeemsDown), before, "no member was marked down");
    assert!(all[1..].iter().all(|of| cluster.health(*of, 1) == Health::Alive));
}

#[test]
fn probing_resumes_after_short_pause() {
    let mut cluster = Cluster::new(4);
    cluster.advance(Micros(10_000), &[1, 2, 3, 4]);
    // The pause is too short for n1 to be declared dead, so n1 keeps its identity.
    cluster.advance(Micros(5 * PERIOD.0 / 2), &[2, 3, 4]);
    cluster.advance(Micros(PERIOD.0 / TICKS_PER_PERIOD), &[1, 2, 3, 4]);
    assert_eq!(cluster.count(Counter::OwnPauseNoticed), 1);
    cluster.advance(LONG, &[1]);
    assert!((2..=4).all(|of| cluster.health(of, 1) == Health::Down));
}

#[test]
fn announcements_rotate_through_all_down_members() {
    let mut cluster = Cluster::new(6);
    let mut contacted = BTreeSet::new();
    for _ in 0..2 * TICKS_PER_PERIOD {
        cluster.world.now += PERIOD.0 / TICKS_PER_PERIOD;
        cluster.step(1, DetectorInput::Timer);
        contacted.extend(cluster.take_sent(1).into_iter().map(|(_, to, _)| to.0));
    }
    assert_eq!(contacted, (2..=6).collect());
}

/// n4 returns while n1 is paused. n1 cannot know that, and must give n4 time to respond.
#[test]
fn own_pause_does_not_turn_down_member_into_gone() {
    let mut cluster = Cluster::new(4);
    cluster.advance(Micros(10_000), &[1, 2, 3, 4]);
    cluster.advance(Micros(10_000), &[1, 2, 3]);
    assert_eq!(cluster.health(4, 1), Health::Down);
    cluster.advance(LONG, &[2, 3, 4]);
    assert_eq!(cluster.health(4, 2), Health::Alive);
    let before = cluster.count(Counter::OwnPauseNoticed);
    // The first tick, before any message arrives.
    cluster.step(1, DetectorInput::Timer);
    assert_eq!(cluster.count(Counter::OwnPauseNoticed), before + 1);
    assert_eq!(cluster.health(4, 1), Health::Down, "n1 has not heard from n4 yet");
    assert!(cluster.gone[0].is_empty(), "{:?}", cluster.gone[0]);
    cluster.advance(Micros(10_000), &[1, 2, 3, 4]);
    assert_eq!(cluster.health(4, 1), Health::Alive);
    assert!(cluster.gone.iter().all(BTreeSet::is_empty), "{:?}", cluster.gone);
}

#[test]
fn own_pause_does_not_turn_suspect_into_down() {
    let mut cluster = Cluster::new(4);
    cluster.advance(Micros(10_000), &[1, 2, 3, 4]);
    while cluster.health(4, 1) == Health::Alive {
        cluster.advance(Micros(PERIOD.0 / TICKS_PER_PERIOD), &[1, 2, 3]);
    }
    assert_eq!(cluster.health(4, 1), Health::Suspect);
    cluster.advance(LONG, &[2, 3, 4]);
    let before = cluster.count(Counter::OwnPauseNoticed);
    // The first tick, before any message arrives.
    cluster.step(1, DetectorInput::Timer);
    assert_eq!(cluster.count(Counter::OwnPauseNoticed), before + 1);
    assert_eq!(cluster.health(4, 1), Health::Suspect);
    cluster.advance(Micros(10_000), &[1, 2, 3, 4]);
    assert_eq!(cluster.health(4, 1), Health::Alive);
}

/// SWIM loses its suspicion timers when peers declare this node dead.
#[test]
fn suspicion_ends_even_if_its_timer_is_lost() {
    let mut cluster = Cluster::new(4);
    cluster.advance(Micros(10_000), &[1, 2, 3, 4]);
    let is_suspicion_timer = |timer: &foca::Timer<SwimIdentity>| {
        matches!(timer, foca::Timer::ChangeSuspectToDown { .. })
    };
    let mut dropped = 0;
    for _ in 0..2 * EVICT_AFTER.0 / (PERIOD.0 / TICKS_PER_PERIOD) {
        cluster.advance(Micros(PERIOD.0 / TICKS_PER_PERIOD), &[1]);
        let before = cluster.detectors[0].due.len();
        cluster.detectors[0].due.retain(|_, timer| !is_suspicion_timer(timer));
        dropped += before - cluster.detectors[0].due.len();
    }
    assert!(dropped > 0);
    assert!((2..=4).all(|of| cluster.health(of, 1) == Health::Down));
}

#[test]
fn flapping_member_is_never_reported_gone() {
    let mut cluster = Cluster::new(4);
    for _ in 0..10 {
        cluster.advance(Micros(EVICT_AFTER.0 / 2), &[1, 2, 3]);
        cluster.advance(Micros(EVICT_AFTER.0 / 2), &[1, 2, 3, 4]);
        assert!(cluster.gone[..3].iter().all(BTreeSet::is_empty));
    }
    assert!(cluster.count(Counter::SeemsDown) > 0, "n4 was marked down");
}

#[test]
fn gossip_about_earlier_incarnation_is_ignored() {
    let mut cluster = Cluster::new(3);
    cluster.advance(Micros(10_000), &[1, 2, 3]);
    // n3 dies, and the others gossip about it.
    cluster.advance(Micros(15_000), &[1, 2]);
    assert_eq!(cluster.health(3, 1), Health::Down);
    let late = cluster.delivered.clone();
    // n3 restarts, and all earlier gossip is replayed.
    let ring = cluster.detectors[2].ring.clone();
    cluster.detectors[2] = detector(3, 2, &ring);
    cluster.detectors[2].start(&mut cluster.world);
    cluster.advance(Micros(10_000), &[1, 2, 3]);
    assert_eq!(cluster.health(3, 1), Health::Alive);
    for (from, to, message) in late {
        cluster.step(to.0, DetectorInput::Gossip(from, message));
        cluster.world.sent.clear();
        assert_eq!(cluster.health(3, 1), Health::Alive, "{from} to {to}");
    }
}

#[test]
fn malformed_and_non_member_gossip_is_ignored() {
    let mut cluster = Cluster::new(2);
    for bytes in [&b""[..], b"x", &[0xff; 64], &[0; 5_000]] {
        cluster.step(1, DetectorInput::Gossip(NodeId(2), bytes.to_vec()));
    }
    assert_eq!(cluster.count(Counter::GossipRefused), 4);
    cluster.step(1, DetectorInput::Gossip(NodeId(9), b"x".to_vec()));
    assert_eq!(cluster.count(Counter::GossipRefused), 4, "gossip from a non-member is not decoded");
}

#[test]
fn non_canonical_gossip_is_rejected() {
    let mut cluster = Cluster::new(3);
    cluster.advance(Micros(10_000), &[1, 2, 3]);
    let mut accepted = 0;
    let mut with_updates = 0;
    for (from, to, bytes) in cluster.delivered.clone() {
        let refused = cluster.count(Counter::GossipRefused);
        cluster.step(to.0, DetectorInput::Gossip(from, bytes.clone()));
        assert_eq!(cluster.count(Counter::GossipRefused), refused, "{bytes:?}");
        accepted += 1;
        with_updates +=
            usize::from(addressee_and_updates(&bytes).is_some_and(|(_, count)| count > 0));
        // The first byte is a node id. Corrupt the message with an overlong varint, and with a trailing byte.
        let longer = [&[bytes[0] | 0x80, 0], &bytes[1..]].concat();
        for corrupt in [longer, [&bytes[..], &[0]].concat()] {
            cluster.step(to.0, DetectorInput::Gossip(from, corrupt));
        }
        assert_eq!(cluster.count(Counter::GossipRefused), refused + 2, "{bytes:?}");
    }
    assert!(accepted > 20, "{accepted} were accepted, {with_updates} with updates");
    assert!(with_updates > 5, "{accepted} were accepted, {with_updates} with updates");
}

/// A node that returns from a partition must not cancel a healthy join.
#[test]
fn node_without_majority_reports_no_member_gone() {
    let mut cluster = Cluster::new(4);
    cluster.advance(Micros(20_000), &[1, 2, 3, 4]);
    let mut members = ring(4).members().clone();
    members.get_mut(&NodeId(4)).unwrap().state = MemberState::Joining;
    let joint = Arc::new(ring(4).next(members).unwrap());
    for node in 1..=4 {
        cluster.step(node, DetectorInput::Ring(joint.clone()));
    }
    cluster.advance(LONG, &[1]);
    assert_eq!(cluster.gone[0], BTreeSet::new());
    // The partition heals, and the others get their full timeout.
    cluster.advance(Micros(EVICT_AFTER.0 / 8), &[1, 2, 3]);
    assert_eq!(cluster.gone[0], BTreeSet::new());
    cluster.advance(LONG, &[1, 2, 3]);
    assert_eq!(cluster.gone[0], BTreeSet::from([NodeId(4)]));
}

/// Otherwise its messages lose against the later identity, and it resends them in a tight loop for an hour.
#[test]
fn node_restored_to_earlier_incarnation_renews_its_identity() {
    let mut cluster = Cluster::new(3);
    let ring = cluster.detectors[2].ring.clone();
    let begin = |cluster: &mut Cluster, incarnation| {
        cluster.detectors[2] = detector(3, incarnation, &ring);
        cluster.detectors[2].start(&mut cluster.world);
    };
    begin(&mut cluster, 69);
    cluster.advance(Micros(10_000), &[1, 2, 3]);
    let baseline = cluster.delivered.len();
    begin(&mut cluster, 5);
    cluster.advance(Micros(20_000), &[1, 2, 3]);
    assert_eq!([1, 2].map(|by| cluster.health(3, by)), [Health::Alive; 2]);
    assert!(cluster.delivered.len() < 5 * baseline, "{} and {baseline}", cluster.delivered.len());
}

#[test]
fn node_that_has_just_renewed_its_identity_detects_failures() {
    let mut cluster = Cluster::new(3);
    cluster.advance(Micros(10_000), &[1, 2, 3]);

    let later = SwimIdentity { node: NodeId(1), incarnation: 9, revivals: 0 };
    cluster.detectors[0].renew_if_superseded(later, &mut cluster.world);
    cluster.advance(LONG, &[1]);
    assert_eq!([2, 3].map(|of| cluster.health(of, 1)), [Health::Down; 2]);
}

/// Either half could be the partitioned one.
#[test]
fn refuted_suspicion_renews_no_identity() {
    let mut cluster = Cluster::new(2);
    cluster.advance(Micros(10 * PERIOD.0), &[1, 2]);

    // Each loses one probe, and so suspects the other.
    for _ in 0..TICKS_PER_PERIOD {
        cluster.world.now += PERIOD.0 / TICKS_PER_PERIOD;
        cluster.step(1, DetectorInput::Timer);
        cluster.step(2, DetectorInput::Timer);
        cluster.world.sent.clear();
    }
    cluster.advance(Micros(10 * PERIOD.0), &[1, 2]);

    for detector in &cluster.detectors {
        let peer = detector.swim.iter_members().next().unwrap();
        assert_eq!((peer.state(), peer.id().revivals), (State::Alive, 0));
        assert!(peer.incarnation() > 0, "it has refuted a suspicion");
    }
}

#[test]
fn even_split_reports_no_member_gone() {
    let mut cluster = Cluster::new(4);
    cluster.advance(Micros(10_000), &[1, 2, 3, 4]);
    cluster.advance(LONG, &[1, 2]);
    assert_eq!([3, 4].map(|of| cluster.health(of, 1)), [Health::Down; 2]);
    assert!(cluster.gone.iter().all(BTreeSet::is_empty), "{:?}", cluster.gone);
}

#[test]
fn announcements_per_period_are_bounded() {
    let mut cluster = Cluster::new(9);
    for _ in 0..TICKS_PER_PERIOD {
        cluster.world.now += PERIOD.0 / TICKS_PER_PERIOD;
        cluster.step(1, DetectorInput::Timer);
    }
    assert_eq!(cluster.world.sent.len(), ANNOUNCE_FANOUT);
}

#[test]
fn tick_late_by_under_a_period_is_not_a_pause() {
    for (late, pauses) in [(PERIOD.0 - 1, 0), (PERIOD.0, 1)] {
        let mut cluster = Cluster::new(2);
        cluster.advance(Micros(10_000), &[1, 2]);
        cluster.world.now += PERIOD.0 / TICKS_PER_PERIOD + late;
        cluster.step(1, DetectorInput::Timer);
        assert_eq!(cluster.count(Counter::OwnPauseNoticed), pauses, "{late} us late");
    }
}

/// An indirect probe travels twice as far, and must return before the period ends.
#[test]
fn indirect_probes_get_more_time_than_direct_ones() {
    let config = swim_config(PERIOD, &ring(3));
    assert!(config.probe_period - config.probe_rtt > config.probe_rtt);
}

impl Cluster {
    /// Returns three members that never evict, and the joiner n4. All have heard of each other.
    fn with_joiner() -> Self {
        let mut cluster = Cluster::new(4);
        for detector in cluster.detectors.iter_mut() {
            detector.config.evict_after = Micros(0);
        }
        cluster.advance(LONG, &[1, 2, 3, 4]);
        let mut members = ring(4).members().clone();
        members.get_mut(&NodeId(4)).unwrap().state = MemberState::Joining;
        let joint = Arc::new(ring(4).next(members).unwrap());
        for node in 1..=4 {
            cluster.step(node, DetectorInput::Ring(joint.clone()));
        }
        cluster
    }
}

#[test]
fn dead_joiner_is_reported_within_periods_without_evict_after() {
    for (is_cut, periods) in [(false, 9), (true, 5)] {
        let mut cluster = Cluster::with_joiner();
        for node in 1..=3 {
            cluster.step(node, DetectorInput::Cut(NodeId(4), is_cut));
        }
        cluster.advance(Micros(2 * PERIOD.0), &[1, 2, 3]);
        assert_eq!(cluster.world.dead_joiners, []);
        cluster.advance(Micros((periods - 2) * PERIOD.0), &[1, 2, 3]);
        assert_eq!(cluster.world.dead_joiners.last(), Some(&[NodeId(4)].into()), "{is_cut}");
        cluster.advance(LONG, &[1, 2, 3, 4]);
        assert_eq!(cluster.world.dead_joiners.last(), Some(&[].into()), "the joiner has recovered");
    }
}

#[test]
fn joiner_that_answers_is_not_dead_despite_a_broken_link() {
    let mut cluster = Cluster::with_joiner();
    cluster.step(1, DetectorInput::Cut(NodeId(4), true));
    cluster.advance(LONG, &[1, 2, 3, 4]);
    assert_eq!(cluster.world.dead_joiners, []);
}

#[test]
fn isolated_member_reports_no_joiner_as_dead() {
    let mut cluster = Cluster::with_joiner();
    for peer in 2..=4 {
        cluster.step(1, DetectorInput::Cut(NodeId(peer), true));
    }
    cluster.advance(LONG, &[1]);
    assert_eq!(cluster.world.dead_joiners, []);
}

/// Returns a cluster for each of many probe orders, with the shortest `evict_after`. Its zones are n1 and n2, n3 and n4,
/// and n5 and n6. All members have heard of each other.
fn zoned_clusters() -> impl Iterator<Item = Cluster> {
    let placements = (1..=6_u32).map(|node| {
        let zone = format!("z{}", node.div_ceil(2)).parse().unwrap();
        (NodeId(node), Placement::new(Some(zone), Weight::default()))
    });
    let joint = ring(6).rebalanced(&placements.collect()).unwrap().unwrap();
    let zoned = Arc::new(joint.after(&BTreeSet::new(), true).unwrap());

    (0..200).map(move |seed| {
        let mut cluster = Cluster::new(6);
        for detector in &mut cluster.detectors {
            let config = DetectorConfig { seed, evict_after: Micros(1), ..detector.config };
            *detector = Detector::new(config, zoned.clone(), Incarnation(1));
            detector.start(&mut cluster.world);
        }
        cluster.advance(Micros(10_000), &[1, 2, 3, 4, 5, 6]);
        cluster
    })
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn zone_outage_reports_no_member_gone_in_any_probe_order() {
    let mut late_probes = 0;
    for mut cluster in zoned_clusters() {
        for _ in 0..20 * TICKS_PER_PERIOD {
            cluster.advance(Micros(PERIOD.0 / TICKS_PER_PERIOD), &[1, 2, 3, 4]);
            assert!(cluster.gone.iter().all(BTreeSet::is_empty), "{:?}", cluster.gone);

            let zone = [5, 6].map(|of| cluster.health(of, 1));
            late_probes += u32::from(zone.contains(&Health::Down) && zone.contains(&Health::Alive));
        }
    }
    assert!(late_probes > 0, "no member was down before the other was suspected");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn dead_member_of_a_live_zone_is_reported_gone() {
    for mut cluster in zoned_clusters() {
        cluster.advance(Micros(25_000), &[1, 2, 3, 4, 5]);
        assert_eq!(cluster.gone[..5], vec![BTreeSet::from([NodeId(6)]); 5]);
    }
}
