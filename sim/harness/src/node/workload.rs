//! The scenarios of a [`Node`]: their cluster settings and requests, and their generation from a seed.

use std::{fmt, ops::RangeInclusive};

use derive_where::derive_where;
use serde::{Deserialize, Serialize};

use super::{checks::Checks, interface::Node};
use crate::{
    check::spec::Spec,
    explore::swarm,
    input::{
        clock::ClockSpec,
        fault::{Fault, FaultKind, FaultName},
        network::Network,
        scenario::{
            self, Operation, Setup,
            sense::{MAX_US, Sense, within},
            version::FileVersion,
        },
    },
    util::random::Random,
};

/// The ranges of fsync latency that seeds choose from, in microseconds. Slow disks widen the window in which a crash loses
/// records.
const SYNC_US: [(u64, u64); 3] = [(100, 1_000), (100, 10_000), (5_000, 80_000)];

/// A scenario of the node `N`.
pub(crate) type Scenario<N> = scenario::Scenario<Cluster<N>, Call<<N as Node>::Spec>, ()>;

/// A request, as a scenario's action.
#[derive(Serialize, Deserialize)]
#[derive_where(Clone, PartialEq, Hash)]
#[serde(transparent, bound = "")]
pub(crate) struct Call<S: Spec>(pub(crate) S::Request);

impl<S: Spec> fmt::Debug for Call<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<S: Spec> scenario::Action for Call<S> {
    fn key(&self) -> &str {
        S::key(&self.0)
    }

    fn name(&self) -> &'static str {
        "request"
    }
}

/// The cluster settings of a scenario.
#[derive(Serialize, Deserialize)]
#[derive_where(Clone, Debug, PartialEq)]
#[serde(deny_unknown_fields, bound = "")]
pub(crate) struct Cluster<N> {
    pub(crate) nodes: u32,
    /// The minimum and maximum fsync latency, in microseconds.
    pub(crate) sync_us: (u64, u64),
    pub(crate) client_timeout_us: u64,
    /// Whether the scenario is a model's counterexample, whose nodes must see the model's clocks and random numbers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) counterexample: bool,
    /// The checks are code, so the test supplies them and the file does not.
    #[serde(skip)]
    #[derive_where(skip)]
    pub(crate) checks: Checks<N>,
}

impl<N> Setup for Cluster<N> {
    fn nodes(&self) -> u32 {
        self.nodes
    }

    fn clocks(&self) -> &[ClockSpec] {
        &[]
    }

    fn sync_us(&self) -> (u64, u64) {
        self.sync_us
    }

    fn check(&self, changes: usize) -> Sense {
        within("the number of changes", changes, 0..=0)?;
        within("cluster.client_timeout_us", self.client_timeout_us, 1..=MAX_US)
    }
}

/// The settings from which each seed's scenario is generated.
#[derive(Clone, Debug)]
pub(crate) struct Workload {
    pub(crate) nodes: RangeInclusive<u32>,
    pub(crate) clients: u32,
    pub(crate) operations: u32,
    pub(crate) load_ms: u64,
    pub(crate) client_timeout_us: u64,
    pub(crate) max_latency_us: u64,
    pub(crate) disabled_faults: Vec<FaultName>,
    pub(crate) clock_jumps: bool,
    pub(crate) message_loss: bool,
    pub(crate) message_duplication: bool,
}

impl Default for Workload {
    fn default() -> Self {
        Self {
            nodes: 3..=3,
            clients: 4,
            operations: 120,
            load_ms: 4_000,
            client_timeout_us: 500_000,
            max_latency_us: 50_000,
            disabled_faults: Vec::new(),
            clock_jumps: false,
            message_loss: true,
            message_duplication: true,
        }
    }
}

impl Workload {
    /// Generates the scenario of a seed.
    pub(crate) fn scenario<N: Node>(&self, seed: u64, checks: &Checks<N>) -> Scenario<N> {
        let mut random = Random::new(seed, "cluster");
        let nodes = random.random_range(self.nodes.clone());
        let cluster = Cluster {
            nodes,
            sync_us: swarm::pick(&SYNC_US, &mut random),
            client_timeout_us: self.client_timeout_us,
            counterexample: false,
            checks: checks.clone(),
        };
        // On average, half of a client's time goes to thinking, and the rest is left for the requests.
        let max_think_us =
            self.load_ms * 1_000 * u64::from(self.clients) / u64::from(self.operations);
        let mut random = Random::new(seed, "operations");
        let operations = (1..=self.operations).map(|unique| Operation {
            client: random.random_range(0..self.clients),
            after_us: random.random_range(0..=max_think_us.min(self.load_ms * 500)),
            node: random.random_range(1..=nodes),
            action: Call(N::Spec::generate(&mut random, u64::from(unique))),
        });
        Scenario {
            version: FileVersion,
            seed,
            cluster,
            network: self.network(seed, nodes),
            changes: Vec::new(),
            stale: None,
            cut_off: Vec::new(),
            operations: operations.collect(),
            faults: self.faults(seed, nodes),
            script: Vec::new(),
            heal_at_ms: self.load_ms,
            converge_within_ms: 10_000 + self.client_timeout_us / 1_000,
        }
    }

    fn network(&self, seed: u64, nodes: u32) -> Network {
        let mut network = swarm::network(nodes, &mut Random::new(seed, "links"));
        let links = network.links.iter_mut().map(|(_, _, link)| link);
        for link in links.chain([&mut network.usual]) {
            let (min, max) = link.latency_us;
            link.latency_us = (min.min(self.max_latency_us), max.min(self.max_latency_us));
            link.loss *= u32::from(self.message_loss);
            link.duplicate *= u32::from(self.message_duplication);
        }
        network
    }

    fn faults(&self, seed: u64, nodes: u32) -> Vec<Fault> {
        let (load_ms, random) = (self.load_ms, |purpose| Random::new(seed, purpose));
        let mut faults = swarm::faults(nodes, nodes, load_ms, &mut random("faults"));
        faults.extend(swarm::crash_of_all(load_ms, &mut random("crash of all")));
        faults.extend(swarm::restarts(nodes, load_ms, &mut random("restarts")));
        faults.extend(swarm::stall(nodes, load_ms, self.client_timeout_us, &mut random("stall")));
        faults.extend(swarm::crash_point_and_long_tail(nodes, load_ms, &mut random("crash point")));
        faults.retain(|fault| {
            let name = FaultName::from(&fault.kind);
            !self.disabled_faults.contains(&name)
                && (self.clock_jumps || name != FaultName::ClockJump)
        });
        for fault in &mut faults {
            if let FaultKind::Storm { loss, duplicate, .. } = &mut fault.kind {
                *loss *= u32::from(self.message_loss);
                *duplicate *= u32::from(self.message_duplication);
            }
        }
        faults
    }
}
