//! Everything that decides a run, as a value and as a text that people read and edit (RON).

pub mod location;
pub mod script;
pub mod sense;
pub mod version;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    hash::Hash,
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use self::{
    script::ScriptStep,
    sense::{MAX_MS, MAX_US, NoSense, Sense, no_sense, no_sense_of, range_us, thousandths, within},
    version::FileVersion,
};
use crate::{
    fault::Fault,
    journal::Disks,
    world::{
        clock::ClockSpec,
        network::{Link, Network},
    },
};

/// Changes of a run at most.
const MOST_CHANGES: usize = 100;
/// Clients of a run at most.
const MOST_CLIENTS: u32 = 10_000;
/// How often timers may fire until all is healed: a replay keeps what comes of each, which is a gigabyte then.
const MOST_FIRINGS: u64 = 2_000_000;
/// Nodes of a run at most, without those that changes bring.
const MOST_NODES: u32 = 100;

/// Everything that decides a run: of a system with this setup, whose clients do these actions, and whose
/// operators want these changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario<C, A, W> {
    /// The version of the file's format.
    #[serde(default)]
    pub version: FileVersion,
    /// Decides what the lists below leave open: which message is lost, how long each takes.
    pub seed: u64,
    /// The cluster: its nodes and their settings.
    pub cluster: C,
    /// The network without faults.
    pub network: Network,
    /// What operators want changed.
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<Wanted<W>>,
    /// A node that is kept behind until the faults are healed: the system says what it does not hear of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale: Option<u32>,
    /// Nodes that stay cut off from all others for a while when all else is healed: the others have to converge and to
    /// serve without them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_off: Vec<u32>,
    /// What clients do. Those of one client run one after the other, in this order.
    pub operations: Vec<Operation<A>>,
    /// What goes wrong.
    pub faults: Vec<Fault>,
    /// Where nothing is left to chance: what happens first, step by step. Clients ask only what it says.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub script: Vec<ScriptStep>,
    /// When faults end, in milliseconds. What the clients did not begin by then is left out.
    pub heal_at_ms: u64,
    /// How long after that the cluster may take to converge, in milliseconds.
    pub converge_within_ms: u64,
}

/// A cluster, as the harness sees it.
pub trait Setup: Clone + Debug + PartialEq + Serialize + DeserializeOwned {
    /// How many nodes run at first: n1, n2, …
    fn nodes(&self) -> u32;

    /// The clocks of the nodes; nodes beyond the list have true ones.
    fn clocks(&self) -> &[ClockSpec];

    /// How long a sync of a journal takes, from and to, in microseconds.
    fn sync_us(&self) -> (u64, u64);

    /// The disks of the journals that the nodes bring along. None: each node's journal is a list of entries.
    fn disks(&self) -> Option<Disks> {
        None
    }

    /// How often timers fire in the whole cluster, whatever else happens.
    fn firings_per_second(&self) -> u64 {
        0
    }

    /// What else has to make sense, with so many changes.
    ///
    /// # Errors
    ///
    /// What makes no sense, in a sentence.
    fn check(&self, changes: usize) -> Sense {
        let _ = changes;
        Ok(())
    }

    /// The clock of a node.
    fn clock(&self, node: u32) -> ClockSpec {
        self.clocks().get(node as usize - 1).copied().unwrap_or_default()
    }

    /// The cluster in a few words: how the story of a run begins.
    fn words(&self) -> String {
        match self.nodes() {
            1 => "1 node".into(),
            nodes => format!("{nodes} nodes"),
        }
    }
}

/// A cluster that has no settings of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plain {
    /// How many nodes run: n1, n2, …
    pub nodes: u32,
    /// How long a sync of a journal takes, from and to, in microseconds.
    pub sync_us: (u64, u64),
    /// Each node's clock; nodes beyond the list have a true one.
    pub clocks: Vec<ClockSpec>,
}

impl Setup for Plain {
    fn nodes(&self) -> u32 {
        self.nodes
    }

    fn clocks(&self) -> &[ClockSpec] {
        &self.clocks
    }

    fn sync_us(&self) -> (u64, u64) {
        self.sync_us
    }
}

/// What an operator wants.
pub trait Wish {
    /// The node that it names, if it names one.
    fn node(&self) -> Option<u32> {
        None
    }
}

impl Wish for () {}

/// A change that an operator wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Wanted<W> {
    /// When it is asked for first, in milliseconds.
    pub at_ms: u64,
    /// What.
    pub kind: W,
}

/// What a client does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Operation<A> {
    /// Which client.
    pub client: u32,
    /// How long it waits after its last operation, in microseconds.
    pub after_us: u64,
    /// The node that it asks.
    pub node: u32,
    /// What it asks.
    pub action: A,
}

/// What a client asks.
pub trait Action: Clone + Debug + PartialEq + Hash + Serialize + DeserializeOwned {
    /// What it is about: operations on one key are judged together.
    fn key(&self) -> &str;

    /// A short name for tables: what is asked, and how.
    fn name(&self) -> &'static str;

    /// The value that it writes, where a value that is read has to name its write: no other write of the key has it.
    fn unique(&self) -> Option<&str> {
        None
    }
}

/// Why a text is not a valid scenario.
#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    /// It cannot be read: where, and why.
    #[error("line {line}, column {column}: {why}")]
    Text {
        /// Line, from 1.
        line: usize,
        /// Column, from 1.
        column: usize,
        /// Why.
        why: String,
    },
    /// It makes no sense.
    #[error(transparent)]
    Sense(#[from] NoSense),
}

impl<C: Setup, A: Action, W: Wish + Serialize + DeserializeOwned> Scenario<C, A, W> {
    /// Reads a scenario.
    ///
    /// # Errors
    ///
    /// Where and why the text is none, or which number makes no sense.
    pub fn parse(text: &str) -> Result<Self, ScenarioError> {
        let scenario: Self = ron::from_str(text).map_err(|error| ScenarioError::Text {
            line: error.span.end.line,
            column: error.span.end.col,
            why: error.code.to_string(),
        })?;
        scenario.check().map_err(|why| match location::place(text, &why.path) {
            Some((line, column)) if !why.path.is_empty() => {
                ScenarioError::Text { line, column, why: why.what }
            }
            _ => ScenarioError::Sense(why),
        })?;
        Ok(scenario)
    }

    /// Writes a scenario so that [`Scenario::parse`] reads it.
    pub fn text(&self) -> String {
        let config = ron::ser::PrettyConfig::new().depth_limit(3);
        ron::ser::to_string_pretty(self, config).expect("a scenario is plain data")
    }

    /// Whether what it names exists, and its numbers are of a size that a run can have.
    ///
    /// # Errors
    ///
    /// What makes no sense, in a sentence.
    pub fn check(&self) -> Sense {
        let nodes = self.cluster.nodes();
        within("cluster.nodes", nodes, 1..=MOST_NODES)?;
        self.cluster.check(self.changes.len())?;
        let clocks = self.cluster.clocks();
        if clocks.len() > nodes as usize {
            let what = format!("cluster.clocks has {} clocks, and nodes is {nodes}", clocks.len());
            return no_sense_of("cluster.clocks", what);
        }
        each("cluster.clocks", clocks, check_clock)?;
        range_us("cluster.sync_us", self.cluster.sync_us())?;
        each("network.links", &self.network.links, |(from, to, link)| {
            self.known(*from, "a link")?;
            self.known(*to, "a link")?;
            check_link(link)
        })?;
        check_link(&self.network.usual).map_err(|why| why.in_field("network.usual"))?;
        within("heal_at_ms", self.heal_at_ms, 0..=MAX_MS)?;
        within("converge_within_ms", self.converge_within_ms, 1_000..=MAX_MS)?;
        self.check_firings()?;
        each("operations", &self.operations, |operation| {
            within("an operation's client", operation.client, 0..=MOST_CLIENTS)?;
            within("an operation's after_us", operation.after_us, 0..=MAX_US)?;
            self.known(operation.node, "an operation")
        })?;
        self.check_values()?;
        self.check_nodes()?;
        self.check_script()
    }

    /// A run has an end, and room in memory.
    fn check_firings(&self) -> Sense {
        let firings = self.cluster.firings_per_second().saturating_mul(self.heal_at_ms) / 1_000;
        match firings <= MOST_FIRINGS {
            true => Ok(()),
            false => no_sense_of(
                "heal_at_ms",
                format!(
                    "until then timers of the nodes fire {firings} times, and may {MOST_FIRINGS} times: make it earlier, \
                     or what nodes do regularly rarer"
                ),
            ),
        }
    }

    /// A node that is named exists. Each change may bring one.
    fn known(&self, node: u32, what: &str) -> Sense {
        let changes = u32::try_from(self.changes.len()).unwrap_or(u32::MAX);
        let first = self.cluster.nodes();
        let nodes = first.saturating_add(changes);
        if (1..=nodes).contains(&node) {
            return Ok(());
        }
        let joined = match changes {
            0 => String::new(),
            _ => format!(", those beyond {first} only if they join"),
        };
        no_sense(format!("{what} names node {node}; there are nodes 1 to {nodes}{joined}"))
    }

    /// What is read names its write.
    fn check_values(&self) -> Sense {
        let mut written = BTreeMap::new();
        for (place, operation) in self.operations.iter().enumerate() {
            let key = operation.action.key();
            let Some(value) = operation.action.unique() else { continue };
            if let Some(before) = written.insert((key, value), place) {
                let what = format!(
                    "operations {before} and {place} both write {value:?} to {key:?}; each write of a key needs a \
                     value of its own, so that a read tells them apart"
                );
                return no_sense(what).map_err(|why| why.in_item("operations", place));
            }
        }
        Ok(())
    }

    fn check_nodes(&self) -> Sense {
        each("faults", &self.faults, |fault| {
            for node in fault.kind.nodes() {
                self.known(node, "a fault")?;
            }
            within("a fault's at_ms", fault.at_ms, 0..=MAX_MS)?;
            within("a fault's for_ms", fault.for_ms, 0..=MAX_MS)?;
            fault.kind.check()
        })?;
        each("changes", &self.changes, |change| {
            within("a change's at_ms", change.at_ms, 0..=MAX_MS)?;
            change.kind.node().map_or(Ok(()), |node| self.known(node, "a change"))
        })?;
        for sent in self.network.schedule.iter().flatten() {
            sent.fate.check().map_err(|why| why.in_field("network.schedule"))?;
        }
        if let Some(node) = self.stale {
            self.known(node, "stale").map_err(|why| why.in_field("stale"))?;
        }
        each("cut_off", &self.cut_off, |node| self.known(*node, "cut_off"))?;
        within("the number of changes", self.changes.len(), 0..=MOST_CHANGES)
            .map_err(|why| why.in_field("changes"))
    }

    fn check_script(&self) -> Sense {
        let mut asked = BTreeSet::new();
        each("script", &self.script, |step| match step {
            ScriptStep::Ask(place) if *place >= self.operations.len() => {
                no_sense(format!("the script asks operation {place}, which there is not"))
            }
            // A value names the write that wrote it: no write can be made twice.
            ScriptStep::Ask(place) if !asked.insert(place) => {
                no_sense(format!("the script asks operation {place} twice"))
            }
            ScriptStep::Ask(_) => Ok(()),
            ScriptStep::Deliver(wire) | ScriptStep::Lose(wire) | ScriptStep::Double(wire) => {
                self.known(wire.from, "the script")?;
                self.known(wire.to, "the script")
            }
            ScriptStep::Fire(node, _) | ScriptStep::Crash(node) => self.known(*node, "the script"),
        })
    }
}

/// Whether each item of a list makes sense.
fn each<'a, T>(list: &str, items: &'a [T], mut check: impl FnMut(&'a T) -> Sense) -> Sense {
    let mut items = items.iter().enumerate();
    items.try_for_each(|(at, item)| check(item).map_err(|why| why.in_item(list, at)))
}

fn check_clock(clock: &ClockSpec) -> Sense {
    let most = i64::try_from(MAX_US).expect("an hour");
    within("a clock's tick_us", clock.tick_us, 1..=1_000_000)?;
    within("a clock's offset_us", clock.offset_us, -most..=most)?;
    within("a clock's drift_ppm", clock.drift_ppm, -100_000..=100_000)
}

fn check_link(link: &Link) -> Sense {
    range_us("a link's latency_us", link.latency_us)?;
    thousandths("a link's", link.loss, link.duplicate, link.reorder)
}
