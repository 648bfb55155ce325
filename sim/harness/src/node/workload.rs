//! The scenarios of a node: their cluster settings and requests, and their generation from a seed.

use std::{cell::RefCell, fmt, ops::RangeInclusive};

use derive_where::derive_where;
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};

use super::{boxed_spec::BoxedRequest, checks::Checks, kernel::REVISION};
use crate::{
    explore::swarm,
    input::{
        clock::ClockSpec,
        fault::{Fault, FaultKind, FaultName},
        network::Network,
        plan::{self, PlannedKind},
        scenario::{
            self, Operation, ScenarioError, Setup,
            sense::{MAX_US, Sense, within},
            version::FileVersion,
        },
    },
    util::random::Random,
};

/// The ranges of fsync latency that seeds choose from, in microseconds. Slow disks widen the window in which a crash loses
/// records.
pub(super) const SYNC_US: [(u64, u64); 3] = [(100, 1_000), (100, 10_000), (5_000, 80_000)];

/// A scenario of a cluster of nodes.
pub(crate) type Scenario = scenario::Scenario<Cluster, Call, ()>;

/// A plan of a cluster of nodes.
pub(crate) type Plan = plan::Plan<Cluster, Call, ()>;

/// What the derived `Deserialize` of a scenario cannot pass down to its parts.
struct Parsing {
    /// The checks of the test, which know the type of its requests.
    checks: Checks,
    /// The extensions that the file enables, which apply to its requests too.
    options: ron::Options,
}

thread_local! {
    static PARSING: RefCell<Option<Parsing>> = const { RefCell::new(None) };
}

/// Parses a scenario file, and gives it the test's checks.
#[cfg_attr(feature = "lazy-engine", inline)]
pub(super) fn parse(text: &str, checks: &Checks) -> Result<Plan, ScenarioError> {
    let extensions = ron::Deserializer::from_str(text).map(|header| header.extensions());
    let options = ron::Options::default().with_default_extension(extensions.unwrap_or_default());

    PARSING.set(Some(Parsing { checks: checks.clone(), options }));
    let plan = Plan::parse(text);
    PARSING.set(None);
    plan
}

fn with_parsing<T>(read: impl FnOnce(&Parsing) -> T) -> T {
    PARSING.with_borrow(|parsing| read(parsing.as_ref().expect("only `parse` reads a plan")))
}

fn parsed_checks() -> Checks {
    with_parsing(|parsing| parsing.checks.clone())
}

/// A request, as a scenario's action.
#[derive(Clone, PartialEq, Hash, Serialize)]
#[serde(transparent)]
pub(crate) struct Call(pub(crate) BoxedRequest);

impl<'de> Deserialize<'de> for Call {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Box::<ron::value::RawValue>::deserialize(deserializer)?;
        let request = with_parsing(|it| (it.checks.spec().parse)(&it.options, text.get_ron()));
        request.map(Self).map_err(|error| D::Error::custom(error.code))
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl scenario::Action for Call {
    fn key(&self) -> &str {
        self.0.key()
    }

    fn name(&self) -> &'static str {
        "request"
    }
}

/// The cluster settings of a scenario.
#[derive(Clone, Serialize, Deserialize)]
#[derive_where(Debug, PartialEq)]
#[serde(deny_unknown_fields)]
pub(crate) struct Cluster {
    pub(crate) nodes: u32,
    /// The [revision](REVISION) of the simulated platform.
    #[serde(default)]
    pub(crate) revision: u32,
    /// Whether idle streams send no probes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) without_keepalive: bool,
    /// The minimum and maximum fsync latency, in microseconds.
    pub(crate) sync_us: (u64, u64),
    pub(crate) client_timeout_us: u64,
    /// Whether the scenario is a model's counterexample, whose nodes must see the model's clocks and random numbers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) counterexample: bool,
    /// The number of a counterexample's steps before its fair schedule, in which the random numbers vary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fair_from: Option<u64>,
    /// Whether every request needs an answer, as in the counterexample of a deadlock.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) requires_answers: bool,
    /// If the final requests include writes, as in an aimed run, the highest unique value that they must avoid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) final_writes_above: Option<u32>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) clocks: Vec<ClockSpec>,
    /// The checks are code, so the test supplies them and the file does not.
    #[serde(skip, default = "parsed_checks")]
    #[derive_where(skip)]
    pub(crate) checks: Checks,
}

impl Cluster {
    pub(crate) fn new(
        nodes: u32,
        sync_us: (u64, u64),
        client_timeout_us: u64,
        checks: &Checks,
    ) -> Self {
        Self {
            nodes,
            revision: REVISION,
            without_keepalive: false,
            sync_us,
            client_timeout_us,
            counterexample: false,
            fair_from: None,
            requires_answers: false,
            final_writes_above: None,
            clocks: Vec::new(),
            checks: checks.clone(),
        }
    }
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

    fn bounds_healed_latency(&self) -> bool {
        self.revision > 0
    }

    fn check(&self, changes: usize) -> Sense {
        within("cluster.revision", self.revision, 0..=REVISION)?;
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
    pub(crate) disabled_faults: Vec<&'static str>,
    pub(crate) drift_ppm: u32,
    pub(crate) ordered_links: bool,
    pub(crate) keepalive: bool,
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
            drift_ppm: 0,
            ordered_links: false,
            keepalive: true,
            clock_jumps: false,
            message_loss: true,
            message_duplication: true,
        }
    }
}

/// Returns the seed of the scenario of an aimed run. Each part of the scenario hashes it into a stream of its own.
fn aimed_seed(seed: u64, round: u32) -> u64 {
    seed ^ (u64::from(round) << 40)
}

impl Workload {
    /// Generates one run of a seed. Round 0 has faults at random times, and later rounds aim them.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(crate) fn plan(&self, seed: u64, round: u32, checks: &Checks) -> Plan {
        let plan = if round == 0 {
            self.scenario(seed, checks).into()
        } else {
            self.aimed(aimed_seed(seed, round), checks)
        };
        self.with_platform(plan)
    }

    /// Like [`plan`](Self::plan), for an aimed run in which an outage lasts `outage_ms`. There is none if every kind of outage
    /// is off.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(crate) fn long_plan(
        &self,
        seed: u64,
        round: u32,
        outage_ms: u64,
        checks: &Checks,
    ) -> Option<Plan> {
        Some(self.with_platform(self.long_outage(aimed_seed(seed, round), outage_ms, checks)?))
    }

    /// Adds the settings that all runs share.
    fn with_platform(&self, mut plan: Plan) -> Plan {
        plan.cluster.without_keepalive = !self.keepalive;
        if self.drift_ppm > 0 {
            let (mut random, max) = (Random::new(plan.seed, "drift"), i64::from(self.drift_ppm));
            let clock = |_| ClockSpec {
                drift_ppm: swarm::pick(&[-max, 0, max], &mut random),
                ..ClockSpec::default()
            };
            plan.cluster.clocks = (0..plan.cluster.nodes).map(clock).collect();
        }
        plan.extension.ordered_links = self.ordered_links;
        plan
    }

    /// Returns whether a kind of fault is on. A test that turns off a delay assumes a bound, which similar faults would break.
    pub(crate) fn allows(&self, name: &str) -> bool {
        let is_on = |fault: FaultName| self.allows(fault.name());
        !self.disabled_faults.iter().any(|disabled| disabled.eq_ignore_ascii_case(name))
            && match name {
                PlannedKind::CLOG => is_on(FaultName::Slow) && is_on(FaultName::LongTail),
                PlannedKind::STALLED_FSYNC => is_on(FaultName::SlowDisk),
                PlannedKind::TASK_REORDERING => is_on(FaultName::Pause),
                PlannedKind::LATE_DUPLICATE => {
                    self.message_duplication
                        && !self.ordered_links
                        && self.allows(PlannedKind::CLOG)
                }
                PlannedKind::TORN_LOG | PlannedKind::PROCESS_CRASH => {
                    [FaultName::Crash, FaultName::CrashAll, FaultName::CrashPoint]
                        .into_iter()
                        .any(is_on)
                }
                _ if name == FaultName::SlowDisk.name() => is_on(FaultName::Pause),
                _ => self.clock_jumps || name != FaultName::ClockJump.name(),
            }
    }

    /// Draws the number of nodes, which is the first draw of a seed's stream for the cluster.
    pub(super) fn cluster_size(&self, random: &mut Random) -> u32 {
        random.random_range(self.nodes.clone())
    }

    pub(super) fn scenario(&self, seed: u64, checks: &Checks) -> Scenario {
        let mut random = Random::new(seed, "cluster");
        let nodes = self.cluster_size(&mut random);
        let cluster =
            Cluster::new(nodes, swarm::pick(&SYNC_US, &mut random), self.client_timeout_us, checks);
        // On average, half of a client's time goes to thinking, and the rest is left for the requests.
        let max_think_us =
            self.load_ms * 1_000 * u64::from(self.clients) / u64::from(self.operations);
        let mut random = Random::new(seed, "operations");
        let operations = (1..=self.operations).map(|unique| Operation {
            client: random.random_range(0..self.clients),
            after_us: random.random_range(0..=max_think_us.min(self.load_ms * 500)),
            node: random.random_range(1..=nodes),
            action: Call((checks.spec().generate)(&mut random, u64::from(unique))),
        });
        Scenario {
            version: FileVersion,
            seed,
            cluster,
            network: self.network(seed, nodes),
            changes: Vec::new(),
            stale: None,
            cut_off: Vec::new(),
            operations: if checks.has_clients() { operations.collect() } else { Vec::new() },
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
            // On an ordered link, each loss takes all messages in flight with it.
            link.loss =
                link.loss * u32::from(self.message_loss) / if self.ordered_links { 10 } else { 1 };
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
        faults.retain(|fault| self.allows(fault.kind.name()));
        for fault in &mut faults {
            if let FaultKind::Storm { loss, duplicate, .. } = &mut fault.kind {
                *loss *= u32::from(self.message_loss);
                *duplicate *= u32::from(self.message_duplication);
            }
        }
        faults
    }
}
