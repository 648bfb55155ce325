//! Plans: scenarios with gray failures, aimed faults and ordered links. Scenario format 2 stores them.

mod fault;
mod saved_run;
mod stored_kind;

use std::ops::{Deref, DerefMut, Range, RangeInclusive};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use self::fault::Conditions;
pub use self::fault::PlannedFault;
pub use self::saved_run::FileHashes;
pub use self::saved_run::SavedRun;
pub use super::site::CodeSite;
pub use super::site::Meanwhile;
pub use super::site::SiteEffect;
pub use super::site::SiteFault;
pub use super::site::ThreadSites;
use super::{
    fault::{FaultKind, FaultName},
    network::Sent,
    scenario::{
        Action, AdminOperation, Scenario, ScenarioError, Setup, check_each, layout, location,
        parse_checked,
        validation::{MAX_US, Validation, invalid_field, within},
    },
};

/// The version of the file format.
const VERSION: u32 = 2;
/// The maximum number of planned faults.
pub(crate) const MAX_FAULTS: usize = 100_000;

/// The complete input of a run: a [`Scenario`], to which it dereferences, and what a scenario cannot express.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan<C, A, W> {
    version: u32,
    pub scenario: Scenario<C, A, W>,
    #[serde(default)]
    pub extension: Extension,
}

/// What a plan adds to its scenario.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Extension {
    pub faults: Vec<PlannedFault>,
    /// The fates that replace those which the network draws, until it heals. A schedule takes precedence.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fates: Vec<Sent>,
    /// Whether links behave like TCP connections.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ordered_links: bool,
    /// Whether the scenario's `cut_off` nodes are also down.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cut_off_is_down: bool,
    /// If set, a client sends its next request after this many microseconds without a reply, and its timeouts count from
    /// healing. A late reply is often the only evidence of what a node did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pipeline_after_us: Option<u64>,
    /// Whether the `after_us` of an operation counts from the start of the run, so that the load is steady. It still waits for
    /// its client's previous one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub paced: bool,
    /// The run that a scenario of programs was saved from, and the files of the host that it has read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saved_run: Option<SavedRun>,
    #[serde(skip_serializing_if = "FileHashes::is_empty")]
    pub host_files: FileHashes,
    /// A file stores the faults that the run chose instead.
    #[serde(skip)]
    pub aimed: Aiming,
}

/// How a run aims faults at rare steps. The default aims none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Aiming {
    pub faults: Vec<FaultName>,
    /// The chance that a kind of step is a target, and that a rare step of such a kind is hit.
    pub target_percent: u32,
    pub hit_percent: u32,
    /// Whether the targets are instead the steps in which a message makes a node send to all others, as a quorum does.
    pub targets_broadcasts: bool,
    /// The mean time between faults beyond an initial burst, in microseconds.
    pub interval_us: u64,
    /// The number of other nodes that an isolated node takes along.
    pub companions: u32,
    /// Whether a node gets all requests after a rare step in which a message makes it send to all others.
    pub has_hot_spots: bool,
    /// Whether the nodes with unsynced entries lose power right after some replies.
    pub cuts_power: bool,
    /// The chance that a rare step of a node brings it copies of earlier rare messages.
    pub duplicate_percent: u32,
    /// The time before which no fault is aimed, in microseconds.
    pub from_us: u64,
    /// The nodes that matter, if the cluster has several roles.
    pub scope: Option<AimScope>,
    /// The nodes at whose file operations crashes are aimed, and how.
    pub file_nodes: Vec<u32>,
    pub files: FileAiming,
}

/// How a run aims crashes at file operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileAiming {
    /// The chance that the first crash point of a kind is hit, and that a hit kills only the process.
    pub hit_percent: u32,
    pub kill_percent: u32,
    /// The mean time between crashes beyond an initial burst, in microseconds.
    pub interval_us: u64,
}

/// The parts of a cluster with several roles that aiming tells apart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AimScope {
    /// The number of nodes at which faults are aimed. They are the first.
    pub servers: u32,
    /// The nodes among which quorums are formed.
    pub group: RangeInclusive<u32>,
    pub clients: Range<u32>,
}

impl Aiming {
    pub fn is_active(&self) -> bool {
        !self.faults.is_empty()
            || self.duplicate_percent > 0
            || self.has_hot_spots
            || !self.file_nodes.is_empty()
    }
}

impl<C, A, W> From<Scenario<C, A, W>> for Plan<C, A, W> {
    fn from(scenario: Scenario<C, A, W>) -> Self {
        Self { version: VERSION, scenario, extension: Extension::default() }
    }
}

impl<C, A, W> Deref for Plan<C, A, W> {
    type Target = Scenario<C, A, W>;

    fn deref(&self) -> &Self::Target {
        &self.scenario
    }
}

impl<C, A, W> DerefMut for Plan<C, A, W> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.scenario
    }
}

impl<C, A, W> Plan<C, A, W> {
    /// Adds a fault.
    #[must_use]
    pub fn with_fault(mut self, fault: PlannedFault) -> Self {
        self.extension.faults.push(fault);
        self
    }

    /// Makes links deliver in order and at most once. A message is then lost only with its connection, which both ends
    /// learn through [`System::disconnected`](crate::low_level::system::System::disconnected).
    #[must_use]
    pub fn with_ordered_links(mut self) -> Self {
        self.extension.ordered_links = true;
        self
    }

    /// Returns this plan with another scenario.
    pub fn with_scenario<D>(&self, scenario: Scenario<D, A, W>) -> Plan<D, A, W> {
        Plan { extension: self.extension.clone(), ..scenario.into() }
    }

    /// Returns the faults beyond those of the scenario.
    pub fn planned_faults(&self) -> &[PlannedFault] {
        &self.extension.faults
    }

    /// Returns whether the plan adds anything to its scenario.
    pub fn is_extended(&self) -> bool {
        self.extension != Extension::default()
    }
}

impl<C: Setup, A: Action, W: AdminOperation + Serialize + DeserializeOwned> Plan<C, A, W> {
    /// Parses and validates a scenario file of format 1 or 2.
    ///
    /// # Errors
    ///
    /// Returns the syntax or validation error, with its position if known.
    pub fn parse(text: &str) -> Result<Self, ScenarioError> {
        match location::number(text, "version") {
            None | Some(1) => Scenario::parse(text).map(Self::from),
            Some(version) => {
                check_version(version)?;
                parse_checked(text, Self::check)
            }
        }
    }

    /// Serializes the plan, in format 1 if its scenario is all there is. To include the faults that a run aims, first
    /// call [`pinned`](crate::low_level::run::pinned).
    pub fn text(&self) -> String {
        if !self.is_extended() {
            return self.scenario.text();
        }
        layout::pretty(self, layout::DEPTH)
    }

    /// Validates the plan: the nodes that it refers to must exist, and its numbers must be in range.
    ///
    /// # Errors
    ///
    /// Returns a description of the first invalid value.
    pub fn check(&self) -> Validation {
        check_version(self.version)?;
        self.scenario.check().map_err(|error| error.in_field("scenario"))?;

        let pipeline_after_us = self.extension.pipeline_after_us.unwrap_or(1);
        within("extension.pipeline_after_us", pipeline_after_us, 1..=MAX_US)?;
        check_each("extension.fates", &self.extension.fates, |sent| sent.fate.check())?;

        within("the number of faults", self.extension.faults.len(), 0..=MAX_FAULTS)?;
        check_each("extension.faults", &self.extension.faults, |fault| {
            for node in fault.kind.nodes() {
                self.check_node_exists(node, "a fault")?;
            }
            if let FaultKind::AtSite(fault) = &fault.kind {
                fault
                    .further_nodes()
                    .try_for_each(|node| self.check_node_exists(node, "a fault"))?;
            }
            fault.check()
        })
    }
}

fn check_version(version: u32) -> Validation {
    if version == VERSION {
        return Ok(());
    }
    let message = format!(
        "the file has version {version}, but this program reads versions 1 to {VERSION}: replay it with the program that wrote it"
    );
    invalid_field("version", message)
}
