//! Scenarios: the complete input of a run, as a value and as an editable RON file.

pub(crate) mod layout;
pub mod location;
pub mod script;
pub mod validation;
pub mod version;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    hash::Hash,
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use self::{
    script::ScriptStep,
    validation::{
        MAX_MS, MAX_US, Validation, ValidationError, invalid, invalid_field, range_us, thousandths,
        within,
    },
    version::FileVersion,
};
use crate::input::{
    clock::{ClockSpec, START_US},
    disks::Disks,
    fault::Fault,
    network::{Link, Network},
};

/// The maximum number of administrative operations in a run.
pub const MAX_CHANGES: usize = 100;
/// The maximum number of clients in a run.
const MAX_CLIENTS: u32 = 10_000;
/// The maximum number of timer firings before the run heals. A replay keeps the events of each, which takes about a
/// gigabyte at this limit.
const MAX_FIRINGS: u64 = 2_000_000;
/// The maximum number of initial nodes. Administrative operations may add more.
const MAX_NODES: u32 = 100;

/// The complete input of a run. `C` is the cluster configuration, `A` a client operation, and `W` an administrative
/// operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario<C, A, W> {
    /// The version of the file format.
    #[serde(default)]
    pub version: FileVersion,
    /// The seed of all choices that the other fields leave open, such as message loss and latency.
    pub seed: u64,
    /// The cluster configuration.
    pub cluster: C,
    /// The baseline behavior of the network, without faults.
    pub network: Network,
    /// The administrative operations.
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<ScheduledAdminOperation<W>>,
    /// A node that is kept stale until the faults heal. [`System::is_news`](crate::low_level::system::System::is_news)
    /// selects the messages withheld from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale: Option<u32>,
    /// Nodes that stay partitioned for a while after all other faults heal. The rest of the cluster must converge and
    /// serve without them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_off: Vec<u32>,
    /// The client workload. Each client runs its operations sequentially, in this order.
    pub operations: Vec<Operation<A>>,
    /// The faults to inject.
    pub faults: Vec<Fault>,
    /// An explicit schedule, executed step by step at the start of the run. If there is one, clients send only the
    /// operations that it names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub script: Vec<ScriptStep>,
    /// The time at which all faults heal, in milliseconds. Operations not started by then are skipped.
    pub heal_at_ms: u64,
    /// The time limit for convergence after healing, in milliseconds.
    pub converge_within_ms: u64,
}

/// The way in which a story presents a run.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoryStyle {
    /// Every event that concerns the violation, with messages in the words of their nodes.
    #[default]
    Events,
    /// The likely causes among far more events, with packets as text, and one line for each power failure.
    Causes,
}

/// A cluster configuration.
pub trait Setup: Clone + Debug + PartialEq + Serialize + DeserializeOwned {
    /// Returns the number of initial nodes: n1, n2, …
    fn nodes(&self) -> u32;

    /// Returns the nodes' clock settings. Initial nodes beyond the end of the list have perfect clocks.
    fn clocks(&self) -> &[ClockSpec];

    /// Returns the minimum and maximum fsync latency, in microseconds.
    fn sync_us(&self) -> (u64, u64);

    /// Returns the disk configuration if the system has its own journal. With `None`, each journal is an ideal list of
    /// entries.
    fn disks(&self) -> Option<Disks> {
        None
    }

    /// Returns how many periodic timers fire per second in the entire cluster. Validation uses it to bound a run's
    /// size.
    fn firings_per_second(&self) -> u64 {
        0
    }

    /// Validates the system's own settings, for a scenario with `changes` administrative operations.
    ///
    /// # Errors
    ///
    /// Returns a description of the invalid setting.
    fn check(&self, changes: usize) -> Validation {
        let _ = changes;
        Ok(())
    }

    /// Returns a node's clock settings.
    fn clock(&self, node: u32) -> ClockSpec {
        self.clocks().get(node as usize - 1).copied().unwrap_or_default()
    }

    /// Returns true time at the start of the run, in microseconds since the Unix epoch.
    #[doc(hidden)]
    fn start_us(&self) -> u64 {
        START_US
    }

    /// Returns whether the nodes' files promise only what POSIX does, and not what ext4 adds.
    #[doc(hidden)]
    fn has_strict_disks(&self) -> bool {
        true
    }

    /// Returns whether any node is an unmodified program, whose log says more than its bytes.
    #[doc(hidden)]
    fn has_programs(&self) -> bool {
        false
    }

    /// Returns the style of the stories and reports.
    #[doc(hidden)]
    fn story_style(&self) -> StoryStyle {
        if self.has_programs() { StoryStyle::Causes } else { StoryStyle::Events }
    }

    /// Returns the names of the nodes in their order, for stories and reports. With an empty list they are n1, n2, …
    #[doc(hidden)]
    fn node_names(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the nodes that are clients themselves. Stories and reports show their operations as their own.
    #[doc(hidden)]
    fn client_hosts(&self) -> std::ops::Range<u32> {
        0..0
    }

    /// Returns whether a story of programs has all their events, and not only the causes of a failure.
    #[doc(hidden)]
    fn has_full_story(&self) -> bool {
        false
    }

    /// Returns a short description of the cluster, for the first line of a story.
    fn words(&self) -> String {
        match self.nodes() {
            1 => "1 node".into(),
            nodes => format!("{nodes} nodes"),
        }
    }
}

/// A cluster configuration without system-specific settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plain {
    /// The number of nodes: n1, n2, …
    pub nodes: u32,
    /// The minimum and maximum fsync latency, in microseconds.
    pub sync_us: (u64, u64),
    /// The nodes' clock settings. Nodes beyond the end of the list have perfect clocks.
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

/// An administrative operation.
pub trait AdminOperation {
    /// Returns the node that the operation refers to, if any.
    fn node(&self) -> Option<u32> {
        None
    }
}

impl AdminOperation for () {}

/// An administrative operation with its scheduled time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Wanted", deny_unknown_fields)]
pub struct ScheduledAdminOperation<W> {
    /// The time of the first attempt, in milliseconds.
    pub at_ms: u64,
    /// The operation.
    pub kind: W,
}

/// One operation of the client workload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Operation<A> {
    /// The client's number.
    pub client: u32,
    /// The delay after the client's previous operation (think time), in microseconds.
    pub after_us: u64,
    /// The node that receives the request.
    pub node: u32,
    /// The action to request.
    pub action: A,
}

/// A client action, such as a read or a write.
pub trait Action: Clone + Debug + PartialEq + Hash + Serialize + DeserializeOwned {
    /// Returns the key that the action accesses. Operations on one key are checked together.
    fn key(&self) -> &str;

    /// Returns a short name of the action and its mode, for counters and tables.
    fn name(&self) -> &'static str;

    /// Returns the value written, if checkers identify writes by their values. Validation rejects two writes of one
    /// value to the same key.
    fn unique(&self) -> Option<&str> {
        None
    }
}

/// An error from parsing a scenario.
#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    /// A syntax or validation error at a known position.
    #[error("line {line}, column {column}: {why}")]
    Text {
        /// The 1-based line.
        line: usize,
        /// The 1-based column.
        column: usize,
        /// The error message.
        why: String,
    },
    /// A validation error without a position.
    #[error(transparent)]
    Sense(#[from] ValidationError),
}

impl<C: Setup, A: Action, W: AdminOperation + Serialize + DeserializeOwned> Scenario<C, A, W> {
    /// Parses and validates a scenario in RON.
    ///
    /// # Errors
    ///
    /// Returns the syntax or validation error, with its position if known.
    pub fn parse(text: &str) -> Result<Self, ScenarioError> {
        parse_checked(text, Self::check)
    }

    /// Serializes the scenario in the format that [`Scenario::parse`] reads. Each operation and each fault has one line.
    pub fn text(&self) -> String {
        let text = layout::pretty(self, layout::DEPTH);
        let text = layout::with_list(&text, "operations", &self.operations);
        layout::with_list(&text, "faults", &self.faults)
    }

    /// Validates the scenario: the nodes and operations that it refers to must exist, and its numbers must be in range.
    ///
    /// # Errors
    ///
    /// Returns a description of the first invalid value.
    pub fn check(&self) -> Validation {
        let nodes = self.cluster.nodes();
        within("cluster.nodes", nodes, 1..=MAX_NODES)?;
        self.cluster.check(self.changes.len())?;

        let clocks = self.cluster.clocks();
        if clocks.len() > nodes as usize {
            let what = format!("cluster.clocks has {} clocks, but nodes is {nodes}", clocks.len());
            return invalid_field("cluster.clocks", what);
        }
        check_each("cluster.clocks", clocks, check_clock)?;
        range_us("cluster.sync_us", self.cluster.sync_us())?;

        check_each("network.links", &self.network.links, |(from, to, link)| {
            self.check_node_exists(*from, "a link")?;
            self.check_node_exists(*to, "a link")?;
            check_link(link)
        })?;
        check_link(&self.network.usual).map_err(|error| error.in_field("network.usual"))?;

        within("heal_at_ms", self.heal_at_ms, 0..=MAX_MS)?;
        within("converge_within_ms", self.converge_within_ms, 1_000..=MAX_MS)?;
        self.check_firings()?;

        check_each("operations", &self.operations, |operation| {
            within("an operation's client", operation.client, 0..=MAX_CLIENTS)?;
            within("an operation's after_us", operation.after_us, 0..=MAX_US)?;
            self.check_node_exists(operation.node, "an operation")
        })?;
        self.check_values()?;
        self.check_nodes()?;
        self.check_script()
    }

    /// Bounds the number of timer firings, so that the run terminates and fits in memory.
    fn check_firings(&self) -> Validation {
        let firings = self.cluster.firings_per_second().saturating_mul(self.heal_at_ms) / 1_000;
        if firings <= MAX_FIRINGS {
            return Ok(());
        }

        let what = format!(
            "timers would fire {firings} times before heal_at_ms, but the limit is {MAX_FIRINGS}; lower \
             heal_at_ms or lengthen the timer intervals"
        );
        invalid_field("heal_at_ms", what)
    }

    /// Checks that a node exists. Each administrative operation may add one node.
    pub(crate) fn check_node_exists(&self, node: u32, what: &str) -> Validation {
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
        invalid(format!("{what} refers to node {node}; valid nodes are 1 to {nodes}{joined}"))
    }

    /// Checks that written values are unique per key, so that a read identifies its write.
    fn check_values(&self) -> Validation {
        let mut written = BTreeMap::new();
        for (index, operation) in self.operations.iter().enumerate() {
            let key = operation.action.key();
            let Some(value) = operation.action.unique() else { continue };
            if let Some(before) = written.insert((key, value), index) {
                let what = format!(
                    "operations {before} and {index} both write {value:?} to {key:?}; values must be unique \
                     per key, so that a read identifies its write"
                );
                return invalid(what).map_err(|error| error.in_item("operations", index));
            }
        }
        Ok(())
    }

    fn check_nodes(&self) -> Validation {
        check_each("faults", &self.faults, |fault| {
            for node in fault.kind.nodes() {
                self.check_node_exists(node, "a fault")?;
            }
            within("a fault's at_ms", fault.at_ms, 0..=MAX_MS)?;
            within("a fault's for_ms", fault.for_ms, 0..=MAX_MS)?;
            if !fault.kind.is_basic() {
                return invalid(format!("a {} belongs in extension.faults", fault.kind.name()));
            }
            fault.kind.check(fault.at_ms * 1_000)
        })?;

        check_each("changes", &self.changes, |change| {
            within("a change's at_ms", change.at_ms, 0..=MAX_MS)?;
            change.kind.node().map_or(Ok(()), |node| self.check_node_exists(node, "a change"))
        })?;

        for sent in self.network.schedule.iter().flatten() {
            sent.fate.check().map_err(|error| error.in_field("network.schedule"))?;
        }

        if let Some(node) = self.stale {
            self.check_node_exists(node, "stale").map_err(|error| error.in_field("stale"))?;
        }
        check_each("cut_off", &self.cut_off, |node| self.check_node_exists(*node, "cut_off"))?;
        within("the number of changes", self.changes.len(), 0..=MAX_CHANGES)
            .map_err(|error| error.in_field("changes"))
    }

    fn check_script(&self) -> Validation {
        let mut invoked = BTreeSet::new();
        check_each("script", &self.script, |step| match step {
            ScriptStep::Ask(index) if *index >= self.operations.len() => {
                invalid(format!("the script invokes operation {index}, which does not exist"))
            }
            // A value identifies its write, so no operation may run twice.
            ScriptStep::Ask(index) if !invoked.insert(index) => {
                invalid(format!("the script invokes operation {index} twice"))
            }
            ScriptStep::Ask(_) => Ok(()),
            ScriptStep::Deliver(wire) | ScriptStep::Lose(wire) | ScriptStep::Double(wire) => {
                self.check_node_exists(wire.from, "the script")?;
                self.check_node_exists(wire.to, "the script")
            }
            ScriptStep::Fire(node, _) | ScriptStep::Crash(node) => {
                self.check_node_exists(*node, "the script")
            }
        })
    }
}

/// Parses RON and validates the result. An error has its position, if that is known.
pub(super) fn parse_checked<T: DeserializeOwned>(
    text: &str,
    check: fn(&T) -> Validation,
) -> Result<T, ScenarioError> {
    let text = text.trim_start_matches('\u{feff}');
    let value = ron::from_str(text).map_err(|error| ScenarioError::Text {
        line: error.span.end.line,
        column: error.span.end.col,
        why: error.code.to_string(),
    })?;

    check(&value).map_err(|invalid| match location::place(text, &invalid.path) {
        Some((line, column)) if !invalid.path.is_empty() => {
            ScenarioError::Text { line, column, why: invalid.what }
        }
        _ => ScenarioError::Sense(invalid),
    })?;
    Ok(value)
}

/// Validates each item of the field `list`, and adds the item's path to any error.
pub(super) fn check_each<'a, T>(
    list: &str,
    items: &'a [T],
    mut check: impl FnMut(&'a T) -> Validation,
) -> Validation {
    for (index, item) in items.iter().enumerate() {
        check(item).map_err(|error| error.in_item(list, index))?;
    }
    Ok(())
}

fn check_clock(clock: &ClockSpec) -> Validation {
    let max_us = i64::try_from(MAX_US).expect("one hour fits in i64");
    within("a clock's tick_us", clock.tick_us, 1..=1_000_000)?;
    within("a clock's offset_us", clock.offset_us, -max_us..=max_us)?;
    within("a clock's drift_ppm", clock.drift_ppm, -100_000..=100_000)
}

fn check_link(link: &Link) -> Validation {
    range_us("a link's latency_us", link.latency_us)?;
    thousandths("a link's", link.loss, link.duplicate, link.reorder)
}
