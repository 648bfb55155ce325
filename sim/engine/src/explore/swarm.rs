//! Scenario generation by swarm testing: derives faults, networks and small scenarios from a seed. Each seed enables
//! its own subset of features, so that rare combinations occur as often as common ones.
//!
//! Source: Groce et al., "Swarm Testing" (2012).

use std::ops::Range;

use crate::{
    input::{
        fault::{Fault, FaultKind, FaultName},
        network::{Link, Network},
        scenario::{Operation, Plain, Scenario, version::FileVersion},
    },
    util::random::Random,
};

/// The range of a slow disk's extra fsync latency, in microseconds. Some values exceed the client timeout.
const SLOW_DISK_US: Range<u64> = 10_000..1_000_000;

/// Picks a random item of a non-empty list.
pub fn pick<T: Clone>(from: &[T], random: &mut Random) -> T {
    from[random.random_range(0..from.len())].clone()
}

/// Picks a random non-empty subset of a non-empty list.
pub fn subset<T: Clone>(items: &[T], random: &mut Random) -> Vec<T> {
    let chosen: Vec<T> = items.iter().filter(|_| random.random_bool(0.5)).cloned().collect();
    if chosen.is_empty() { vec![pick(items, random)] } else { chosen }
}

/// Draws the features of a run, in their order. Some runs get few, so that no feature masks another's bug, and some get many,
/// so that they interact. The list may be empty. Give each feature a counter, and
/// [`Novelty::missing_pairs`](crate::low_level::novelty::Novelty::missing_pairs) names the pairs that never met.
pub fn features<T: Clone>(all: &[T], random: &mut Random) -> Vec<T> {
    let share = pick(&[0.2, 0.35, 0.5], random);
    all.iter().filter(|_| random.random_bool(share)).cloned().collect()
}

pub fn link(random: &mut Random) -> Link {
    let latencies = [(50, 200), (500, 5_000), (1_000, 20_000), (100, 60_000), (100, 100_000)];
    let latency_us = pick(&latencies, random);
    let max_loss = pick(&[100, 400], random);

    let mut per_mille =
        |max: u32| if random.random_bool(0.5) { random.random_range(0..max) } else { 0 };
    Link {
        latency_us,
        loss: per_mille(max_loss),
        duplicate: per_mille(100),
        reorder: per_mille(200),
    }
}

/// Generates a network for `nodes` nodes. In some seeds, some links differ from the default.
pub fn network(nodes: u32, random: &mut Random) -> Network {
    let usual = link(random);

    let mut links = Vec::new();
    if random.random_bool(0.3) {
        for from in 1..=nodes {
            for to in (1..=nodes).filter(|to| *to != from) {
                if random.random_bool(0.2) {
                    links.push((from, to, link(random)));
                }
            }
        }
    }

    if links.is_empty() && nodes > 2 && random.random_bool(0.25) {
        links = between_zones(nodes, random);
    }
    Network { usual, links, schedule: None }
}

/// Assigns the nodes to two or three zones, with high latency between zones.
fn between_zones(nodes: u32, random: &mut Random) -> Vec<(u32, u32, Link)> {
    let count = random.random_range(2..=3_u32);
    let zones: Vec<u32> = (0..nodes).map(|_| random.random_range(0..count)).collect();

    let far =
        Link { latency_us: pick(&[(5_000, 10_000), (40_000, 90_000)], random), ..link(random) };
    let zone = |node: u32| zones[node as usize - 1];
    let pairs = (1..=nodes).flat_map(|from| (1..=nodes).map(move |to| (from, to)));
    let apart = pairs.filter(|(from, to)| zone(*from) != zone(*to));
    apart.map(|(from, to)| (from, to, far)).collect()
}

/// Generates a seed's faults for a load of `load_ms` milliseconds. Clock faults hit one of the `first` initial nodes.
/// Other faults may hit any of `nodes`, including those that join later.
pub fn faults(first: u32, nodes: u32, load_ms: u64, random: &mut Random) -> Vec<Fault> {
    if random.random_bool(0.1) {
        return Vec::new();
    }

    // The other basic kinds have their own generators. A single node has no peer to compare its clock with.
    use FaultName::{ClockJump, Crash, Flapping, OneWay, Partition, Pause, Slow, Storm};
    let kinds = [Crash, Pause, Slow, Partition, OneWay, Flapping, Storm, ClockJump].into_iter();
    let kinds = kinds.filter(|name| nodes > 1 || *name != ClockJump);
    let names = subset(&kinds.collect::<Vec<_>>(), random);

    // Only one clock per cluster may be arbitrarily wrong.
    let wrong_clock = random.random_range(1..=first);

    let count = random.random_range(1..=6);
    let mut faults = Vec::new();
    for _ in 0..count {
        let kind = fault(pick(&names, random), nodes, wrong_clock, random);
        let at_ms = random.random_range(0..load_ms);
        let for_ms = random.random_range(50..=load_ms / 2);
        faults.push(Fault { at_ms, for_ms, kind });
    }
    faults
}

/// Draws the parameters of a fault of the basic kind `name`. Only the node `wrong_clock` gets clock jumps.
pub(super) fn fault(
    name: FaultName,
    nodes: u32,
    wrong_clock: u32,
    random: &mut Random,
) -> FaultKind {
    let node = random.random_range(1..=nodes);
    let mut side = |share: f64| -> Vec<u32> {
        let chosen: Vec<u32> = (1..=nodes).filter(|_| random.random_bool(share)).collect();
        if chosen.is_empty() { vec![node] } else { chosen }
    };

    match name {
        FaultName::Crash => FaultKind::Crash(side(0.25)),
        FaultName::CrashAll => FaultKind::CrashAll,
        FaultName::CrashPoint => {
            let steps = random.random_range(0..20);
            let outputs = random.random_range(0..3);
            FaultKind::CrashPoint { node, steps, outputs }
        }
        FaultName::LongTail => FaultKind::LongTail,
        FaultName::Rot => FaultKind::Rot(node),
        FaultName::FullDisk => FaultKind::FullDisk(node),
        FaultName::SlowDisk => FaultKind::SlowDisk(node, random.random_range(SLOW_DISK_US)),
        FaultName::Pause => FaultKind::Pause(node),
        FaultName::Stall => FaultKind::Stall(node),
        FaultName::Slow => FaultKind::Slow(node, random.random_range(1_000..200_000)),
        FaultName::Partition => FaultKind::Partition(side(0.4)),
        FaultName::OneWay => FaultKind::OneWay(side(0.4), side(0.4)),
        FaultName::Flapping => {
            let side = side(0.4);
            FaultKind::Flapping(side, random.random_range(20..500))
        }
        // A single node has no peer to compare its clock with.
        FaultName::ClockJump if nodes == 1 => FaultKind::ClockJump(wrong_clock, 0),
        FaultName::ClockJump => {
            let by_us = pick(&[-1, 1], random) * random.random_range(1..100_000_000);
            FaultKind::ClockJump(wrong_clock, by_us)
        }
        FaultName::Storm => FaultKind::Storm {
            loss: random.random_range(0..300),
            duplicate: random.random_range(0..300),
            reorder: random.random_range(0..300),
        },
        _ => unreachable!("{name:?} is not a basic kind"),
    }
}

/// Generates a seed's scenario for a system without settings or an operator. The clients pick from `actions`. The
/// faults are of every kind except clock faults, disk faults and stalls.
///
/// # Panics
///
/// Panics if there are no nodes, clients or actions.
pub fn scenario<A: Clone, W>(
    seed: u64,
    nodes: u32,
    clients: u32,
    actions: &[A],
) -> Scenario<Plain, A, W> {
    let has_workload = nodes > 0 && clients > 0 && !actions.is_empty();
    assert!(has_workload, "a scenario needs at least one node, client and action");

    // Each part draws from a stream of its own, so that a change to one leaves the others of a seed as they are.
    let load_ms = 2_000;
    let mut random = Random::new(seed, "operations");
    let operations = (0..100).map(|_| Operation {
        client: random.random_range(0..clients),
        after_us: random.random_range(0..100_000),
        node: random.random_range(1..=nodes),
        action: pick(actions, &mut random),
    });

    let mut faults = faults(1, nodes, load_ms, &mut Random::new(seed, "faults"));
    faults.retain(|fault| !matches!(fault.kind, FaultKind::ClockJump(..)));
    faults.extend(crash_of_all(load_ms, &mut Random::new(seed, "crash of all")));
    faults.extend(crash_point_and_long_tail(nodes, load_ms, &mut Random::new(seed, "crash point")));

    Scenario {
        version: FileVersion,
        seed,
        cluster: Plain { nodes, sync_us: (100, 10_000), clocks: Vec::new() },
        operations: operations.collect(),
        network: network(nodes, &mut Random::new(seed, "links")),
        changes: Vec::new(),
        stale: None,
        cut_off: cut_off(nodes, (nodes - 1) / 2, &mut Random::new(seed, "cut off")),
        faults,
        script: Vec::new(),
        heal_at_ms: load_ms,
        converge_within_ms: 10_000,
    }
}

/// In some seeds, picks up to `max_count` nodes that stay partitioned after all other faults heal.
pub fn cut_off(nodes: u32, max_count: u32, random: &mut Random) -> Vec<u32> {
    if max_count == 0 || !random.random_bool(0.25) {
        return Vec::new();
    }

    let mut nodes: Vec<u32> = (1..=nodes).collect();
    let count = random.random_range(1..=max_count);
    (0..count).map(|_| nodes.swap_remove(random.random_range(0..nodes.len()))).collect()
}

/// In some seeds, generates a pause with a request from each client waiting in the node's socket. It usually lasts long
/// enough for the clients to time out and continue with other nodes.
pub fn stall(nodes: u32, load_ms: u64, timeout_us: u64, random: &mut Random) -> Option<Fault> {
    if !random.random_bool(0.35) {
        return None;
    }

    let kind = FaultKind::Stall(random.random_range(1..=nodes));
    let at_ms = random.random_range(0..load_ms);
    let timeouts = random.random_range(1..=10);
    let for_ms = timeouts * timeout_us / 1_000;
    Some(Fault { at_ms, for_ms, kind })
}

/// In some seeds, generates a simultaneous crash of all nodes during a load of `load_ms` milliseconds.
pub fn crash_of_all(load_ms: u64, random: &mut Random) -> Option<Fault> {
    if !random.random_bool(0.25) {
        return None;
    }

    let at_ms = random.random_range(0..load_ms);
    let for_ms = random.random_range(20..=load_ms / 4);
    Some(Fault { at_ms, for_ms, kind: FaultKind::CrashAll })
}

/// In some seeds, generates a burst of restarts of one node, while messages from its earlier incarnations and the
/// responses to them are still in flight.
pub fn restarts(nodes: u32, load_ms: u64, random: &mut Random) -> Vec<Fault> {
    if !random.random_bool(0.25) {
        return Vec::new();
    }

    let kind = FaultKind::Crash(vec![random.random_range(1..=nodes)]);
    let mut at_ms = random.random_range(0..load_ms);
    let mut faults = Vec::new();
    for _ in 0..random.random_range(2..=5) {
        let for_ms = random.random_range(1..=10);
        faults.push(Fault { at_ms: at_ms.min(load_ms - 1), for_ms, kind: kind.clone() });
        at_ms += for_ms + random.random_range(1..=100);
    }
    faults
}

/// In some seeds, generates corruption of one node's disk. The caller decides whether the system supports it.
pub fn corruption(nodes: u32, load_ms: u64, random: &mut Random) -> Option<Fault> {
    if !random.random_bool(0.4) {
        return None;
    }

    let kind = FaultKind::Rot(random.random_range(1..=nodes));
    let at_ms = random.random_range(0..load_ms);
    let for_ms = random.random_range(20..=load_ms / 4);
    Some(Fault { at_ms, for_ms, kind })
}

/// In some seeds, generates a temporarily full disk. Use it only for systems with disks.
pub fn full_disk(nodes: u32, load_ms: u64, random: &mut Random) -> Option<Fault> {
    maybe_fault(0.25, load_ms, random, |random| FaultKind::FullDisk(random.random_range(1..=nodes)))
}

/// In some seeds, generates a temporarily slow disk. Use it only for systems with disks.
pub fn slow_disk(nodes: u32, load_ms: u64, random: &mut Random) -> Option<Fault> {
    maybe_fault(0.25, load_ms, random, |random| {
        FaultKind::SlowDisk(random.random_range(1..=nodes), random.random_range(SLOW_DISK_US))
    })
}

/// In some seeds, generates a crash in the middle of a step; in some, a period of long-tailed latency.
pub fn crash_point_and_long_tail(nodes: u32, load_ms: u64, random: &mut Random) -> Vec<Fault> {
    let draw = |name| maybe_fault(0.15, load_ms, random, |random| fault(name, nodes, 1, random));
    [FaultName::CrashPoint, FaultName::LongTail].into_iter().filter_map(draw).collect()
}

/// With probability `share`, generates a fault that lasts up to half of the load.
fn maybe_fault(
    share: f64,
    load_ms: u64,
    random: &mut Random,
    kind: impl FnOnce(&mut Random) -> FaultKind,
) -> Option<Fault> {
    random.random_bool(share).then(|| {
        let kind = kind(random);
        let at_ms = random.random_range(0..load_ms);
        Fault { at_ms, for_ms: random.random_range(50..=load_ms / 2), kind }
    })
}
