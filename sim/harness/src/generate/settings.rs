//! The settings of a simulation's runs, and the generation of their plans from a seed.

use std::ops::RangeInclusive;

use super::{
    role_plans::{add_roles, add_warm_up, draw_sizes, fit_to_roles, remove_faults},
    steering::Steering,
};
use crate::{
    explore::swarm,
    input::{
        clock::ClockSpec,
        fault::{Fault, FaultKind},
        fault_table::{ByDefault, FaultType, NodeKinds, Prerequisite},
        network::Network,
        scenario::{Operation, version::FileVersion},
    },
    node::{
        checks::Checks,
        scenario::{Call, Cluster, Plan, Scenario},
    },
    platform::topology::RoleSize,
    record::tally::Tally,
    util::random::Random,
};

/// The ranges of fsync latency that seeds choose from, in microseconds. Slow disks widen the window in which a crash loses
/// records.
pub(super) const SYNC_US: [(u64, u64); 3] = [(100, 1_000), (100, 10_000), (5_000, 80_000)];

/// The tick of a kernel with 250 Hz. Some runtimes poll with far shorter sleeps, which can be a third of all their calls.
const COARSE_SLEEP_US: u64 = 4_000;

/// The settings from which each seed's scenario is generated.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) nodes: RangeInclusive<u32>,
    pub(crate) clients: u32,
    pub(crate) operations: u32,
    pub(crate) load_ms: u64,
    pub(crate) warm_up_ms: u64,
    pub(crate) client_timeout_us: u64,
    pub(crate) max_latency_us: u64,
    pub(crate) disabled_faults: Vec<&'static str>,
    /// The optional faults that are on.
    pub(crate) enabled_faults: Vec<&'static str>,
    pub(crate) drift_ppm: u32,
    pub(crate) ordered_links: bool,
    pub(crate) keepalive: bool,
    pub(crate) strict_disks: bool,
    /// Whether the runs have no fault at all.
    pub(crate) is_fault_free: bool,
    pub(crate) clock_jumps: bool,
    pub(crate) message_loss: bool,
    pub(crate) message_duplication: bool,
    pub(crate) steering: Steering,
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
            ordered_links: false,
            keepalive: true,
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
pub(super) fn aimed_seed(seed: u64, round: u32) -> u64 {
    seed ^ (u64::from(round) << 40)
}

impl Settings {
    /// Generates one run of a seed. Round 0 has faults at random times, and later rounds aim them.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(crate) fn plan(&self, seed: u64, round: u32, checks: &Checks) -> Plan {
        if checks.has_programs() {
            return self.program_plan(seed, round, &Tally::default(), checks);
        }

        let plan = if round == 0 {
            self.scenario(seed, checks).into()
        } else {
            self.aimed(aimed_seed(seed, round), checks)
        };
        self.with_platform(plan)
    }

    /// Like [`plan`](Self::plan), for an aimed run of nodes that are known to use files.
    #[cfg_attr(feature = "lazy-engine", inline)]
    pub(crate) fn storage_plan(&self, seed: u64, round: u32, checks: &Checks) -> Plan {
        let mut plan = self.aimed(aimed_seed(seed, round), checks);
        self.add_file_faults(&mut plan);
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

    /// Generates the run without load or faults that shows whether programs start, and how long that takes.
    pub(crate) fn rehearsal(&self, checks: &Checks) -> Plan {
        let settings = Self { is_fault_free: true, warm_up_ms: 0, ..self.clone() };
        let mut plan = settings.plan(0, 0, checks);
        plan.operations.clear();
        plan.changes.clear();
        plan.cluster.is_rehearsal = true;
        plan.cluster.min_sleep_us = self.coarse_sleep_us();

        // A start in several steps depends on the latencies, and the warm-up must suffice for every seed.
        if checks.has_start_up() {
            plan.network.usual.latency_us.1 = self.max_latency_us;
            plan.cluster.sync_us = SYNC_US[1];
        }
        plan
    }

    /// Generates the run that measures how long the cluster needs to recover.
    pub(crate) fn probe(&self, checks: &Checks) -> Plan {
        let mut plan = Self { is_fault_free: true, ..self.clone() }.plan(0, 0, checks);
        plan.operations.clear();
        plan.cluster.is_probe = true;
        plan.cluster.min_sleep_us = self.coarse_sleep_us();
        plan
    }

    /// Returns the least length of a sleep in a run with coarse timers. A late wake-up is a short pause.
    pub(super) fn coarse_sleep_us(&self) -> u64 {
        if self.is_fault_free || !self.allows(FaultType::Pause) { 0 } else { COARSE_SLEEP_US }
    }

    /// Adds the settings that all runs share.
    pub(super) fn with_platform(&self, mut plan: Plan) -> Plan {
        plan.cluster.without_keepalive = !self.keepalive;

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
            remove_faults(&mut plan);
        }

        self.add_tasks(&mut plan);
        add_warm_up(&mut plan, self.warm_up_ms);
        fit_to_roles(&mut plan);
        plan
    }

    /// Returns whether a type of fault is on.
    pub(crate) fn allows(&self, fault: FaultType) -> bool {
        let is_among = |names: &[&str]| names.iter().any(|name| fault.is_named(name));
        let is_wanted = match fault.row().default {
            ByDefault::On => true,
            ByDefault::Off => is_among(&self.enabled_faults),
        };

        is_wanted
            && !is_among(&self.disabled_faults)
            && fault.row().prerequisites.iter().all(|prerequisite| self.meets(*prerequisite))
    }

    /// Returns whether the test has passed a fault of files to `with_fault`.
    pub(crate) fn names_file_fault(&self) -> bool {
        let mut of_files = FaultType::all().filter(|fault| fault.row().nodes == NodeKinds::Files);
        of_files.any(|fault| self.enabled_faults.iter().any(|name| fault.is_named(name)))
    }

    fn meets(&self, prerequisite: Prerequisite) -> bool {
        match prerequisite {
            Prerequisite::Fault(fault) => self.allows(fault),
            Prerequisite::AnyCrash => {
                [FaultType::Crash, FaultType::CrashAll, FaultType::CrashPoint]
                    .into_iter()
                    .any(|crash| self.allows(crash))
            }
            Prerequisite::Duplicates => self.message_duplication && !self.ordered_links,
            Prerequisite::ClockJumps => self.clock_jumps,
        }
    }

    /// Draws the nodes and the disks of a seed.
    pub(super) fn cluster(&self, seed: u64, checks: &Checks) -> Cluster {
        let mut random = Random::new(seed, "cluster");
        let default_nodes = random.random_range(self.nodes.clone());
        let sync_us = swarm::pick(&SYNC_US, &mut random);

        let roles = draw_sizes(seed, checks);
        let nodes =
            if roles.is_empty() { default_nodes } else { roles.iter().map(RoleSize::hosts).sum() };
        Cluster { roles, ..Cluster::new(nodes, sync_us, self.client_timeout_us, checks) }
    }

    /// Generates a seed's scenario, whose faults come at random times.
    pub(crate) fn scenario(&self, seed: u64, checks: &Checks) -> Scenario {
        let cluster = self.cluster(seed, checks);
        let nodes = cluster.nodes;
        let servers = cluster.layout().servers();

        // On average, half of a client's time goes to thinking, and the rest is left for the requests.
        let max_think_us =
            self.load_ms * 1_000 * u64::from(self.clients) / u64::from(self.operations.max(1));
        let mut random = Random::new(seed, "operations");
        let mut earlier = Vec::new();
        let operations = (1..=self.operations).map(|unique| {
            let client = random.random_range(0..self.clients);
            let after_us = random.random_range(0..=max_think_us.min(self.load_ms * 500));
            let node = random.random_range(1..=nodes);
            let request = (checks.spec().generate)(&earlier, &mut random, u64::from(unique));
            earlier.push(request.clone());
            Operation { client, after_us, node, action: Call(request) }
        });

        let mut scenario = Scenario {
            version: FileVersion,
            seed,
            cluster,
            network: self.network(seed, nodes),
            changes: Vec::new(),
            stale: None,
            cut_off: Vec::new(),
            operations: if checks.has_clients() { operations.collect() } else { Vec::new() },
            faults: self.faults(seed, servers),
            script: Vec::new(),
            heal_at_ms: self.load_ms,
            converge_within_ms: 10_000 + self.client_timeout_us / 1_000,
        };

        if !checks.is_plain() {
            add_roles(&mut scenario);
            scenario.faults.retain(|fault| self.allows(fault.kind.fault_type()));
        }
        scenario
    }

    fn network(&self, seed: u64, nodes: u32) -> Network {
        let mut network = swarm::network(nodes, &mut Random::new(seed, "links"));
        let links = network.links.iter_mut().map(|(_, _, link)| link);
        for link in links.chain([&mut network.usual]) {
            let (min, max) = link.latency_us;
            link.latency_us = (min.min(self.max_latency_us), max.min(self.max_latency_us));
            // On an ordered link, each loss takes all messages in flight with it.
            let divisor = if self.ordered_links { 10 } else { 1 };
            link.loss = link.loss * u32::from(self.message_loss) / divisor;
            link.duplicate *= u32::from(self.message_duplication);
        }
        network
    }

    fn faults(&self, seed: u64, nodes: u32) -> Vec<Fault> {
        let load_ms = self.load_ms;
        let random = |purpose| Random::new(seed, purpose);

        let mut faults = swarm::faults(nodes, nodes, load_ms, &mut random("faults"));
        faults.extend(swarm::crash_of_all(load_ms, &mut random("crash of all")));
        faults.extend(swarm::restarts(nodes, load_ms, &mut random("restarts")));
        faults.extend(swarm::stall(nodes, load_ms, self.client_timeout_us, &mut random("stall")));
        faults.extend(swarm::crash_point_and_long_tail(nodes, load_ms, &mut random("crash point")));
        faults.retain(|fault| self.allows(fault.kind.fault_type()));

        for fault in &mut faults {
            if let FaultKind::Storm { loss, duplicate, .. } = &mut fault.kind {
                *loss *= u32::from(self.message_loss);
                *duplicate *= u32::from(self.message_duplication);
            }
        }
        faults
    }
}
