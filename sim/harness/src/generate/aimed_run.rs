//! The generation of a node's aimed runs. Each kind of fault has a random stream of its own, so turning one off leaves the
//! others as they are.

use sim_engine::{
    explore::{
        aimed::{self, Profile},
        swarm::{pick, subset},
    },
    input::{
        fault::{FaultKind, FaultName},
        network::Link,
        plan::{Aiming, PlannedFault},
    },
    util::random::Random,
};

use super::{
    faults::add_node_faults,
    role_plans::cut_off_nodes,
    settings::{SYNC_US, Settings},
};
use crate::node::{
    checks::Checks,
    scenario::{Cluster, Plan},
};

/// The longest timer that an outage outlasts, and the longest outage, in milliseconds.
const MAX_TIMER_MS: u64 = 1 << 16;
const MAX_OUTAGE_MS: u64 = 120_000;

/// The mean times between aimed faults that runs choose from, in microseconds. Some bugs need many faults in a row, and
/// others need progress between two.
const INTERVALS_US: [u64; 4] = [100_000, 100_000, 250_000, 600_000];

/// The share of the runs without leader churn in which power fails after replies, and the mean time between two failures.
const POWER_CUT_SHARE: f64 = 0.06;
const POWER_CUT_INTERVAL_US: u64 = 500_000;

/// Chooses the length of an outage, in milliseconds, that outlasts the longest of `timers_ms` within the caps. Timeouts that
/// are counted in periods have no timer of their own, so it lasts up to several times as long.
pub(crate) fn outage_ms(
    seed: u64,
    timers_ms: impl Iterator<Item = u64>,
    affordable_ms: u64,
) -> Option<u64> {
    let limit_ms = affordable_ms.min(MAX_OUTAGE_MS);
    let timer_ms = timers_ms.filter(|timer_ms| *timer_ms <= limit_ms.min(MAX_TIMER_MS)).max()?;

    let mut random = Random::new(seed, FaultName::LongOutage.name());
    let outage_ms = timer_ms * pick(&[1, 2, 4, 8], &mut random) + random.random_range(1..1_000);
    random.random_bool(0.5).then_some(outage_ms.min(limit_ms))
}

impl Settings {
    /// Generates a run with gray failures and aimed faults.
    pub(super) fn aimed(&self, seed: u64, checks: &Checks) -> Plan {
        let mut random = Random::new(seed, "aimed run");
        let mut plan = if self.has_leader_churn(seed, checks) {
            self.leader_churn(seed, checks, &mut random)
        } else if self.allows(FaultName::Crash)
            && Random::new(seed, "power cuts").random_bool(POWER_CUT_SHARE)
        {
            self.power_cuts(seed, checks, &mut random)
        } else {
            self.of_profile(seed, checks, &mut random)
        };

        // A test with one client may assume that requests do not overlap before they time out.
        plan.extension.pipeline_after_us =
            Some(self.client_timeout_us / u64::from(self.clients.min(2)));
        plan.cluster.final_writes_above = Some(self.operations);

        add_node_faults(&mut plan, checks);

        // The generators above add faults of any kind, so this comes after all of them.
        plan.extension.faults.retain(|fault| self.allows(fault.kind.fault_name()));
        plan.extension.aimed.faults.retain(|fault| self.allows(*fault));
        plan.extension.aimed.has_hot_spots &= self.allows(FaultName::HotSpot);
        if !self.allows(FaultName::LateDuplicate) {
            plan.extension.aimed.duplicate_percent = 0;
        }

        if checks.tolerated > 0 {
            self.keep_nodes_cut_off(&mut plan, &mut random);
        }
        plan
    }

    /// Generates a run of the seed's [`Profile`], with an intensity of its own.
    fn of_profile(&self, seed: u64, checks: &Checks, random: &mut Random) -> Plan {
        let profile = Profile::of(seed);
        // Each new request repairs some of what an isolation has left half done, so such a run has fewer.
        let operations =
            self.operations.div_ceil(if profile == Profile::Isolations { 2 } else { 1 });
        let mut plan = aimed::plan(Self { operations, ..self.clone() }.scenario(seed, checks));

        if profile != Profile::Mixed || random.random_bool(0.5) {
            plan.faults.clear();
        }
        if profile != Profile::Mixed {
            self.speed_up(&mut plan, random);
        }

        let aiming = &mut plan.extension.aimed;
        aiming.interval_us = pick(&INTERVALS_US, &mut Random::new(seed, "intensity"));
        aiming.has_hot_spots = Random::new(seed, FaultName::HotSpot.name()).random_bool(0.5);
        aiming.duplicate_percent =
            pick(&[0, 0, 10, 50], &mut Random::new(seed, FaultName::LateDuplicate.name()));
        plan
    }

    /// Returns whether a run has leader churn. It finds the most where a minority has several nodes.
    fn has_leader_churn(&self, seed: u64, checks: &Checks) -> bool {
        let share = match quorum_group_size(&self.cluster(seed, checks)) {
            ..3 => 0.0,
            3..5 => 0.08,
            5.. => 0.5,
        };
        self.allows(FaultName::Partition) && Random::new(seed, "churn").random_bool(share)
    }

    /// Generates a run in which each node that gathers a quorum is at once isolated with a minority, and gets all requests and
    /// the late duplicates of earlier messages. One leader after another then logs entries that the next overwrites.
    fn leader_churn(&self, seed: u64, checks: &Checks, random: &mut Random) -> Plan {
        let settings = Self { operations: self.operations.div_ceil(3), ..self.clone() };
        let mut plan = Plan::from(settings.scenario(seed, checks));
        plan.faults.clear();
        self.speed_up(&mut plan, random);

        let minority = (quorum_group_size(&plan.cluster) - 1) / 2;
        plan.extension.aimed = Aiming {
            faults: vec![FaultName::Partition],
            hit_percent: 100,
            targets_broadcasts: true,
            interval_us: INTERVALS_US[0],
            companions: minority - 1,
            has_hot_spots: true,
            duplicate_percent: 80,
            ..Aiming::default()
        };
        plan
    }

    /// Generates a run in which power fails right after replies. Its disks are slower than its network, so that a reply can
    /// overtake an fsync.
    fn power_cuts(&self, seed: u64, checks: &Checks, random: &mut Random) -> Plan {
        let mut plan = Plan::from(self.scenario(seed, checks));
        plan.faults.clear();
        self.speed_up(&mut plan, random);
        let (_, max_latency_us) = &mut plan.network.usual.latency_us;
        *max_latency_us = self.max_latency_us.min(1_000);
        plan.cluster.sync_us = SYNC_US[1];

        plan.extension.aimed = Aiming {
            faults: vec![FaultName::Crash, FaultName::Partition],
            interval_us: POWER_CUT_INTERVAL_US,
            has_hot_spots: true,
            cuts_power: true,
            ..Aiming::default()
        };
        plan
    }

    /// Generates a run whose only fault is an outage of some nodes, with the usual duration of load around it.
    pub(super) fn long_outage(&self, seed: u64, outage_ms: u64, checks: &Checks) -> Option<Plan> {
        let mut random = Random::new(seed, FaultName::LongOutage.name());
        let settings = Self { load_ms: self.load_ms + outage_ms, ..self.clone() };
        let mut plan = Plan::from(settings.scenario(seed, checks));
        plan.faults.clear();
        self.speed_up(&mut plan, &mut random);
        plan.cluster.final_writes_above = Some(self.operations);

        let all: Vec<u32> = (1..=plan.cluster.layout().servers()).collect();
        let node = pick(&all, &mut random);
        let mut kinds = vec![
            FaultKind::Partition(subset(&all, &mut random)),
            FaultKind::Partition(vec![node]),
            FaultKind::Crash(vec![node]),
            FaultKind::Pause(node),
        ];
        kinds.retain(|kind| self.allows(kind.fault_name()));
        if kinds.is_empty() {
            return None;
        }

        let at_us = random.random_range(0..self.load_ms * 1_000);
        let kind = pick(&kinds, &mut random);
        Some(plan.with_fault(PlannedFault::new(at_us, outage_ms * 1_000, kind)))
    }

    /// Makes the cluster quick enough to get from one rare step to the next.
    fn speed_up(&self, plan: &mut Plan, random: &mut Random) {
        let latency_us = (self.max_latency_us.min(100), self.max_latency_us.min(10_000));
        plan.network.usual = Link { latency_us, loss: 0, ..plan.network.usual };
        plan.network.links.clear();
        plan.cluster.sync_us = pick(&SYNC_US[..2], random);
    }

    /// Keeps some nodes down or cut off after healing.
    pub fn keep_nodes_cut_off(&self, plan: &mut Plan, random: &mut Random) {
        plan.cut_off = cut_off_nodes(&plan.cluster.layout(), random);
        plan.extension.cut_off_is_down = self.allows(FaultName::Crash)
            && (random.random_bool(0.5) || !self.allows(FaultName::Partition));
    }
}

/// Returns the number of nodes among which quorums are most likely formed.
fn quorum_group_size(cluster: &Cluster) -> u32 {
    let layout = cluster.layout();
    layout.topology.0[layout.main_role()].nodes
}
