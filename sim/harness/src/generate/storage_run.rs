//! The aimed runs of nodes that use files: crashes between file operations, kills, and the disk faults that a test asks for.

use sim_engine::{
    explore::swarm::pick,
    input::{
        fault::FaultKind,
        fault_table::{FaultName, OnLoneNode},
        plan::{Aiming, FileAiming, PlannedFault},
    },
    util::random::Random,
};

use super::{
    faults::{Source, source},
    settings::Settings,
};
use crate::node::{role::Purpose, scenario::Plan};

/// The chances that the first crash point of a kind is hit. Some bugs need several crashes, and others progress between two.
const HIT_PERCENTS: [u32; 4] = [5, 15, 30, 60];
/// The chances that a crash kills only the process.
const KILL_PERCENTS: [u32; 3] = [0, 20, 50];
/// The mean time between crashes of a node that is alone, and of one whose cluster must recover, in microseconds.
const ALONE_INTERVAL_US: u64 = 60_000;
const CLUSTER_INTERVAL_US: u64 = 1_000_000;
/// The share of a cluster's aimed runs that have crash points, and of all that have an optional fault.
const CLUSTER_SHARE: f64 = 0.5;
const OPTIONAL_SHARE: f64 = 0.5;
/// The maximum number of optional faults of one kind in a run.
const MAX_OPTIONAL: u32 = 3;

impl Settings {
    /// Adds the faults of files to an aimed run. For a single node they replace those of the network.
    pub(super) fn add_file_faults(&self, plan: &mut Plan) {
        let mut random = Random::new(plan.seed, "file faults");
        let layout = plan.cluster.layout();
        let is_alone = plan.cluster.nodes == 1;
        let nodes: Vec<u32> =
            layout.hosts_for(Purpose::Server).filter(|node| layout.may_crash(*node)).collect();
        if nodes.is_empty() {
            return;
        }

        if is_alone {
            self.keep_only_crashes(plan, &mut random);
        }

        if self.allows(FaultName::FileCrashPoint) && (is_alone || random.random_bool(CLUSTER_SHARE))
        {
            let kill_percent = pick(&KILL_PERCENTS, &mut random);
            plan.extension.aimed.file_nodes.clone_from(&nodes);
            plan.extension.aimed.files = FileAiming {
                hit_percent: pick(&HIT_PERCENTS, &mut random),
                kill_percent: kill_percent * u32::from(self.allows(FaultName::ProcessCrash)),
                interval_us: if is_alone { ALONE_INTERVAL_US } else { CLUSTER_INTERVAL_US },
            };
        }

        self.add_optional_faults(plan, &nodes);
    }

    /// Replaces the faults of a single node with brief crashes, some of which are followed by one in the recovery.
    fn keep_only_crashes(&self, plan: &mut Plan, random: &mut Random) {
        plan.faults.clear();
        plan.extension
            .faults
            .retain(|fault| fault.kind.fault_name().row().alone == OnLoneNode::Kept);
        plan.extension.aimed = Aiming::default();

        for _ in 0..random.random_range(1..=4_u32) {
            let at_us = random.random_range(0..plan.heal_at_ms * 1_000);
            let mut kinds = vec![FaultKind::Crash(vec![1])];
            if random.random_bool(0.3) {
                // A crash that begins while this fault is active kills only the process.
                kinds.insert(0, FaultKind::ProcessCrash(1));
            }
            for kind in kinds.into_iter().filter(|kind| self.allows(kind.fault_name())) {
                plan.extension.faults.push(PlannedFault::new(at_us, 1_000, kind));
            }
        }
    }

    /// Adds those of the faults that are off by default that the test has turned on.
    pub fn add_optional_faults(&self, plan: &mut Plan, nodes: &[u32]) {
        let load_us = plan.heal_at_ms * 1_000;

        for fault in FaultName::all() {
            let Source::FailingDisk(kind) = source(fault) else { continue };
            let mut random = Random::new(plan.seed, fault.name());
            if !self.allows(fault) || !random.random_bool(OPTIONAL_SHARE) {
                continue;
            }

            // They all hit one node, so that a replicated system keeps an intact copy.
            let node = pick(nodes, &mut Random::new(plan.seed, "failing disk"));
            for _ in 0..random.random_range(1..=MAX_OPTIONAL) {
                let at_us = random.random_range(0..load_us);
                let for_us = random.random_range(1..=load_us / 4);
                plan.extension.faults.push(PlannedFault::new(at_us, for_us, kind(node)));
            }
        }
    }
}
