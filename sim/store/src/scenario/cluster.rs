//! The cluster of a scenario.

use kv::{
    core::{ring::RING_SIZE, time::Micros, types::Limits},
    node::config::NodeConfig,
};
use serde::{Deserialize, Serialize};
use sim_engine::low_level::{
    journal::Disks,
    scenario::{
        Setup,
        validation::{MAX_US, Validation, invalid, within},
    },
    world::clock::ClockSpec,
};

use super::tuning::{Storage, Tuning, is_default};
use crate::adapter::journal::JournalSpec;

/// The simulation that runs a scenario. Both take the same clusters, clients, faults and changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum World {
    /// Node simulation: the core and its locks, at thousands of runs a minute
    #[default]
    Node,
    /// Full-server simulation: adds client connections, peer links and journals
    Full,
}

/// The cluster of a scenario.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// The simulation that runs the nodes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub world: World,
    /// The number of initial members: n1, n2, …
    pub nodes: u32,
    /// The replication factor, R.
    pub replication: usize,
    /// The number of slots in the ring. Changes of a smaller ring complete sooner.
    #[serde(default = "default_slots")]
    pub slots: u16,
    /// The number of times that each node's journal was opened before the run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub opened: u32,
    /// The nodes' configuration.
    pub config: NodeConfig,
    /// Shard counts, which rotate across nodes and restarts. If empty, `config.shards` applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shards: Vec<u16>,
    /// The minimum and maximum duration of a journal fsync, in microseconds.
    pub sync_us: (u64, u64),
    /// Each node's clock. Nodes beyond the end of the list have a perfect clock.
    pub clocks: Vec<ClockSpec>,
    /// Real journals on simulated disks. If `None`, each journal is a perfect list of entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub journal: Option<JournalSpec>,
    /// A final fault for the full-server simulation, once the cluster has converged. It runs only if the ring cannot
    /// change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<Drill>,
    /// Size limits, scheduling and server settings.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tuning: Tuning,
}

/// A fault that the full-server simulation injects into a healed cluster.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Hash,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
    strum::VariantNames,
)]
/// A variant's number is the id of the affected member.
pub enum Drill {
    /// A member's data directory is copied, and the copy starts on another machine.
    #[strum(serialize = "cloned disk")]
    ClonedDisk {
        /// The member.
        node: u32,
        /// Whether the copy is a snapshot of the running member. Otherwise the member is stopped first.
        while_running: bool,
        /// Whether the copy takes over the member's peer address.
        takes_address: bool,
    },
    /// A member reaches its memory limit.
    #[strum(serialize = "full memory")]
    FullMemory(u32),
    /// A member's clock jumps an hour ahead.
    #[strum(serialize = "clock an hour ahead")]
    ClockSkew(u32),
    /// A member restarts with low limits on client connections and their memory.
    #[strum(serialize = "client limits")]
    ClientLimits(u32),
    /// Clients give up on requests that wait at an isolated member.
    #[strum(serialize = "abandoned requests")]
    AbandonedRequests(u32),
    /// A member restarts with users.
    #[strum(serialize = "access control")]
    AccessControl(u32),
    /// A member restarts with its data at a new address. Then a copy of it claims another.
    #[strum(serialize = "address change")]
    AddressChange {
        /// The member.
        node: u32,
        /// Whether all other members move at the same time.
        moves_all: bool,
    },
    /// A member misses writes, and restarts.
    #[strum(serialize = "readiness")]
    Readiness(u32),
    /// Records from a backup are restored through a member.
    #[strum(serialize = "restore")]
    Restore(u32),
    /// All members but this one are lost, and evicted without consensus.
    #[strum(serialize = "forced eviction")]
    ForcedEviction(u32),
    /// A member's client runs transactions on a key that other clients keep incrementing.
    #[strum(serialize = "hot key")]
    HotKey(u32),
}

impl Drill {
    /// Returns the affected member.
    pub fn node(self) -> u32 {
        let (Self::ClonedDisk { node, .. }
        | Self::FullMemory(node)
        | Self::HotKey(node)
        | Self::ClockSkew(node)
        | Self::ClientLimits(node)
        | Self::AbandonedRequests(node)
        | Self::AddressChange { node, .. }
        | Self::Readiness(node)
        | Self::Restore(node)
        | Self::ForcedEviction(node)
        | Self::AccessControl(node)) = self;
        node
    }
}

impl Cluster {
    /// Returns the configuration for one start of a node.
    pub fn config(&self, node: u32, start: u32) -> NodeConfig {
        if self.shards.is_empty() {
            return self.config.clone();
        }

        let turn = node.wrapping_add(start) as usize;
        let shards = self.shards[turn % self.shards.len()];
        NodeConfig { shards, ..self.config.clone() }
    }
}

fn default_slots() -> u16 {
    RING_SIZE
}

impl Setup for Cluster {
    fn nodes(&self) -> u32 {
        self.nodes
    }

    fn clocks(&self) -> &[ClockSpec] {
        &self.clocks
    }

    fn sync_us(&self) -> (u64, u64) {
        self.sync_us
    }

    fn disks(&self) -> Option<Disks> {
        self.journal.map(|spec| spec.disks())
    }

    /// Returns how often the periodic timers of all nodes fire in a second.
    fn firings_per_second(&self) -> u64 {
        let config = &self.config;
        // A period of zero disables a timer.
        let per_second = |every: Micros| 1_000_000_u64.checked_div(every.0).unwrap_or(0);

        let of_shard = per_second(config.probe_every) + per_second(config.sync_every);
        let shards = self.shards.iter().copied().max().unwrap_or(config.shards);
        let of_node = of_shard * u64::from(shards) + per_second(config.detect_every);
        of_node * u64::from(self.nodes)
    }

    /// Describes the cluster, as in `3 nodes, R = 3`.
    fn words(&self) -> String {
        let nodes = match (self.world, self.nodes) {
            (World::Node, 1) => "node",
            (World::Node, _) => "nodes",
            (World::Full, 1) => "full server",
            (World::Full, _) => "full servers",
        };
        format!("{} {nodes}, R = {}", self.nodes, self.replication)
    }

    fn check(&self, changes: usize) -> Validation {
        within("cluster.replication", self.replication, 1..=100)?;
        within("cluster.opened", self.opened, 0..=u32::MAX / 2)?;

        // Each member needs a slot for a token, and each of the scenario's changes may add a member.
        let members = self.nodes.saturating_add(u32::try_from(changes).unwrap_or(u32::MAX));
        let slots = members.max(16)..=u32::from(RING_SIZE);
        within("cluster.slots", u32::from(self.slots), slots)?;

        if let Some(drill) = self.drill {
            within("the node of cluster.drill", drill.node(), 1..=self.nodes)?;
        }
        if let Some(journal) = &self.journal {
            journal.check()?;
        }
        for count in &self.shards {
            within("cluster.shards", *count, 1..=MAX_SHARDS)?;
        }

        if let Some(runbook) = &self.tuning.runbook {
            runbook.check(self.nodes, self.config.request_timeout)?;
            check_runbook_cluster(self)?;
        }

        self.tuning.check()?;
        check_config(&self.config)
    }
}

/// Checks that a cluster has what a runbook needs: full servers, failure detection and journals.
fn check_runbook_cluster(cluster: &Cluster) -> Validation {
    let has_detector = cluster.config.detect_every > Micros(0);
    let has_journals = cluster.tuning.server.storage != Storage::Memory;
    if cluster.world == World::Full && has_detector && has_journals {
        return Ok(());
    }

    invalid(
        "cluster.tuning.runbook needs `world: Full`, a `storage` other than Memory, and a detect_every above 0"
            .to_string(),
    )
}

const MAX_SHARDS: u16 = 1_024;
/// The maximum for `hint_for`, `gc_grace` and `evict_after`: one year.
const MAX_RETENTION_US: u64 = 365 * 24 * 3_600_000_000;

/// Checks that each setting is within the range that the simulation supports. Durations are in microseconds.
fn check_config(config: &NodeConfig) -> Validation {
    let named = |name: &str| format!("cluster.config.{name}");
    within(&named("shards"), config.shards, 1..=MAX_SHARDS)?;
    within(&named("max_in_flight"), config.max_in_flight, 1..=1_000_000)?;
    within(&named("max_hints"), config.max_hints, 0..=1_000_000)?;
    within(&named("limits.key"), config.limits.key, 1..=Limits::MAX.key)?;
    within(&named("limits.value"), config.limits.value, 1..=Limits::MAX.value)?;

    let at_least =
        |name: &str, min: u64, Micros(given): Micros| within(&named(name), given, min..=MAX_US);
    at_least("request_timeout", 1_000, config.request_timeout)?;
    at_least("pause_after", 10_000, config.pause_after)?;
    at_least("hedge_after", 1, config.hedge_after)?;
    at_least("probe_every", 1_000, config.probe_every)?;
    at_least("fetch_every", 1_000, config.fetch_every)?;
    at_least("pull_every", 1_000, config.pull_every)?;

    within(&named("page"), config.page, 1..=100_000)?;
    for (name, bound) in config.bounds.clone().all() {
        within(&named(&format!("bounds.{name}")), *bound, 1..=10_000_000)?;
    }

    at_least("propose_every", 1_000, config.propose_every)?;
    at_least("report_every", 1_000, config.report_every)?;
    within(&named("evict_after"), config.evict_after.0, 0..=MAX_RETENTION_US)?;
    at_least("max_clock_drift", 0, config.max_clock_drift)?;

    // Retention periods may be longer than any run.
    within(&named("hint_for"), config.hint_for.0, 0..=MAX_RETENTION_US)?;
    within(&named("gc_grace"), config.gc_grace.0, 0..=MAX_RETENTION_US)?;

    // Zero disables the timer.
    for (name, every) in [("sync_every", config.sync_every), ("detect_every", config.detect_every)]
    {
        if every.0 > 0 {
            at_least(name, 1_000, every)?;
        }
    }
    Ok(())
}
