//! The first runs of a stack, each of which has one kind of fault in one service.
//!
//! A stack gets few runs, and most of its bugs need no more than that one service goes away while its clients keep running. The
//! other runs restart several services at once, which cures a client that is stuck. So each service is first restarted alone, and
//! then cut off alone. At last each that writes files loses its power.
//!
//! Such a run has a round before, during and after its fault. The health checks have passed in its start-up, so they have used
//! the stack even if it has no workload.

use std::{cmp::Reverse, collections::BTreeSet};

use harness::policy::plans::{
    Checks, Layout, Outage, Plan, Purpose, RoleOptions, SYNC_US, aimed_seed,
};
use sim_engine::{
    input::{
        network::{Link, Network},
        plan::CodeSite,
    },
    platform::{role_site::RoleSite, topology::NodeId},
    util::random::Random,
};

use super::{
    ending,
    load::{self, FAST_LATENCY_US},
    nemesis::{Nemesis, applies},
    power_limit,
    settings::ProgramSettings,
    shape::{Opening, Shape},
    style::{Load, Style},
};

/// The ways to restart a service, of which it gets the first that the test allows. After a kill its clients get errors at once,
/// whereas a power failure looks to them like the partition that follows anyway.
const RESTARTS: [Outage; 3] = [Outage::Kill, Outage::PowerFailure, Outage::GracefulStop];

/// The number of a role's nodes that get these faults. Further replicas would only delay the other runs.
const MAX_REPLICAS: usize = 3;

/// The length of a partition, if the stack idles cheaply. It outlasts the common timeouts of five and ten seconds.
const PARTITION_US: u64 = 12_000_000;

/// The damage of a power failure is drawn, and may be none. So a service gets several, as far as a run can afford its restarts.
const MAX_POWER_FAILURES: u64 = 4;

/// The time for which it runs before each, if the stack idles cheaply. ext4 has then committed the names of new files, but not their data.
const UPTIME_US: u64 = 6_000_000;

/// The time by which some requests precede the fault: enough for their replies, but not for a periodic flush.
const LEAD_US: u64 = 40_000;

/// The requests of each round beside those that start together. They show a state that only some earlier error has left.
const SPREAD_REQUESTS: u64 = 4;

/// The least number of requests: enough that each operation of a small workload occurs before and after the fault.
const MIN_REQUESTS: u64 = 18;

#[derive(Clone, Copy)]
pub(crate) struct SingleFault {
    role: usize,
    /// The index of the node within its role.
    replica: u32,
    outage: Outage,
}

impl ProgramSettings {
    /// Returns the faults of a test's first runs, in their order. Only a stack has any.
    pub(crate) fn single_faults(&self, checks: &Checks) -> Vec<SingleFault> {
        let is_stack = checks.roles.len() > 1 && !checks.images().is_empty();
        if !is_stack || self.is_fault_free || checks.has_role_for(Purpose::Script) {
            return Vec::new();
        }

        // A fault's prerequisites do not depend on the sizes of the roles, so the layout of any seed will do.
        let cluster = self.cluster(0, checks);
        let layout = cluster.layout();
        let roles = roles_by_dependents(&layout);

        let mut faults = Vec::new();
        for outages in [&RESTARTS[..], &[Outage::Partition]] {
            for replica in (0..).take(MAX_REPLICAS) {
                for &role in
                    roles.iter().filter(|role| replica < *layout.roles[**role].sizes.start())
                {
                    let node = node_of(role, replica, &layout);
                    let is_allowed =
                        |outage: &Outage| applies((*outage).into(), node, self, &layout);
                    let outage = outages.iter().copied().find(is_allowed);
                    faults.extend(outage.map(|outage| SingleFault { role, replica, outage }));
                }
            }
        }

        for &role in roles.iter().filter(|role| self.may_write_files(**role)) {
            let outage = Outage::PowerFailure;
            let is_new = !faults.iter().any(|fault| fault.role == role && fault.outage == outage);
            if is_new && applies(outage.into(), node_of(role, 0, &layout), self, &layout) {
                faults.push(SingleFault { role, replica: 0, outage });
            }
        }
        faults
    }

    /// Returns whether the probe has seen a role change a file. A test without a workload has no probe.
    fn may_write_files(&self, role: usize) -> bool {
        let sites = &self.steering.sites;
        let is_write =
            |site: &RoleSite| site.role == role && matches!(site.site, CodeSite::File(_));
        sites.is_empty() || sites.iter().any(is_write)
    }

    /// Generates a run of a seed that has only this fault.
    pub(crate) fn single_fault_plan(
        &self,
        fault: SingleFault,
        seed: u64,
        round: u32,
        checks: &Checks,
    ) -> Plan {
        let run_seed = aimed_seed(seed, round);
        let random = &mut Random::new(run_seed, "single fault");
        let cluster = self.cluster(run_seed, checks);
        let layout = cluster.layout();

        let mut style = Style {
            load: Load::Thin,
            may_be_long: true,
            ..Style::deal(self, seed, round, &layout)
        };
        if 3 * u64::from(style.clients) > self.affordable_requests() {
            style.clients = self.clients;
        }
        let shape = self.single_fault_shape(fault.outage, &style, random);
        let sized = self.sized(&style, &shape);

        let latency_us = (self.max_latency_us.min(100), self.max_latency_us.min(FAST_LATENCY_US));
        let usual = Link { latency_us, loss: 0, duplicate: 0, reorder: 0 };
        let network = Network { usual, links: Vec::new(), schedule: None };
        let mut plan = Plan::from(sized.load(run_seed, cluster.clone(), network));
        plan.changes.clear();
        plan.cluster.sync_us = SYNC_US[0];
        plan.cluster.settled_disks = true;
        plan.cluster.min_sleep_us = self.coarse_sleep_us();
        plan.cluster.traced_lines = self.traces_lines(seed);
        self.share_boot(&mut plan, seed);

        // A connection that the fault has broken may be one of a pool, or serve only writes.
        plan.cluster.thorough_reads = true;
        plan.cluster.final_burst = self.final_burst(&style, &plan);
        plan.cluster.final_writes_above = Some(plan.operations.len() as u32);
        sized.pace_load(&mut plan, style.load, &shape, random);

        let mut nemesis = Nemesis::new(self, &layout, &style, &shape, run_seed);
        for during in shape.inner_rounds().iter().step_by(2) {
            let nodes = vec![node_of(fault.role, fault.replica, &layout)];
            nemesis.take_out(fault.outage, nodes, during.start, during.end - during.start);
        }
        plan.extension.faults = nemesis.faults;
        if let Some(max_nodes) = self.steering.power_failure_nodes {
            power_limit::enforce(&mut plan, max_nodes);
            plan.extension.faults.retain(|fault| self.allows(fault.kind.fault_name()));
        }
        load::avoid_outages(&mut plan, random);

        let mut plan = self.with_platform(plan);
        plan.cluster.short_stream_timeout = self.short_stream_timeout.unwrap_or(false);
        ending::plan_ending(&mut plan, seed + u64::from(round));
        plan
    }

    /// Returns the number of requests that cost half a boot, and that the stack can serve in time.
    fn affordable_requests(&self) -> u64 {
        let requests = self.budget() / 2 / self.steering.costs.request.max(1);
        requests.max(MIN_REQUESTS).min(self.max_backlog())
    }

    /// Returns the time for which a run can afford to let the stack idle.
    fn affordable_idle_us(&self) -> u64 {
        1_000_000 * self.budget() / self.steering.costs.idle_second.max(1)
    }

    /// Returns the number of outages in a run, and the time for which the service is up before each.
    fn repetitions(&self, outage: Outage, round_us: u64, style: &Style) -> (u64, u64) {
        if outage != Outage::PowerFailure || !self.varies_duration(style) {
            return (1, round_us);
        }
        let count =
            (self.budget() / self.steering.costs.restart.max(1)).clamp(1, MAX_POWER_FAILURES);
        (count, UPTIME_US.min(self.affordable_idle_us() / count).max(round_us))
    }

    fn single_fault_shape(&self, outage: Outage, style: &Style, random: &mut Random) -> Shape {
        let fixed_us = (!self.varies_duration(style)).then_some(self.load_ms * 1_000);
        let round_us = self.draw_round_us(style, random).min(fixed_us.unwrap_or(u64::MAX) / 3);
        let (count, uptime_us) = self.repetitions(outage, round_us, style);

        let outage_us = match self.steering.outage_ms.clone() {
            Some(lengths) => 1_000 * random.random_range(lengths),
            None if outage == Outage::Partition => {
                let wanted_us = PARTITION_US.min(self.affordable_idle_us()).max(round_us);
                wanted_us.min(self.max_length_us(style, round_us))
            }
            None => round_us,
        };

        let mut rounds = Vec::new();
        let mut times = Vec::new();
        let mut healed_us = 0;
        for _ in 0..count {
            let up = healed_us..healed_us + uptime_us;
            healed_us = fixed_us.unwrap_or(u64::MAX).min(up.end + outage_us);

            // All clients send at once: to fill the pools of connections, to leave fresh writes, and to use the pools during the fault.
            let lead_us = LEAD_US.min(round_us / 4);
            times.extend([up.start.midpoint(up.end), up.end - lead_us, up.end.midpoint(healed_us)]);
            rounds.extend([up.clone(), up.end..healed_us]);
        }

        // An outage that the test has set may fill its duration, and a round must have an instant for its requests.
        let end_us = fixed_us.unwrap_or(healed_us + round_us);
        rounds.push(healed_us.min(end_us - 1)..end_us);

        let wanted = (u64::from(style.clients) + SPREAD_REQUESTS) * times.len() as u64;
        let requests = self.request_count(style, wanted.min(self.affordable_requests()));
        let together = style.clients.min(requests / (times.len() as u32 + 1));
        let openings =
            times.into_iter().map(|at_us| Opening { at_us, requests: together }).collect();
        Shape { rounds, round_us, requests, openings }
    }
}

fn node_of(role: usize, replica: u32, layout: &Layout<'_>) -> NodeId {
    layout.topology.initial(role).start() + replica
}

/// Returns the roles under test. Those for which most others wait come first, and the one that takes the requests follows its equals.
fn roles_by_dependents(layout: &Layout<'_>) -> Vec<usize> {
    let mut roles = Vec::from_iter(0..layout.roles.len());
    roles.retain(|role| layout.roles[*role].is_under_test());
    roles.sort_by_cached_key(|&role| {
        (
            Reverse(count_dependents(&layout.roles[role], layout.roles)),
            layout.entry_role == Some(role),
        )
    });
    roles
}

/// Counts the roles that start after one, directly or through others.
fn count_dependents(role: &RoleOptions, roles: &[RoleOptions]) -> usize {
    let mut dependents = BTreeSet::new();
    let mut pending = vec![&role.name];
    while let Some(awaited) = pending.pop() {
        for other in roles.iter().filter(|other| other.duties.after.contains(awaited)) {
            if dependents.insert(&other.name) {
                pending.push(&other.name);
            }
        }
    }
    dependents.len()
}
