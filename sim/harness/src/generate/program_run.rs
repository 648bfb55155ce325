//! The runs of programs. They are slow, and real servers need seconds to recover, so each run has a few faults, and time
//! to serve between them.

use super::settings::{SYNC_US, Settings};
use crate::{
    explore::swarm::pick,
    input::{
        fault::FaultKind,
        fault_table::{AmongPrograms, FaultType},
        plan::{PlannedFault, PlannedKind},
    },
    node::{role::Purpose, scenario::Plan},
    util::random::Random,
};

/// The maximum number of outages in a run, and of the generated faults of other kinds that it keeps.
const MAX_OUTAGES: u32 = 2;
const MAX_OTHER_FAULTS: usize = 1;
/// The maximum number of faults that a run aims at steps, and at the file operations of each node.
const MAX_AIMED: u64 = 2;
const MAX_FILE_CRASHES: u64 = 1;
/// The share of the runs whose links lose and reorder packets.
const LOSSY_SHARE: f64 = 0.2;
/// The maximum loss of such a link, in thousandths. Each loss stops a stream for 200 ms.
const MAX_LOSS: u32 = 5;

/// A way in which a node is out of service.
#[derive(Clone, Copy)]
enum Outage {
    PowerFailure,
    PowerFailureOfAll,
    Kill,
    GracefulStop,
    Isolation,
    Pause,
}

const OUTAGES: [Outage; 8] = [
    Outage::PowerFailure,
    Outage::PowerFailure,
    Outage::PowerFailureOfAll,
    Outage::Kill,
    Outage::GracefulStop,
    Outage::Isolation,
    Outage::Isolation,
    Outage::Pause,
];

/// Removes random items until at most `count` remain.
pub(super) fn thin_out<T>(items: &mut Vec<T>, count: usize, random: &mut Random) {
    while items.len() > count {
        items.remove(random.random_range(0..items.len()));
    }
}

impl Settings {
    /// Turns a generated plan into one for programs.
    pub(super) fn fit_to_programs(&self, plan: &mut Plan) {
        let mut random = Random::new(plan.seed, "programs");
        self.calm_the_platform(plan, &mut random);
        thin_out_faults(plan, &mut random);

        let aiming = &mut plan.extension.aimed;
        aiming.max_faults = Some(MAX_AIMED);
        aiming.files.max_crashes =
            Some(if plan.scenario.cluster.nodes == 1 { 4 } else { MAX_FILE_CRASHES });

        let outages = if aiming.is_active() { 1 } else { random.random_range(1..=MAX_OUTAGES) };
        for _ in 0..outages {
            self.add_outage(plan, &mut random);
        }
        self.add_upgrades(plan, &mut random);
    }

    /// Gives the plan a fast network with at most a little loss, and fast disks.
    fn calm_the_platform(&self, plan: &mut Plan, random: &mut Random) {
        let is_lossy = random.random_bool(LOSSY_SHARE);
        let usual = &mut plan.network.usual;
        usual.latency_us = (
            self.max_latency_us.min(100),
            self.max_latency_us.min(pick(&[500, 5_000, 20_000], random)),
        );
        usual.loss = if is_lossy { usual.loss.min(MAX_LOSS) } else { 0 };
        usual.reorder *= u32::from(is_lossy);

        plan.network.links.clear();
        plan.cluster.sync_us = pick(&SYNC_US[..2], random);
    }

    /// Takes one server, or all of them, out of service for a part of the load.
    fn add_outage(&self, plan: &mut Plan, random: &mut Random) {
        let layout = plan.cluster.layout();
        let servers: Vec<u32> = layout.hosts_for(Purpose::Server).collect();
        // Each role gets the same share, so that a lone primary among many helpers is hit as often as they are together.
        let roles: Vec<usize> =
            (0..layout.roles.len()).filter(|role| layout.roles[*role].is_under_test()).collect();
        if roles.is_empty() {
            return;
        }

        let role = pick(&roles, random);
        let node = random.random_range(layout.topology.initial(role));

        let load_us = plan.heal_at_ms * 1_000;
        let at_us = random.random_range(0..load_us);
        let long_us = random.random_range(load_us / 8..=load_us / 3);
        let short_us = random.random_range(1_000..100_000);
        let down_us = pick(&[short_us, long_us], random);

        let fault = |kind: PlannedKind, for_us| PlannedFault::new(at_us, for_us, kind);
        let crash = fault(FaultKind::Crash(vec![node]).into(), down_us);
        let faults = match pick(&OUTAGES, random) {
            Outage::PowerFailureOfAll => {
                vec![fault(FaultKind::CrashAll.into(), down_us.min(100_000))]
            }
            Outage::Kill => vec![fault(PlannedKind::ProcessCrash(node), 1), crash],
            Outage::GracefulStop => vec![fault(PlannedKind::GracefulStop(node), 0)],
            Outage::Pause => vec![fault(FaultKind::Pause(node).into(), long_us)],
            Outage::Isolation if servers.len() > 1 => {
                // A deposed leader does harm only if some clients still reach it.
                let mut side = vec![node];
                let is_client = |other: &u32| {
                    *other != node && layout.role_of(*other).is_some_and(|role| role.is_client())
                };
                side.extend(
                    (1..=plan.cluster.nodes).filter(is_client).filter(|_| random.random_bool(0.5)),
                );
                vec![fault(FaultKind::Partition(side).into(), long_us)]
            }
            Outage::PowerFailure | Outage::Isolation => vec![crash],
        };

        let allowed = faults.into_iter().filter(|fault| self.allows(fault.kind.fault_type()));
        plan.extension.faults.extend(allowed);
    }

    /// Upgrades the nodes of the roles that have a newer program, one after another.
    fn add_upgrades(&self, plan: &mut Plan, random: &mut Random) {
        let layout = plan.cluster.layout();
        let has_upgrade = |node: &u32| {
            layout
                .role_of(*node)
                .and_then(|role| role.program.as_ref())
                .is_some_and(|it| it.has_upgrade)
        };
        let mut nodes: Vec<u32> = (1..=plan.cluster.nodes).filter(has_upgrade).collect();
        if nodes.is_empty() || !self.allows(FaultType::Upgrade) {
            return;
        }

        let turn_us = plan.heal_at_ms * 1_000 / (nodes.len() as u64 + 1);
        for turn in 0..nodes.len() as u64 {
            let node = nodes.remove(random.random_range(0..nodes.len()));
            let at_us = turn * turn_us + random.random_range(turn_us / 2..=turn_us);
            plan.extension.faults.push(PlannedFault::new(at_us, 0, PlannedKind::Upgrade(node)));
        }
    }
}

/// Keeps the conditions and the optional faults of a plan, and a sample of its other faults.
fn thin_out_faults(plan: &mut Plan, random: &mut Random) {
    let max_ms = plan.heal_at_ms / 4;
    let count = random.random_range(0..=MAX_OTHER_FAULTS);
    thin_out(&mut plan.faults, count, random);
    for fault in &mut plan.faults {
        fault.for_ms = fault.for_ms.min(max_ms);
    }

    let is_sampled =
        |fault: &mut PlannedFault| fault.kind.fault_type().row().programs == AmongPrograms::Sampled;
    let mut sampled: Vec<_> = plan.extension.faults.extract_if(.., is_sampled).collect();
    thin_out(&mut sampled, MAX_OTHER_FAULTS, random);
    for fault in sampled {
        let for_us = fault.for_us.min(max_ms * 1_000);
        plan.extension.faults.push(PlannedFault { for_us, ..fault });
    }
}
