//! Scenario generation by swarm testing. Each seed enables its own subset of operations, levels, faults and sizes, so
//! that rare combinations occur as often as common ones.
//!
//! A value that is repeated in a `pick` is more likely. A pair of latencies is a minimum and a maximum. The
//! rates of a link are in thousandths, and a period of zero turns its mechanism off.
//!
//! Source: Groce et al., "Swarm Testing" (2012).

pub mod capacity;
mod conditional;
pub mod dense;
mod draft;
pub(crate) mod edge_cases;
pub(crate) mod fault_budget;
mod fault_mix;
pub mod focus;
pub(crate) mod fuzz;
mod incidents;
pub(crate) mod keys;
mod mixed;
pub mod runbook;
mod simplify;
pub(crate) mod slow_member;
pub(crate) mod tuning;
mod workload;
pub mod zones;

use kv::{
    core::{quorum::Level, ring::RING_SIZE, time::Micros},
    node::config::NodeConfig,
};
use sim_engine::{
    Random,
    low_level::{
        fault::Fault,
        scenario::version::FileVersion,
        swarm::{corruption, faults, full_disk, pick, slow_disk, subset},
        world::{
            clock::ClockSpec,
            network::{Link, Network},
        },
    },
};

pub(crate) use self::fault_budget::fits_conditional_command;
pub use self::fault_budget::{is_fair, unfair};
use self::fault_budget::{is_permanent_failure, max_deaths, tolerates_corruption};
use crate::{
    adapter::journal::JournalSpec,
    scenario::{ChangeAsked, ChangeKind, ChangeName, Cluster, Scenario, Tuning, World},
};

/// A cluster with more nodes needs a larger ring and larger journal segments.
const MAX_SMALL_CLUSTER_NODES: u32 = 16;
/// The minimum and maximum duration of an fsync on a fast disk.
const FAST_FSYNC_US: (u64, u64) = (50, 500);
/// The slots of the smallest ring, whose changes complete soonest.
const MIN_SLOTS: u16 = 32;
/// The slots of the most common ring.
const MEDIUM_SLOTS: u16 = 256;
/// A limit on requests or hints that is too high to matter.
const AMPLE: usize = 1_024;
/// Operation ids wrap around after 2^20 starts of a node, so some seeds begin with almost that many.
const STARTS_BEFORE_WRAP: u32 = (1 << 20) - 2;
/// The most ring changes that are drawn for a scenario.
const MAX_CHANGES: u32 = 6;

/// The durations of an fsync to choose from, each as a minimum and a maximum.
const FSYNCS_US: [(u64, u64); 4] = [
    // Half of the seeds have fast disks.
    FAST_FSYNC_US,
    FAST_FSYNC_US,
    // An fsync takes about as long as a message.
    (1_000, 20_000),
    // An fsync dominates the latency of a write.
    (20_000, 200_000),
];

/// The kinds of ring change to choose from. Joins are twice as likely as the others.
const CHANGE_NAMES: [ChangeName; 8] = [
    ChangeName::Join,
    ChangeName::Join,
    ChangeName::Leave,
    ChangeName::Kill,
    ChangeName::KillJoiner,
    ChangeName::Replace,
    ChangeName::Accuse,
    ChangeName::Cancel,
];

/// The parameters that the generator keeps fixed instead of drawing them.
#[derive(Clone, Debug, Default)]
pub struct Fixed {
    /// The number of initial members.
    pub nodes: Option<u32>,
    /// The replication factor, R.
    pub replication: Option<usize>,
    /// The number of client operations.
    pub operations: Option<usize>,
    /// The level of every client operation.
    pub level: Option<Level>,
    /// Whether each scenario has a [`focus`], which overrides all of the above.
    pub is_focused: bool,
}

impl Fixed {
    /// Returns whether the generator chooses all sizes. Only then can a sweep meet every coverage assertion of its
    /// levels.
    pub fn leaves_sizes(&self) -> bool {
        !self.is_focused
            && self.nodes.is_none()
            && self.replication.is_none()
            && self.operations.is_none()
    }
}

/// Generates the scenario of a seed.
pub fn scenario(seed: u64, fixed: &Fixed) -> Scenario {
    let mut scenario =
        if fixed.is_focused { focus::scenario(seed) } else { mixed::scenario(seed, fixed) };
    let may_vary_operations =
        !fixed.is_focused && fixed.level.is_none() && fixed.operations.is_none();
    conditional::add(&mut scenario, may_vary_operations);
    scenario
}

/// Returns how many times the work of a scenario may exceed that of an ordinary one, at least one.
pub(crate) fn scale_of(scenario: &Scenario) -> u32 {
    // The sizes that count as one unit of work.
    const NODES: u64 = 8;
    const OPERATIONS: u64 = 1_500;
    const LOAD_MS: u64 = 100_000;
    // This many ring changes count as one more node.
    const CHANGES_PER_NODE: u64 = 4;

    // Each node exchanges messages with every other.
    let nodes =
        u64::from(scenario.cluster.nodes) + scenario.changes.len() as u64 / CHANGES_PER_NODE;
    let cluster_scale = (nodes * nodes / (NODES * NODES)).max(1);

    let by_operations = scenario.operations.len() as u64 / OPERATIONS;
    let by_duration = scenario.heal_at_ms / LOAD_MS;
    let load_scale = 1 + by_operations.max(by_duration);

    let scale = cluster_scale.saturating_mul(load_scale);
    u32::try_from(scale).unwrap_or(u32::MAX)
}

/// Generates the benchmark scenario: five nodes, R = 3, four clients, default faults.
pub fn standard(seed: u64) -> Scenario {
    let fixed =
        Fixed { nodes: Some(5), replication: Some(3), operations: Some(400), ..Fixed::default() };
    let mut sizes = Random::new(seed, "sizes");
    let mut cluster = cluster(seed, &fixed, &mut sizes);

    // Replace most drawn settings with defaults, so that the seeds do comparable work.
    cluster.config = NodeConfig { shards: 4, seed, ..NodeConfig::default() };
    cluster.slots = RING_SIZE;
    cluster.clocks.clear();
    cluster.journal = None;
    cluster.tuning = Tuning::default();

    let load_ms = 10_000;
    let operations = workload::standard(&mut Random::new(seed, "workload"));
    let link = Link { latency_us: (500, 5_000), loss: 10, duplicate: 10, reorder: 10 };
    let nodes_with_joiners = cluster.nodes;
    let faults =
        faults(cluster.nodes, nodes_with_joiners, load_ms, &mut Random::new(seed, "faults"));

    Scenario {
        version: FileVersion,
        seed,
        cluster,
        network: Network::of(link),
        changes: Vec::new(),
        stale: None,
        cut_off: Vec::new(),
        operations,
        faults,
        script: Vec::new(),
        heal_at_ms: load_ms,
        converge_within_ms: 60_000,
    }
}

/// Draws the ring changes of a seed and, optionally, a node that receives no ring updates.
fn ring_changes(
    cluster: &Cluster,
    load_ms: u64,
    random: &mut Random,
) -> (Vec<ChangeAsked>, Option<u32>) {
    // The changes begin in the first quarter of the load, and come all at once or spread out over the rest.
    let spread_ms = pick(&[1, load_ms / 4, load_ms * 3 / 4], random);
    let first_ms = random.random_range(0..load_ms / 4);

    let joins_only = random.random_bool(0.3);
    let kinds = if joins_only { vec![ChangeName::Join] } else { subset(&CHANGE_NAMES, random) };

    let mut changes = Vec::new();
    for _ in 0..random.random_range(1..=MAX_CHANGES) {
        // The node may also be the first joiner.
        let node = random.random_range(1..=cluster.nodes + 1);
        let at_ms = first_ms + random.random_range(0..=spread_ms);
        let kind = change_kind(pick(&kinds, random), node, cluster);
        changes.push(ChangeAsked { at_ms, kind });
    }
    fit_to_fault_budget(&mut changes, cluster);
    changes.sort_by_key(|change| change.at_ms);

    // A joint ring waits for every member except those that only lose slots. So joins alone can complete without the
    // stale node.
    let has_stale = random.random_bool(if joins_only { 0.8 } else { 0.4 });
    let stale = if has_stale { Some(random.random_range(1..=cluster.nodes)) } else { None };
    (changes, stale)
}

/// Returns a change of a node. Only an initial member may be killed or replaced.
fn change_kind(name: ChangeName, node: u32, cluster: &Cluster) -> ChangeKind {
    match name {
        ChangeName::Join => ChangeKind::Join,
        ChangeName::Leave => ChangeKind::Leave(node),
        ChangeName::Kill => ChangeKind::Kill(node.min(cluster.nodes)),
        ChangeName::KillJoiner => ChangeKind::KillJoiner,
        ChangeName::Replace => ChangeKind::Replace(node.min(cluster.nodes)),
        ChangeName::Accuse => ChangeKind::Accuse(node),
        ChangeName::Cancel => ChangeKind::Cancel,
        // Never drawn here; see `mixed::advertise_clients`.
        ChangeName::Client => ChangeKind::Client(node),
    }
}

/// Removes and adds ring changes until the store's guarantees apply to them.
fn fit_to_fault_budget(changes: &mut Vec<ChangeAsked>, cluster: &Cluster) {
    // Limit permanent failures so that a majority of the members survives, and enough of each replica set for a change,
    // whichever members leave first.
    let max_deaths = max_deaths(cluster, changes);
    let mut deaths = 0;
    changes.retain(|change| {
        if !is_permanent_failure(change) {
            return true;
        }
        deaths += 1;
        deaths <= max_deaths
    });

    // Each `KillJoiner` needs a join.
    let mut joins = Vec::new();
    for change in changes.iter().filter(|change| change.kind == ChangeKind::KillJoiner) {
        joins.push(ChangeAsked { at_ms: change.at_ms, kind: ChangeKind::Join });
    }
    changes.extend(joins);
}

/// In some seeds, draws several shard counts: hosts differ in their cores, even across a restart.
fn shards(random: &mut Random) -> Vec<u16> {
    if random.random_bool(0.3) {
        let counts = random.random_range(2..=3);
        (0..counts).map(|_| pick(&[1, 2, 3, 4, 6], random)).collect()
    } else {
        Vec::new()
    }
}

/// Draws a cluster: its size, its configuration, its clocks and its disks.
fn cluster(seed: u64, fixed: &Fixed, random: &mut Random) -> Cluster {
    let (nodes, replication) = size(fixed, random);
    let mut config = node_config(seed, random);
    let sync_us = pick(&FSYNCS_US, random);
    let skew_probability = 0.5;
    let clocks = clocks(nodes, &config, skew_probability, random);
    let slots = slot_count(nodes, random);

    hints(&mut config, &mut Random::new(seed, "hints"));
    bounds(&mut config, slots, &mut Random::new(seed, "bounds"));

    Cluster {
        world: World::default(),
        nodes,
        replication,
        slots,
        journal: journal(nodes, &mut Random::new(seed, "journals")),
        opened: pick(&[0, 0, 0, STARTS_BEFORE_WRAP], &mut Random::new(seed, "earlier starts")),
        shards: shards(&mut Random::new(seed, "shards")),
        config,
        sync_us,
        clocks,
        drill: None,
        tuning: tuning::of_nodes(seed),
    }
}

/// Draws the nodes' configuration, with timers that are short enough to fire during a load of a few seconds.
fn node_config(seed: u64, random: &mut Random) -> NodeConfig {
    let hedge_ms = pick(&[5, 20, 100], random);
    let detect_ms = pick(&[0, 200, 1_000], random);
    NodeConfig {
        shards: pick(&[1, 2, 4], random),
        seed,
        request_timeout: Micros::from_millis(pick(&[150, 300, 600], random)),
        hedge_after: Micros::from_millis(hedge_ms),
        sync_every: Micros::from_millis(pick(&[200, 1_000, 3_000], random)),
        probe_every: Micros::from_millis(pick(&[300, 1_000], random)),
        detect_every: Micros::from_millis(detect_ms),
        // With a shorter delay, members would be evicted before they could refute a suspicion.
        evict_after: Micros::from_millis(pick(&[0, 5, 20], random) * detect_ms),
        pull_every: Micros::from_millis(pick(&[20, 20, 50, 100], random)),
        // Pages are so small that a few records span several, or have the default size.
        page: pick(&[1, 2, 256], random),
        // With a limit of one, concurrent requests fail with BUSY.
        max_in_flight: if random.random_bool(0.1) { 1 } else { AMPLE },
        gc_grace: gc_grace(seed),
        ..NodeConfig::default()
    }
}

/// Draws the size of the ring.
fn slot_count(nodes: u32, random: &mut Random) -> u16 {
    // Changes of a large ring dominate the run time, and reveal little more than those of a small one.
    let mut choices = vec![MIN_SLOTS; 2];
    choices.extend([MEDIUM_SLOTS; 4]);
    choices.extend([RING_SIZE / 4, RING_SIZE]);
    let slots = pick(&choices, random);

    // Each member needs a slot for a token.
    if nodes > MAX_SMALL_CLUSTER_NODES { slots.max(MEDIUM_SLOTS) } else { slots }
}

/// Draws the number of nodes and the replication factor.
fn size(fixed: &Fixed, random: &mut Random) -> (u32, usize) {
    // A tenth of the clusters are tiny and a tenth large. The others have three to five nodes.
    let nodes = match random.random_range(0..10) {
        0 => random.random_range(1..=2),
        1 => random.random_range(6..=8),
        2..=5 => 3,
        _ => random.random_range(4..=5),
    };
    let nodes = fixed.nodes.unwrap_or(nodes);

    let members = nodes as usize;
    let replication = match random.random_range(0..10) {
        // No redundancy.
        0 => 1,
        // Every member holds every key.
        1 => members,
        // Any factor, even one that the cluster is too small for.
        2 => random.random_range(1..=members + 2),
        _ => 3,
    };
    (nodes, fixed.replication.unwrap_or(replication))
}

/// Draws clocks that are skewed in a share of the seeds, by at most an eighth of the drift bound. Larger jumps are
/// faults of a single node.
fn clocks(nodes: u32, config: &NodeConfig, share: f64, random: &mut Random) -> Vec<ClockSpec> {
    let eighth = i64::try_from(config.max_clock_drift.0 / 8).expect("the drift bound fits in i64");
    // The offsets leave a quarter of that for drift.
    let spread = if random.random_bool(share) { eighth * 3 / 4 } else { 0 };
    // A coarse clock gives several events the same time.
    let tick_us = pick(&[1, 1_000, 10_000], random);

    (0..nodes)
        .map(|_| ClockSpec {
            offset_us: random.random_range(-spread..=spread),
            drift_ppm: random.random_range(-200..=200),
            tick_us,
        })
        .collect()
}

/// In some seeds, purges tombstones while clients still use their keys, even within the duration of a request. That may
/// lose writes, but must have no other effect.
fn gc_grace(seed: u64) -> Micros {
    let default_grace = NodeConfig::default().gc_grace;
    let mut choices = vec![default_grace, default_grace];
    choices.extend([200, 1_000, 3_000].map(Micros::from_millis));
    pick(&choices, &mut Random::new(seed, "tombstones"))
}

/// Draws disk faults, if the nodes have simulated disks.
fn disk_faults(cluster: &Cluster, changes: &[ChangeAsked], load_ms: u64) -> Vec<Fault> {
    if cluster.journal.is_none() {
        return Vec::new();
    }

    let random = |purpose| Random::new(cluster.config.seed, purpose);
    let corrupt = corruption_within_budget(cluster, changes, load_ms);
    let full = full_disk(cluster.nodes, load_ms, &mut random("full disk"));
    let slow = slow_disk(cluster.nodes, load_ms, &mut random("slow disk"));
    corrupt.into_iter().chain(full).chain(slow).collect()
}

/// In some seeds, corrupts one member's journal, provided that no other disk is lost and every key has another replica.
fn corruption_within_budget(
    cluster: &Cluster,
    changes: &[ChangeAsked],
    load_ms: u64,
) -> Option<Fault> {
    if !tolerates_corruption(cluster, changes) {
        return None;
    }
    corruption(cluster.nodes, load_ms, &mut Random::new(cluster.config.seed, "rot"))
}

/// In some seeds, allows few hints, and in some makes them expire early.
fn hints(config: &mut NodeConfig, random: &mut Random) {
    let few = random.random_range(1..=3);
    config.max_hints = pick(&[0, few, few, AMPLE, AMPLE, AMPLE, AMPLE, AMPLE], random);
    if random.random_bool(0.2) {
        config.hint_for = Micros::from_millis(random.random_range(500..5_000));
    }
}

/// In some seeds, shrinks the limits on messages and rounds, so that a few keys exceed them.
fn bounds(config: &mut NodeConfig, slots: u16, random: &mut Random) {
    if !random.random_bool(0.4) {
        return;
    }

    for (name, bound) in config.bounds.all() {
        let counts_slots = name.starts_with("slots");
        // Thousands of slots would take minutes at a few per round.
        let would_be_slow = slots > MEDIUM_SLOTS && counts_slots;
        if random.random_bool(0.3) && !would_be_slow {
            let count = random.random_range(1..=3);
            // Scale a limit on slots with the ring. At one slot per round, hundreds would exceed the time allowed for
            // convergence.
            *bound = if counts_slots { count * usize::from(slots / MIN_SLOTS) } else { count };
        }
    }
}

/// In most seeds, puts the journals on simulated disks. Their segments are small, and so are compacted constantly.
fn journal(nodes: u32, random: &mut Random) -> Option<JournalSpec> {
    if !random.random_bool(0.8) {
        return None;
    }

    let segment_pages = pick(&[3, 4, 6, 12], random);
    Some(JournalSpec {
        // A ring with many members takes several pages, and should not fill most of the journal.
        segment_pages: if nodes > MAX_SMALL_CLUSTER_NODES { 24 } else { segment_pages },
        sector_bytes: pick(&[512, 4_096, 4_096], random),
        sync_fails: pick(&[0, 0, 1, 3], random),
        sync_fails_one_in: None,
        cut_starts: pick(&[0, 1, 3], random),
    })
}
