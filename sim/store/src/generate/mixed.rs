//! Unfocused scenarios, which may mix all features.
//!
//! Each aspect draws from a named random stream of its own, so a change to one leaves the draws of the others
//! alone. A *stale* node receives no ring updates until the faults heal.

use kv::core::{quorum::Level, time::Micros};
use sim_engine::{
    Random,
    low_level::{
        scenario::version::FileVersion,
        swarm::{cut_off, network, pick},
        world::network::Network,
    },
};

use super::{
    Fixed, cluster,
    draft::CONVERGE_WITHIN_MS,
    fault_budget::{max_cut_off, min_timeout_us},
    fault_mix, incidents, keys, ring_changes,
    workload::{self, Conditions},
};
use crate::scenario::{ChangeAsked, ChangeKind, Cluster, Operation, Scenario};

/// The durations of the load. In short loads operations overlap constantly; in long ones faults outlast them.
const LOADS_MS: [u64; 4] = [1_500, 3_000, 6_000, 10_000];
/// The time from the end of the load until the faults heal.
const HEAL_MARGIN_MS: u64 = 500;
/// The time for convergence that each join after the first adds, because joins may have to run one at a time.
const FURTHER_JOIN_MS: u64 = 30_000;
/// The share of the seeds whose ring changes.
const RING_CHANGE_SHARE: f64 = 0.6;
/// The share of the requests that are redirected to the stale node.
const REDIRECTED_SHARE: f64 = 0.25;

/// Generates the unfocused scenario of a seed.
pub(super) fn scenario(seed: u64, fixed: &Fixed) -> Scenario {
    let stream = |purpose| Random::new(seed, purpose);
    let mut sizes = stream("sizes");
    let mut rings = stream("ring changes");

    let mut cluster = cluster(seed, fixed, &mut sizes);
    let load_ms = pick(&LOADS_MS, &mut sizes);
    let (mut changes, stale) = draw_changes(&mut cluster, fixed, load_ms, &mut rings);
    let ring_changes = !changes.is_empty();

    let mut network = network(cluster.nodes, &mut stream("links"));
    let replicas_lag = sometimes_lag(&mut cluster, &mut network, ring_changes, &mut sizes);
    fit_timeout(&mut cluster, &network);

    // Joiners get requests and faults too.
    let joins = changes.iter().filter(|change| change.kind == ChangeKind::Join).count();
    let max_nodes = cluster.nodes + u32::try_from(joins).expect("the number of joins fits in u32");
    let conditions = Conditions { max_nodes, load_ms, ring_changes, replicas_lag };
    let operations = draw_operations(&mut cluster, conditions, fixed, stale, &mut rings);

    let faults = fault_mix::faults(seed, fixed, &cluster, &changes, max_nodes, load_ms);
    advertise_clients(&mut changes, &cluster, load_ms, &mut stream("client addresses"));
    let max_cut_off = max_cut_off(&cluster, &changes, &faults);
    let cut_off = cut_off(cluster.nodes, max_cut_off, &mut stream("cut off"));

    Scenario {
        version: FileVersion,
        seed,
        cluster,
        network,
        changes,
        stale,
        cut_off,
        operations,
        faults,
        script: Vec::new(),
        heal_at_ms: load_ms + HEAL_MARGIN_MS,
        converge_within_ms: CONVERGE_WITHIN_MS + FURTHER_JOIN_MS * joins.saturating_sub(1) as u64,
    }
}

/// Draws the ring changes and the stale node, if any. It may adapt the replication factor to them.
fn draw_changes(
    cluster: &mut Cluster,
    fixed: &Fixed,
    load_ms: u64,
    random: &mut Random,
) -> (Vec<ChangeAsked>, Option<u32>) {
    if !random.random_bool(RING_CHANGE_SHARE) {
        return (Vec::new(), None);
    }

    // With few replicas, redundancy cannot mask data that a change loses.
    if fixed.replication.is_none() && random.random_bool(0.4) {
        cluster.replication = pick(&[1, 1, 2], random);
    }
    let (mut changes, stale) = ring_changes(cluster, load_ms, random);

    // A scale-up may raise the replication factor, so the sizes must be free to vary.
    if fixed.leaves_sizes() {
        let stream = &mut Random::new(cluster.config.seed, "scale-up");
        incidents::scale_up(cluster, &mut changes, stream);
    }
    (changes, stale)
}

/// In some seeds, makes replicas lag, so that quorum reads must compensate. Returns whether it did.
fn sometimes_lag(
    cluster: &mut Cluster,
    network: &mut Network,
    ring_changes: bool,
    random: &mut Random,
) -> bool {
    let share = if ring_changes { 0.6 } else { 0.35 };
    let replicas_lag = random.random_bool(share);
    if replicas_lag {
        // Anti-entropy and resends are slow, and 15% to 40% of the messages are lost.
        cluster.config.sync_every = Micros::from_millis(3_000);
        cluster.config.hedge_after = Micros::from_millis(100);
        network.usual.loss = random.random_range(150..400);
    }
    replicas_lag
}

/// Raises the timeout to one that a fault-free request can meet, as the guarantees require.
fn fit_timeout(cluster: &mut Cluster, network: &Network) {
    let needed = Micros(min_timeout_us(cluster, network));
    cluster.config.request_timeout = cluster.config.request_timeout.max(needed);
    cluster.config.pause_after = cluster.config.request_timeout;
}

/// Draws the clients' operations with all their variations. `rings` is the stream that chose the stale node.
fn draw_operations(
    cluster: &mut Cluster,
    conditions: Conditions,
    fixed: &Fixed,
    stale: Option<u32>,
    rings: &mut Random,
) -> Vec<Operation> {
    let seed = cluster.config.seed;
    let random = &mut Random::new(seed, "workload");
    let mut operations = workload::operations(cluster, conditions, fixed, random);

    vary_keys_and_values(&mut operations, cluster, seed, conditions.load_ms);
    if let Some(stale) = stale {
        redirect_to_stale(&mut operations, stale, rings);
    }
    vary_levels_and_reads(&mut operations, seed, fixed);
    operations
}

/// In some seeds, moves keys, pads values or adds TTLs, and fits the cluster's limits to that.
fn vary_keys_and_values(
    operations: &mut [Operation],
    cluster: &mut Cluster,
    seed: u64,
    load_ms: u64,
) {
    let random = &mut Random::new(seed, "one slot");
    let one_slot_probability = 0.15;
    let share_one_slot = workload::colocate_keys(operations, one_slot_probability, random);
    if share_one_slot {
        // Tiny pages make even a few keys of one slot span several.
        cluster.config.page = pick(&[1, 1, 2], random);
    }
    keys::place(operations, cluster, &mut Random::new(seed, "key placement"));

    let random = &mut Random::new(seed, "large values");
    if let Some(longest) = workload::enlarge(operations, random) {
        // Admit the long values, and make a few of them fill a message.
        cluster.config.limits.value = longest;
        cluster.config.bounds.bytes_sent = pick(&[100, 1_000, 10_000], random);
    }
    workload::expire(operations, load_ms, &mut Random::new(seed, "deadlines"));
}

/// Sends more requests to the node that receives no ring updates.
fn redirect_to_stale(operations: &mut [Operation], stale: u32, random: &mut Random) {
    for operation in operations {
        if random.random_bool(REDIRECTED_SHARE) {
            operation.node = stale;
        }
    }
}

/// Applies the fixed level, if any. As far as that allows, some seeds get linearizable keys and scans.
fn vary_levels_and_reads(operations: &mut [Operation], seed: u64, fixed: &Fixed) {
    if let Some(level) = fixed.level {
        for operation in &mut *operations {
            operation.action.set_level(level);
        }
    } else {
        workload::make_linearizable(operations, &mut Random::new(seed, "linearizable keys"));
    }

    // Scans always use QUORUM.
    if fixed.level.is_none_or(|level| level == Level::Quorum) {
        workload::list(operations, &mut Random::new(seed, "lists"));
    }
}

/// In some seeds with ring changes, makes up to three initial members advertise client addresses at the same time.
/// Each proposes a ring for that, so their proposals compete.
fn advertise_clients(
    changes: &mut Vec<ChangeAsked>,
    cluster: &Cluster,
    load_ms: u64,
    random: &mut Random,
) {
    if changes.is_empty() || !random.random_bool(0.4) {
        return;
    }

    let at_ms = random.random_range(0..load_ms);
    for node in 1..=cluster.nodes.min(3) {
        if random.random_bool(0.7) {
            changes.push(ChangeAsked { at_ms, kind: ChangeKind::Client(node) });
        }
    }
}
