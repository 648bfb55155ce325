//! A scenario under construction, to which each generator adds its clients and faults.
//!
//! A value that is repeated in a `pick` is more likely. A pair of latencies is a minimum and a maximum. The
//! rates of a link are in thousandths, and a period of zero turns its mechanism off.

use kv::{
    core::{quorum::Level, time::Micros},
    node::config::NodeConfig,
};
use sim_engine::{
    Random,
    low_level::{
        fault::{Fault, FaultKind},
        scenario::version::FileVersion,
        swarm::{self, crash_point_and_long_tail, pick},
        world::network::{Link, Network},
    },
};

use super::{
    FAST_FSYNC_US, MIN_SLOTS, bounds,
    fault_budget::min_timeout_us,
    hints, keys, tuning,
    workload::{self, MANY_KEYS, Mix},
};
use crate::scenario::{ChangeAsked, ChangeKind, Cluster, Operation, Scenario, World};

/// The range of an fsync on a disk that is about as slow as the network.
const SLOW_FSYNC_US: (u64, u64) = (1_000, 10_000);
/// The time that a healed cluster gets to converge.
pub(super) const CONVERGE_WITHIN_MS: u64 = 120_000;
/// The request timeout, unless slow links or disks need a longer one.
const MIN_REQUEST_TIMEOUT: Micros = Micros::from_millis(150);
/// The time from the end of the load and the faults until the cluster counts as healed.
const HEAL_MARGIN_MS: u64 = 100;
/// A fault that is aimed at a ring change starts within this time of it.
const AIM_WINDOW_MS: u64 = 100;

/// The number of a cluster's initial members, and its replication factor.
#[derive(Clone, Copy)]
pub(super) struct Size {
    pub nodes: u32,
    pub replication: usize,
}

/// A scenario under construction.
pub(super) struct Draft {
    pub cluster: Cluster,
    /// The behavior of every link of the network.
    pub link: Link,
    pub changes: Vec<ChangeAsked>,
    /// A node that receives no ring updates until the faults heal.
    pub stale: Option<u32>,
    pub faults: Vec<Fault>,
    pub operations: Vec<Operation>,
    /// The duration of the client load.
    pub load_ms: u64,
    /// The time for which the run continues after the last fault.
    pub calm_ms: u64,
}

/// A group of clients with the same workload.
pub(super) struct Clients {
    pub count: u32,
    /// The number of operations of the entire group.
    pub operations: usize,
    /// The number of keys. All groups use a prefix of the same list.
    pub keys: usize,
    pub levels: Vec<Level>,
    pub mix: Mix,
}

impl Draft {
    /// Creates a cluster of three nodes without clients or faults.
    pub(super) fn quiet(seed: u64, random: &mut Random) -> Self {
        let cluster = quiet_cluster(seed, random);

        let latency_us = pick(&[(500, 5_000), (100, 20_000)], random);
        let duplicate = pick(&[0, 0, 100], random);
        let link = Link { latency_us, loss: 0, duplicate, reorder: 0 };

        Self {
            cluster,
            link,
            changes: Vec::new(),
            stale: None,
            faults: Vec::new(),
            operations: Vec::new(),
            load_ms: pick(&[600, 1_200], random),
            calm_ms: 0,
        }
    }

    /// Gives the cluster one of these sizes.
    pub(super) fn pick_size(&mut self, sizes: &[Size], random: &mut Random) {
        let size = pick(sizes, random);
        self.cluster.nodes = size.nodes;
        self.cluster.replication = size.replication;
    }

    /// Returns the number of nodes, including joiners.
    pub(super) fn nodes(&self) -> u32 {
        let joins = self.changes.iter().filter(|change| change.kind == ChangeKind::Join).count();
        self.cluster.nodes + u32::try_from(joins).expect("the number of joins fits in u32")
    }

    /// Draws an initial member or a joiner.
    pub(super) fn node(&self, random: &mut Random) -> u32 {
        random.random_range(1..=self.nodes())
    }

    /// Adds a fault that starts under load and lasts at most the given time. If the ring changes, half of these faults
    /// start with the first change.
    pub(super) fn fault(&mut self, kind: FaultKind, max_ms: u64, random: &mut Random) {
        let at_ms = match self.changes.first() {
            Some(change) if random.random_bool(0.5) => {
                change.at_ms + random.random_range(0..AIM_WINDOW_MS)
            }
            _ => random.random_range(0..self.load_ms),
        };
        self.faults.push(Fault { at_ms, for_ms: random.random_range(max_ms / 4..=max_ms), kind });
    }

    /// Adds a group of clients, and returns their operations.
    pub(super) fn add(&mut self, clients: &Clients, random: &mut Random) -> &mut [Operation] {
        let Clients { count, operations, keys, ref levels, mix } = *clients;
        let first_client = workload::unused_client(&self.operations);
        let nodes = self.nodes();
        // This pause would spread each client's operations evenly over the load.
        let pause_us = self.load_ms * 1_000 * u64::from(count) / operations as u64;

        let before = self.operations.len();
        for number in before..before + operations {
            let client = first_client + random.random_range(0..count);
            // Half of the operations follow the previous one immediately. The others wait three times as long, so
            // that the pauses still span most of the load.
            let after_us: u64 = pick(&[0, 3], random) * random.random_range(0..=pause_us);
            let node = random.random_range(1..=nodes);
            let action = workload::action(number, &MANY_KEYS[..keys], levels, mix, random);
            self.operations.push(Operation { client, after_us, node, action });
        }
        &mut self.operations[before..]
    }

    /// Adds the features that any scenario may have: keys in one slot, TTLs, long values, and a fault of any kind.
    pub(super) fn finish(mut self, random: &mut Random) -> Scenario {
        self.vary_keys_and_values(random);
        self.add_common_faults(random);
        self.turn_reordering_into_fault();
        let network = Network::of(self.link);

        // The guarantees need a timeout that a fault-free request can meet.
        let timeout = Micros(min_timeout_us(&self.cluster, &network)).max(MIN_REQUEST_TIMEOUT);
        self.cluster.config.request_timeout = timeout;
        self.cluster.config.pause_after = timeout;

        let fault_ends_ms = self.faults.iter().map(|fault| fault.at_ms + fault.for_ms);
        let quiet_from_ms = fault_ends_ms.fold(self.load_ms, u64::max);
        Scenario {
            version: FileVersion,
            seed: self.cluster.config.seed,
            heal_at_ms: quiet_from_ms + HEAL_MARGIN_MS + self.calm_ms,
            converge_within_ms: CONVERGE_WITHIN_MS,
            cluster: self.cluster,
            network,
            changes: self.changes,
            stale: self.stale,
            cut_off: Vec::new(),
            operations: self.operations,
            faults: self.faults,
            script: Vec::new(),
        }
    }

    /// In some seeds, moves keys, adds TTLs or pads values.
    fn vary_keys_and_values(&mut self, random: &mut Random) {
        let one_slot_probability = 0.3;
        workload::colocate_keys(&mut self.operations, one_slot_probability, random);
        keys::place(&mut self.operations, &self.cluster, random);
        workload::expire(&mut self.operations, self.load_ms, random);

        if let Some(longest) = workload::enlarge(&mut self.operations, random) {
            // Admit the long values, and make a few of them fill a message.
            self.cluster.config.limits.value = longest;
            self.cluster.config.bounds.bytes_sent = pick(&[100, 1_000, 10_000], random);
        }
    }

    /// In some seeds, adds a fault of any kind, a crash within a step, or long-tailed latency.
    fn add_common_faults(&mut self, random: &mut Random) {
        let nodes = self.nodes();
        if random.random_bool(0.3) {
            let any_fault = swarm::faults(self.cluster.nodes, nodes, self.load_ms, random).pop();
            self.faults.extend(any_fault);
        }
        self.faults.extend(crash_point_and_long_tail(nodes, self.load_ms, random));
    }

    /// Reorders through a fault, which ends. A link would keep delaying messages after healing, and then any request
    /// could time out.
    fn turn_reordering_into_fault(&mut self) {
        if self.link.reorder > 0 {
            let kind = FaultKind::Storm { loss: 0, duplicate: 0, reorder: self.link.reorder };
            self.faults.push(Fault { at_ms: 0, for_ms: self.load_ms, kind });
            self.link.reorder = 0;
        }
    }
}

/// Draws a cluster of three nodes with perfect clocks and journals, and without a failure detector.
fn quiet_cluster(seed: u64, random: &mut Random) -> Cluster {
    let mut config = NodeConfig {
        shards: pick(&[1, 1, 1, 2], random),
        seed,
        hedge_after: Micros::from_millis(pick(&[20, 100], random)),
        detect_every: Micros(0),
        evict_after: Micros(0),
        // Pages are so small that a few records span several, or have the default size.
        page: pick(&[1, 2, 256, 256], random),
        ..NodeConfig::default()
    };
    bounds(&mut config, MIN_SLOTS, random);
    hints(&mut config, random);

    let shard_counts_differ = random.random_bool(0.1);
    Cluster {
        world: World::default(),
        nodes: 3,
        replication: 3,
        slots: MIN_SLOTS,
        opened: 0,
        config,
        shards: if shard_counts_differ { vec![1, 2, 3] } else { Vec::new() },
        sync_us: pick(&[FAST_FSYNC_US, FAST_FSYNC_US, SLOW_FSYNC_US], random),
        clocks: Vec::new(),
        journal: None,
        drill: None,
        tuning: tuning::of_nodes(seed),
    }
}
