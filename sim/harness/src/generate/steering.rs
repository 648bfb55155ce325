//! The options that shape the runs of programs, and the measurements of their rehearsal.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use sim_engine::{
    input::{
        fault_table::FaultName,
        scenario::{
            StoryStyle,
            validation::{Validation, invalid, within},
        },
    },
    platform::role_site::RoleSite,
    record::costs::Costs,
    world::site_state::Occasion,
};
use strum::VariantArray as _;

const MAX_WEIGHT: u32 = 1_000;
const MAX_LENGTH_MS: u64 = 120_000;

/// A way to take a node out of service. A test can weigh each.
#[derive(Clone, Copy, PartialEq, strum::VariantArray)]
pub enum Outage {
    /// The machine loses what it has not made durable.
    PowerFailure,
    /// The processes end at once, and the machine keeps its writes.
    Kill,
    /// The processes are requested to stop.
    GracefulStop,
    /// The node is cut off from others.
    Partition,
    /// The processes do not run.
    Pause,
}

impl From<Outage> for FaultName {
    fn from(outage: Outage) -> Self {
        match outage {
            Outage::PowerFailure => Self::Crash,
            Outage::Kill => Self::ProcessCrash,
            Outage::GracefulStop => Self::GracefulStop,
            Outage::Partition => Self::Partition,
            Outage::Pause => Self::Pause,
        }
    }
}

/// The options that shape the runs of programs, and the measurements of their rehearsal.
#[derive(Clone, Debug, Default)]
pub struct Steering {
    /// Whether each seed chooses its duration.
    pub varies_duration: bool,
    /// Whether each seed chooses its number of requests.
    pub varies_requests: bool,
    /// Whether each seed chooses its number of clients.
    pub varies_clients: bool,
    /// Whether most requests take the key or the arguments of the previous one. Each run chooses that.
    pub has_hot_values: bool,
    /// Whether a run keeps its first keys.
    pub has_fixed_keys: bool,
    /// The length of a round, if the test sets it.
    pub round_ms: Option<u64>,
    /// The lengths of outages, if the test sets them.
    pub outage_ms: Option<RangeInclusive<u64>>,
    /// The names of outages, with the weights that the test has given them.
    pub weights: Vec<(String, u32)>,
    /// The number of nodes that may lose power in one run, if that is limited.
    pub power_failure_nodes: Option<u32>,
    /// The longest time for which the rehearsal's cluster did not serve after a fault.
    pub recovery_ms: u64,
    /// The sites that the rehearsal has passed.
    pub sites: BTreeSet<RoleSite>,
    /// The length of the wake of each action, and of an outage in each role, in microseconds.
    pub wakes: BTreeMap<Occasion, u64>,
    /// The work that the programs do for each part of a run.
    pub costs: Costs,
    /// The latency of a request without faults, in microseconds.
    pub latency_us: u64,
    /// The number of requests that it can serve, one at a time, within the time limit of a final read.
    pub capacity: Option<u64>,
}

impl Steering {
    /// Returns how many times as likely the test has made a fault.
    pub fn weight(&self, fault: FaultName) -> u32 {
        self.weights.iter().rfind(|(name, _)| fault.is_named(name)).map_or(1, |(_, weight)| *weight)
    }

    pub(crate) fn action_wake_us(&self) -> u64 {
        self.longest_wake_us(|cause| matches!(cause, Occasion::Action { .. }))
    }

    /// Returns the length of the longest wake of an outage.
    pub fn outage_wake_us(&self) -> u64 {
        self.longest_wake_us(|cause| matches!(cause, Occasion::Outage(_)))
    }

    fn longest_wake_us(&self, is_wanted: fn(Occasion) -> bool) -> u64 {
        let wakes = self.wakes.iter().filter(|(cause, _)| is_wanted(**cause));
        wakes.map(|(_, length_us)| *length_us).max().unwrap_or(0)
    }

    pub(crate) fn validate(&self) -> Validation {
        let outages = || Outage::VARIANTS.iter().copied().map(FaultName::from);
        for (name, weight) in &self.weights {
            if !outages().any(|fault| fault.is_named(name)) {
                let titles = outages().map(|fault| fault.title(StoryStyle::Causes));
                let known = titles.collect::<Vec<_>>().join(", ");
                return invalid(format!(
                    "{name:?} has a weight, but the faults that take one are: {known}"
                ));
            }
            within(&format!("the weight of {name}"), *weight, 1..=MAX_WEIGHT)?;
        }

        if let Some(lengths) = &self.outage_ms {
            within("the shortest length of a fault, in ms,", *lengths.start(), 1..=MAX_LENGTH_MS)?;
            within(
                "the longest length of a fault, in ms,",
                *lengths.end(),
                *lengths.start()..=MAX_LENGTH_MS,
            )?;
        }
        within("the interval of faults, in ms,", self.round_ms.unwrap_or(100), 100..=MAX_LENGTH_MS)
    }
}
