//! The settings of a simulation's runs, and the generation of their plans from a seed.

use std::ops::RangeInclusive;

use sim_engine::{
    explore::swarm,
    input::{
        clock::ClockSpec,
        date::Date,
        fault::{Fault, FaultKind},
        fault_table::{ByDefault, FaultName, NodeKinds, Prerequisite},
        network::{Link, Network},
        scenario::{Operation, version::FileVersion},
    },
    platform::topology::RoleSize,
    util::random::Random,
};

use super::{
    role_plans::{
        add_client_faults, add_roles, add_warm_up, draw_sizes, fit_to_roles, remove_faults,
    },
    steering::Steering,
};
use crate::node::{
    checks::Checks,
    role::Purpose,
    scenario::{Call, Cluster, Plan, Scenario},
};

/// The ranges of fsync latency that seeds choose from, in microseconds. Slow disks widen the window in which a crash loses
/// records.
pub const SYNC_US: [(u64, u64); 3] = [(100, 1_000), (100, 10_000), (5_000, 80_000)];

/// The share of the runs in which streams fail after a short silence. Few outages outlast the timeout of Linux, so only these
/// runs test what a system does when a connection times out.
const SHORT_TIMEOUT_SHARE: f64 = 0.125;

/// The share of the requests that follow the previous one, in a run with hot values.
const HOT_SHARE: f64 = 0.75;

/// The settings from which each seed's scenario is generated.
#[derive(Clone, Debug)]
pub struct Settings {
    pub(crate) nodes: RangeInclusive<u32>,
    /// The number of clients.
    pub clients: u32,
    /// The number of requests in a run.
    pub operations: u32,
    /// The duration of the requests and the faults.
    pub load_ms: u64,
    /// The time before those begin.
    pub warm_up_ms: u64,
    pub(crate) client_timeout_us: u64,
    /// The maximum latency of a link.
    pub max_latency_us: u64,
    pub(crate) disabled_faults: Vec<FaultName>,
    /// The optional faults that are on.
    pub(crate) enabled_faults: Vec<FaultName>,
    pub(crate) drift_ppm: u32,
    /// The day on which the runs of programs start.
    pub date: Option<Date>,
    pub(crate) ordered_links: bool,
    pub(crate) keepalive: bool,
    /// Whether all runs have the short timeout of streams, or none, if the test has chosen.
    pub short_stream_timeout: Option<bool>,
    pub(crate) strict_disks: bool,
    /// Whether the runs have no fault at all.
    pub is_fault_free: bool,
    pub(crate) clock_jumps: bool,
    /// Whether links may lose messages.
    pub message_loss: bool,
    /// Whether links may duplicate messages.
    pub message_duplication: bool,
    /// The options and the measurements that only programs have.
    pub steering: Steering,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            nodes: 3..=3,
            clients: 4,
            operations: 120,
            load_ms: 4_000,
            warm_up_ms: 0,
            client_timeout_us: 500_000,
            max_latency_us: 50_000,
            disabled_faults: Vec::new(),
            enabled_faults: Vec::new(),
            drift_ppm: 0,
            date: None,
            ordered_links: false,
            keepalive: true,
            short_stream_timeout: None,
            strict_disks: true,
            is_fault_free: false,
            clock_jumps: false,
            message_loss: true,
            message_duplication: true,
            steering: Steering::default(),
        }
    }
}

/// Returns the seed of the scenario of an aimed run. Each part of the scenario hashes it into a stream of its own.
pub fn aimed_seed(seed: u64, round: u32) -> u64 {
    seed ^ (u64::from(round) << 40)
}

impl Settings {
    /// Generates one run of a seed of state machines or services. Round 0 has faults at random times, and later rounds aim them.
    pub fn plan(&self, seed: u64, round: u32, checks: &Checks) -> Plan {
        let plan = if round == 0 {
            self.scenario(seed, checks).into()
        } else {
            self.aimed(aimed_seed(seed, round), checks)
        };
        self.with_platform(plan)
    }

    /// Like [`plan`](Self::plan), for an aimed run of nodes that are known to use files.
    pub(crate) fn storage_plan(&self, seed: u64, round: u32, checks: &Checks) -> Plan {
        let mut plan = self.aimed(aimed_seed(seed, round), checks);
        self.add_file_faults(&mut plan);
        self.with_platform(plan)
    }

    /// Like [`plan`](Self::plan), for an aimed run in which an outage lasts `outage_ms`. There is none if every kind of outage
    /// is off.
    pub(crate) fn long_plan(
        &self,
        seed: u64,
        round: u32,
        outage_ms: u64,
        checks: &Checks,
    ) -> Option<Plan> {
        Some(self.with_platform(self.long_outage(aimed_seed(seed, round), outage_ms, checks)?))
    }

    fn with_platform(&self, mut plan: Plan) -> Plan {
        self.add_platform(&mut plan);
        self.finish(plan)
    }

    /// Adds the settings that all runs share.
    pub fn add_platform(&self, plan: &mut Plan) {
        plan.cluster.without_keepalive = !self.keepalive;
        plan.cluster.short_stream_timeout = self.has_short_stream_timeout(plan);

        if self.drift_ppm > 0 {
            let mut random = Random::new(plan.seed, "drift");
            let max = i64::from(self.drift_ppm);
            let clock = |_| ClockSpec {
                drift_ppm: swarm::pick(&[-max, 0, max], &mut random),
                ..ClockSpec::default()
            };
            plan.cluster.clocks = (0..plan.cluster.nodes).map(clock).collect();
        }

        plan.extension.ordered_links = self.ordered_links;
        plan.cluster.draws_fault_points =
            plan.cluster.checks.roles.iter().any(|role| role.program.is_none());
        plan.cluster.ordered_disks = !self.strict_disks;

        if self.is_fault_free {
            remove_faults(plan);
        }
    }

    /// Puts the warm-up before a complete plan, and fits its faults to the roles.
    pub fn finish(&self, mut plan: Plan) -> Plan {
        add_warm_up(&mut plan, self.warm_up_ms);
        fit_to_roles(&mut plan);
        plan
    }

    /// Returns whether a run has the short timeout, which breaks streams as a reset does.
    fn has_short_stream_timeout(&self, plan: &Plan) -> bool {
        let checks = &plan.cluster.checks;
        self.short_stream_timeout.unwrap_or_else(|| {
            // A script may wait for a stream to fail, and its limit is shorter than the timeouts of Linux.
            checks.has_role_for(Purpose::Script)
                || self.allows(FaultName::StreamReset)
                    && checks.may_get(FaultName::StreamReset)
                    && !self.is_fault_free
                    && Random::new(plan.seed, "stream timeout").random_bool(SHORT_TIMEOUT_SHARE)
        })
    }

    /// Returns whether a type of fault is on.
    pub fn allows(&self, fault: FaultName) -> bool {
        (fault.row().default == ByDefault::On || self.enabled_faults.contains(&fault))
            && !self.disabled_faults.contains(&fault)
            && fault.row().prerequisites.iter().all(|prerequisite| self.meets(*prerequisite))
    }

    /// Returns whether the test has passed a fault of files to `with_fault`.
    pub(crate) fn names_file_fault(&self) -> bool {
        self.enabled_faults.iter().any(|fault| fault.row().nodes == NodeKinds::Files)
    }

    fn meets(&self, prerequisite: Prerequisite) -> bool {
        match prerequisite {
            Prerequisite::Fault(fault) => self.allows(fault),
            Prerequisite::AnyCrash => {
                [FaultName::Crash, FaultName::CrashAll, FaultName::CrashPoint]
                    .into_iter()
                    .any(|crash| self.allows(crash))
            }
            Prerequisite::Duplicates => self.message_duplication && !self.ordered_links,
            Prerequisite::ClockJumps => self.clock_jumps,
        }
    }

    /// Draws the nodes, the disks and the time of day of a seed.
    pub fn cluster(&self, seed: u64, checks: &Checks) -> Cluster {
        let mut random = Random::new(seed, "cluster");
        let default_nodes = random.random_range(self.nodes.clone());
        let sync_us = swarm::pick(&SYNC_US, &mut random);

        let roles = draw_sizes(seed, checks);
        let nodes =
            if roles.is_empty() { default_nodes } else { roles.iter().map(RoleSize::hosts).sum() };
        let mut cluster =
            Cluster { roles, ..Cluster::new(nodes, sync_us, self.client_timeout_us, checks) };
        cluster.start_on(self.date, seed);
        cluster
    }

    /// Generates a seed's scenario, whose faults come at random times.
    pub(crate) fn scenario(&self, seed: u64, checks: &Checks) -> Scenario {
        let cluster = self.cluster(seed, checks);
        let network = self.network(seed, cluster.nodes);
        let mut scenario = self.load(seed, cluster, network);

        scenario.faults = self.faults(seed, scenario.cluster.layout().servers());
        add_client_faults(&mut scenario);
        scenario.faults.retain(|fault| self.allows(fault.kind.fault_name()));
        scenario
    }

    /// Generates a seed's requests and administrative steps, as a scenario without faults.
    pub fn load(&self, seed: u64, cluster: Cluster, network: Network) -> Scenario {
        let checks = &cluster.checks;

        // On average, half of a client's time goes to thinking, and the rest is left for the requests.
        let max_think_us =
            self.load_ms * 1_000 * u64::from(self.clients) / u64::from(self.operations.max(1));
        let mut random = Random::new(seed, "operations");
        let mut earlier = Vec::new();
        let operations = (1..=self.operations).map(|unique| {
            let client = random.random_range(0..self.clients);
            let after_us = random.random_range(0..=max_think_us.min(self.load_ms * 500));
            let node = random.random_range(1..=cluster.nodes);
            let mut request = (checks.spec().generate)(&earlier, &mut random, u64::from(unique));
            if let Some(previous) = earlier.last().filter(|_| self.steering.has_hot_values)
                && random.random_bool(HOT_SHARE)
            {
                request = (checks.spec().follow)(request, previous, &mut random, u64::from(unique));
            }
            earlier.push(request.clone());
            Operation { client, after_us, node, action: Call(request) }
        });
        let operations = if checks.has_clients() { operations.collect() } else { Vec::new() };

        let mut scenario = Scenario {
            version: FileVersion,
            seed,
            cluster,
            network,
            changes: Vec::new(),
            stale: None,
            cut_off: Vec::new(),
            operations,
            faults: Vec::new(),
            script: Vec::new(),
            heal_at_ms: self.load_ms,
            converge_within_ms: 10_000 + self.client_timeout_us / 1_000,
        };
        if !scenario.cluster.checks.is_plain() {
            add_roles(&mut scenario);
        }
        scenario
    }

    fn network(&self, seed: u64, nodes: u32) -> Network {
        let mut network = swarm::network(nodes, &mut Random::new(seed, "links"));
        let links = network.links.iter_mut().map(|(_, _, link)| link);
        for link in links.chain([&mut network.usual]) {
            self.restrict_link(link);
        }
        network
    }

    /// Keeps a link within the test's limits on latency, loss and duplicates.
    pub fn restrict_link(&self, link: &mut Link) {
        let (min, max) = link.latency_us;
        link.latency_us = (min.min(self.max_latency_us), max.min(self.max_latency_us));
        // On an ordered link, each loss takes all messages in flight with it.
        let divisor = if self.ordered_links { 10 } else { 1 };
        link.loss = link.loss * u32::from(self.message_loss) / divisor;
        link.duplicate *= u32::from(self.message_duplication);
    }

    fn faults(&self, seed: u64, nodes: u32) -> Vec<Fault> {
        let load_ms = self.load_ms;
        let random = |purpose| Random::new(seed, purpose);

        let mut faults = swarm::faults(nodes, nodes, load_ms, &mut random("faults"));
        faults.extend(swarm::crash_of_all(load_ms, &mut random("crash of all")));
        faults.extend(swarm::restarts(nodes, load_ms, &mut random("restarts")));
        faults.extend(swarm::stall(nodes, load_ms, self.client_timeout_us, &mut random("stall")));
        faults.extend(swarm::crash_point_and_long_tail(nodes, load_ms, &mut random("crash point")));
        faults.retain(|fault| self.allows(fault.kind.fault_name()));

        for fault in &mut faults {
            if let FaultKind::Storm { loss, duplicate, .. } = &mut fault.kind {
                *loss *= u32::from(self.message_loss);
                *duplicate *= u32::from(self.message_duplication);
            }
        }
        faults
    }
}
