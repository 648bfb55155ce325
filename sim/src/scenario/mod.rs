//! Scenarios of the store: its cluster, what its clients ask, and how its ring changes.

pub mod file;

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

use crate::adapter::journal::JournalSpec;

/// Everything that decides a run of the store.
pub type Scenario = scenario::Scenario<Cluster, Action, ChangeKind>;
/// What a client does.
pub type Operation = scenario::Operation<Action>;
/// A change of the ring that somebody wants.
pub type ChangeAsked = Wanted<ChangeKind>;

/// What a scenario runs on. Both see the same clusters, clients, faults and changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum World {
    /// Nodes: the core and its locks, thousands of runs a minute
    #[default]
    Node,
    /// Whole servers: connections, links between peers and journals, too
    Full,
}

impl World {
    fn is_usual(&self) -> bool {
        *self == Self::default()
    }
}

/// The cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// What its nodes are.
    #[serde(default, skip_serializing_if = "World::is_usual")]
    pub world: World,
    /// How many nodes run: n1, n2, …
    pub nodes: u32,
    /// R.
    pub replication: usize,
    /// The ring's slots. A smaller ring changes sooner.
    #[serde(default = "usual_slots")]
    pub slots: u16,
    /// How often each node's journal was opened before the run.
    #[serde(default, skip_serializing_if = "is_never")]
    pub opened: u32,
    /// The nodes' settings.
    pub config: NodeConfig,
    /// How many shards they have, each node and each start the next of these. Empty: as many as the settings say.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shards: Vec<u16>,
    /// How long a sync of a journal takes, from and to, in microseconds.
    pub sync_us: (u64, u64),
    /// Each node's clock; nodes beyond the list have a true one.
    pub clocks: Vec<ClockSpec>,
    /// The nodes' journals, on simulated disks. None: they are lists of entries, kept perfectly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub journal: Option<JournalSpec>,
    /// A last fault for whole servers, once the cluster has converged. It runs only if the ring cannot change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<Drill>,
}

/// A fault that is injected into a healed cluster of whole servers.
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
        /// The copy is a snapshot of the running member. Otherwise the member is stopped for it.
        while_running: bool,
        /// The member's peer address then leads to the copy.
        takes_address: bool,
    },
    /// A member reaches its memory limit.
    #[strum(serialize = "full memory")]
    FullMemory(u32),
    /// A member's clock jumps an hour ahead.
    #[strum(serialize = "clock an hour ahead")]
    ClockSkew(u32),
}

impl Drill {
    /// The member that it affects.
    pub fn node(self) -> u32 {
        let (Self::ClonedDisk { node, .. } | Self::FullMemory(node) | Self::ClockSkew(node)) = self;
        node
    }
}

impl Cluster {
    /// The settings of a node at one of its starts.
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
        let often = |every: Micros| 1_000_000_u64.checked_div(every.0).unwrap_or(0);
        let of_shard = often(config.probe_every) + often(config.sync_every);
        let shards = self.shards.iter().copied().max().unwrap_or(config.shards);
        let of_node = of_shard * u64::from(shards) + often(config.detect_every);
        of_node * u64::from(self.nodes)
    }

    fn words(&self) -> String {
        let nodes = match (self.world, self.nodes) {
            (World::Node, 1) => "node",
            (World::Node, _) => "nodes",
            (World::Full, 1) => "whole server",
            (World::Full, _) => "whole servers",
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
        self.shards.iter().try_for_each(|of| within("cluster.shards", *of, 1..=1_024))?;
        check_config(&self.config)
    }
}

/// A year.
const MOST_KEPT_US: u64 = 365 * 24 * 3_600_000_000;

fn check_config(config: &NodeConfig) -> Sense {
    let named = |name: &str| format!("cluster.config.{name}");
    within(&named("shards"), config.shards, 1..=1_024)?;
    within(&named("max_in_flight"), config.max_in_flight, 1..=1_000_000)?;
    within(&named("max_hints"), config.max_hints, 0..=1_000_000)?;
    within(&named("limits.key"), config.limits.key, 1..=Limits::MOST.key)?;
    within(&named("limits.value"), config.limits.value, 1..=Limits::MOST.value)?;
    let at_least =
        |name: &str, least: u64, Micros(given): Micros| within(&named(name), given, least..=MAX_US);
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
    // For how long something is kept: longer than any run.
    for (name, Micros(kept)) in [("hint_for", config.hint_for), ("gc_grace", config.gc_grace)] {
        within(&named(name), kept, 0..=MOST_KEPT_US)?;
    }
    // Zero is never.
    for (name, every) in [("sync_every", config.sync_every), ("detect_every", config.detect_every)]
    {
        if every.0 > 0 {
            at_least(name, 1_000, every)?;
        }
    }
    Ok(())
}

/// What somebody wants of the ring. Members are named by their ids: those that join get the next ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::EnumDiscriminants)]
#[strum_discriminants(name(ChangeName), derive(VariantArray), doc = "The kinds of changes.")]
pub enum ChangeKind {
    /// Another process joins.
    Join,
    /// A member leaves.
    Leave(u32),
    /// A member dies for good, and is evicted.
    Kill(u32),
    /// A member loses its disk, and starts again as a new member of the same address.
    Replace(u32),
    /// The next process that joins dies for good while it is being filled, and is evicted.
    KillJoiner,
    /// A member is evicted though it lives.
    Accuse(u32),
    /// The change that is under way is given up.
    Cancel,
    /// A member says where clients reach it.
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

/// What a client asks.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Action {
    /// Store a value. Values are unique per key, so that a read names its write.
    Put(String, String, Level),
    /// The same; it is gone after so many milliseconds.
    PutFor(String, String, u64, Level),
    /// Delete.
    Delete(String, Level),
    /// Read.
    Get(String, Level),
    /// Look for the key among those of its slot, from its place on.
    List(String),
}

/// What is asked, and at which level: each operation of each run is counted by this, so that it is not put together then.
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
    /// The key.
    pub fn key(&self) -> &str {
        match self {
            Action::Put(key, ..)
            | Action::PutFor(key, ..)
            | Action::Delete(key, _)
            | Action::Get(key, _)
            | Action::List(key) => key,
        }
    }

    /// The key, to change it.
    pub fn key_mut(&mut self) -> &mut String {
        match self {
            Action::Put(key, ..)
            | Action::PutFor(key, ..)
            | Action::Delete(key, _)
            | Action::Get(key, _)
            | Action::List(key) => key,
        }
    }

    /// The level.
    pub fn level(&self) -> Level {
        match self {
            Action::Put(_, _, level)
            | Action::PutFor(.., level)
            | Action::Delete(_, level)
            | Action::Get(_, level) => *level,
            Action::List(_) => Level::Quorum,
        }
    }

    /// Asks at another level, if there is a choice.
    pub fn set_level(&mut self, to: Level) {
        match self {
            Action::Put(_, _, level)
            | Action::PutFor(.., level)
            | Action::Delete(_, level)
            | Action::Get(_, level) => *level = to,
            Action::List(_) => {}
        }
    }

    /// Whether it writes.
    pub fn is_write(&self) -> bool {
        match self {
            Action::Put(..) | Action::PutFor(..) | Action::Delete(..) => true,
            Action::Get(..) | Action::List(_) => false,
        }
    }

    /// What it writes: a value, or nothing. None: it reads.
    pub fn written(&self) -> Option<Option<&str>> {
        match self {
            Action::Put(_, value, _) | Action::PutFor(_, value, ..) => Some(Some(value)),
            Action::Delete(..) => Some(None),
            Action::Get(..) | Action::List(_) => None,
        }
    }

    /// The value that it writes, to change it.
    pub fn value_mut(&mut self) -> Option<&mut String> {
        match self {
            Action::Put(_, value, _) | Action::PutFor(_, value, ..) => Some(value),
            Action::Delete(..) | Action::Get(..) | Action::List(_) => None,
        }
    }
}
