//! Scenarios of the store: the cluster, the client operations and the ring changes.

pub mod file;
pub(crate) mod knobs;
mod tuning;

use harness::{
    journal::Disks,
    scenario::{
        self, Setup, Wanted,
        sense::{MAX_US, Sense, within},
    },
    world::clock::ClockSpec,
};
use kv::{
    core::{quorum::Level, ring::RING_SIZE, time::Micros, types::Limits},
    node::config::NodeConfig,
};
use serde::{Deserialize, Serialize};
use strum::VariantArray;

pub use self::tuning::{Scheduling, ServerSpec, Storage, Tuning};
use crate::adapter::journal::JournalSpec;

/// The complete input of a run.
pub type Scenario = scenario::Scenario<Cluster, Action, ChangeKind>;
/// A scheduled client operation.
pub type Operation = scenario::Operation<Action>;
/// A scheduled ring change.
pub type ChangeAsked = Wanted<ChangeKind>;

/// The simulation that runs a scenario. Both take the same clusters, clients, faults and changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum World {
    /// Node simulation: the core and its locks, at thousands of runs a minute
    #[default]
    Node,
    /// Full-server simulation: adds client connections, peer links and journals
    Full,
}

impl World {
    fn is_usual(&self) -> bool {
        *self == Self::default()
    }
}

/// The cluster of a scenario.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// The simulation that runs the nodes.
    #[serde(default, skip_serializing_if = "World::is_usual")]
    pub world: World,
    /// The number of initial members: n1, n2, …
    pub nodes: u32,
    /// The replication factor, R.
    pub replication: usize,
    /// The number of slots in the ring. Changes of a smaller ring complete sooner.
    #[serde(default = "usual_slots")]
    pub slots: u16,
    /// The number of times that each node's journal was opened before the run.
    #[serde(default, skip_serializing_if = "is_never")]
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
    #[serde(default, skip_serializing_if = "tuning::is_default")]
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
#[non_exhaustive]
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
}

impl Drill {
    /// Returns the affected member.
    pub fn node(self) -> u32 {
        let (Self::ClonedDisk { node, .. }
        | Self::FullMemory(node)
        | Self::ClockSkew(node)
        | Self::ClientLimits(node)) = self;
        node
    }
}

impl Cluster {
    /// Returns the configuration for one start of a node.
    pub fn config(&self, node: u32, start: u32) -> NodeConfig {
        let turn = node.wrapping_add(start) as usize % self.shards.len().max(1);
        let shards = self.shards.get(turn).copied().unwrap_or(self.config.shards);
        NodeConfig { shards, ..self.config.clone() }
    }
}

fn is_never(opened: &u32) -> bool {
    *opened == 0
}

fn usual_slots() -> u16 {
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

    fn firings_per_second(&self) -> u64 {
        let config = &self.config;
        let per_second = |every: Micros| 1_000_000_u64.checked_div(every.0).unwrap_or(0);
        let of_shard = per_second(config.probe_every) + per_second(config.sync_every);
        let shards = self.shards.iter().copied().max().unwrap_or(config.shards);
        let of_node = of_shard * u64::from(shards) + per_second(config.detect_every);
        of_node * u64::from(self.nodes)
    }

    fn words(&self) -> String {
        let nodes = match (self.world, self.nodes) {
            (World::Node, 1) => "node",
            (World::Node, _) => "nodes",
            (World::Full, 1) => "full server",
            (World::Full, _) => "full servers",
        };
        format!("{} {nodes}, R = {}", self.nodes, self.replication)
    }

    fn check(&self, changes: usize) -> Sense {
        within("cluster.replication", self.replication, 1..=100)?;
        within("cluster.opened", self.opened, 0..=u32::MAX / 2)?;
        // Each member needs a slot for a token.
        let members = self.nodes.saturating_add(u32::try_from(changes).unwrap_or(u32::MAX));
        let slots = members.max(16)..=u32::from(RING_SIZE);
        within("cluster.slots", u32::from(self.slots), slots)?;
        if let Some(drill) = self.drill {
            within("the node of cluster.drill", drill.node(), 1..=self.nodes)?;
        }
        if let Some(journal) = &self.journal {
            journal.check()?;
        }
        self.shards.iter().try_for_each(|count| within("cluster.shards", *count, 1..=1_024))?;
        self.tuning.check()?;
        check_config(&self.config)
    }
}

/// The maximum for `hint_for` and `gc_grace`: one year.
const MAX_RETENTION_US: u64 = 365 * 24 * 3_600_000_000;

fn check_config(config: &NodeConfig) -> Sense {
    let named = |name: &str| format!("cluster.config.{name}");
    within(&named("shards"), config.shards, 1..=1_024)?;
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
    at_least("evict_after", 0, config.evict_after)?;
    at_least("max_clock_drift", 0, config.max_clock_drift)?;
    // Retention periods may be longer than any run.
    for (name, Micros(retention)) in [("hint_for", config.hint_for), ("gc_grace", config.gc_grace)]
    {
        within(&named(name), retention, 0..=MAX_RETENTION_US)?;
    }
    // Zero disables the timer.
    for (name, every) in [("sync_every", config.sync_every), ("detect_every", config.detect_every)]
    {
        if every.0 > 0 {
            at_least(name, 1_000, every)?;
        }
    }
    Ok(())
}

/// A ring change in a scenario. Members are identified by id; joiners get the next free ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::EnumDiscriminants)]
#[strum_discriminants(name(ChangeName), derive(VariantArray), doc = "The kinds of changes.")]
pub enum ChangeKind {
    /// A new process joins.
    Join,
    /// A member leaves.
    Leave(u32),
    /// A member fails permanently and is evicted.
    Kill(u32),
    /// A member loses its disk and rejoins as a new member at the same address.
    Replace(u32),
    /// The next joiner fails permanently while it pulls its slots, and is evicted.
    KillJoiner,
    /// A live member is evicted.
    Accuse(u32),
    /// The change in progress is cancelled.
    Cancel,
    /// A member advertises a client address.
    Client(u32),
}

impl scenario::Wish for ChangeKind {
    fn node(&self) -> Option<u32> {
        match self {
            Self::Leave(node)
            | Self::Kill(node)
            | Self::Replace(node)
            | Self::Accuse(node)
            | Self::Client(node) => Some(*node),
            Self::Join | Self::KillJoiner | Self::Cancel => None,
        }
    }
}

/// A client operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Action {
    /// Stores a value. Values are unique per key, so that a read identifies its write.
    Put(String, String, Level),
    /// Stores a value with a TTL in milliseconds.
    PutFor(String, String, u64, Level),
    /// Deletes a key.
    Delete(String, Level),
    /// Reads a key.
    Get(String, Level),
    /// Scans the key's slot, starting at the key's position.
    List(String),
}

/// Joins an operation's name and level at compile time. Every operation is counted under this name, so it must not
/// allocate.
macro_rules! at_level {
    ($what:literal, $level:expr) => {
        match $level {
            Level::One => concat!($what, " one"),
            Level::Session => concat!($what, " session"),
            Level::Quorum => concat!($what, " quorum"),
            Level::All => concat!($what, " all"),
            Level::Linearizable => concat!($what, " linearizable"),
        }
    };
}

impl scenario::Action for Action {
    fn key(&self) -> &str {
        self.key()
    }

    fn name(&self) -> &'static str {
        match self {
            Action::Put(..) | Action::PutFor(..) => at_level!("put", self.level()),
            Action::Delete(..) => at_level!("delete", self.level()),
            Action::Get(..) => at_level!("get", self.level()),
            Action::List(_) => at_level!("list", self.level()),
        }
    }

    fn unique(&self) -> Option<&str> {
        self.written().flatten()
    }
}

impl Action {
    /// Returns the key.
    pub fn key(&self) -> &str {
        match self {
            Action::Put(key, ..)
            | Action::PutFor(key, ..)
            | Action::Delete(key, _)
            | Action::Get(key, _)
            | Action::List(key) => key,
        }
    }

    /// Returns the key mutably.
    pub fn key_mut(&mut self) -> &mut String {
        match self {
            Action::Put(key, ..)
            | Action::PutFor(key, ..)
            | Action::Delete(key, _)
            | Action::Get(key, _)
            | Action::List(key) => key,
        }
    }

    /// Returns the consistency level.
    pub fn level(&self) -> Level {
        match self {
            Action::Put(_, _, level)
            | Action::PutFor(.., level)
            | Action::Delete(_, level)
            | Action::Get(_, level) => *level,
            Action::List(_) => Level::Quorum,
        }
    }

    /// Sets the consistency level. Scans always use QUORUM.
    pub fn set_level(&mut self, to: Level) {
        match self {
            Action::Put(_, _, level)
            | Action::PutFor(.., level)
            | Action::Delete(_, level)
            | Action::Get(_, level) => *level = to,
            Action::List(_) => {}
        }
    }

    /// Returns whether the action is a write.
    pub fn is_write(&self) -> bool {
        match self {
            Action::Put(..) | Action::PutFor(..) | Action::Delete(..) => true,
            Action::Get(..) | Action::List(_) => false,
        }
    }

    /// Returns the value written: `Some(None)` for a delete, and `None` for a read or scan.
    pub fn written(&self) -> Option<Option<&str>> {
        match self {
            Action::Put(_, value, _) | Action::PutFor(_, value, ..) => Some(Some(value)),
            Action::Delete(..) => Some(None),
            Action::Get(..) | Action::List(_) => None,
        }
    }

    /// Returns the written value mutably.
    pub fn value_mut(&mut self) -> Option<&mut String> {
        match self {
            Action::Put(_, value, _) | Action::PutFor(_, value, ..) => Some(value),
            Action::Delete(..) | Action::Get(..) | Action::List(_) => None,
        }
    }
}
