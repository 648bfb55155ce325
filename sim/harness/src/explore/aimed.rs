//! The generation of aimed runs: a scenario with gray failures, and with faults that follow steps of rare kinds.

use super::swarm::{pick, subset};
use crate::{
    input::{
        fault::{FaultKind, FaultName},
        plan::{Aiming, Plan, PlannedFault, PlannedKind},
        scenario::{Scenario, Setup},
    },
    util::random::Random,
};

/// The mean time between aimed faults beyond an initial burst, in microseconds.
const INTERVAL_US: u64 = 100_000;

/// The theme of an aimed run. A deep bug needs many faults of one kind in a row, and no other kind in between.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    Isolations,
    Restarts,
    /// Fewer aimed faults, of any kind, beside gray failures.
    Mixed,
}

impl Profile {
    pub(crate) fn of(seed: u64) -> Self {
        pick(&[Self::Isolations, Self::Restarts, Self::Mixed], &mut Random::new(seed, "profile"))
    }
}

/// A failure in which part of a node or of the network keeps working, or in which several nodes fail together.
#[derive(Clone, Copy, strum::VariantArray)]
enum GrayFailure {
    OneWayLink,
    CloggedLink,
    CloggedNode,
    SlowFsync,
    StalledFsync,
    GroupCrash,
    GroupPartition,
}

/// Extends a scenario with gray failures, and makes its run crash, isolate or pause nodes right after steps of rare kinds.
/// The number of both grows with the duration. The scenario's seed determines them.
pub fn plan<C: Setup, A, W>(scenario: Scenario<C, A, W>) -> Plan<C, A, W> {
    let mut plan = Plan::from(scenario);
    let mut random = Random::new(plan.seed, "gray failures");
    let profile = Profile::of(plan.seed);
    let nodes = plan.cluster.nodes();
    // Each run either hits a few kinds of step almost always, or all kinds now and then.
    let (faults, percents): (_, &[_]) = match profile {
        Profile::Isolations => (vec![FaultName::Partition], &[(100, 30), (100, 30), (50, 50)]),
        Profile::Restarts => (vec![FaultName::Crash], &[(100, 10), (20, 80)]),
        Profile::Mixed => {
            let all = [FaultName::Crash, FaultName::Partition, FaultName::Pause];
            (subset(&all, &mut random), &[(100, 2), (100, 10), (10, 60)])
        }
    };
    let (target_percent, hit_percent) = pick(percents, &mut random);
    plan.extension.aimed = Aiming {
        faults,
        target_percent,
        hit_percent,
        interval_us: INTERVAL_US,
        ..Aiming::default()
    };
    if profile == Profile::Mixed && nodes > 0 {
        plan.extension.faults = gray_failures(nodes, plan.heal_at_ms, &mut random);
    } else if profile == Profile::Restarts && nodes > 2 && random.random_bool(0.6) {
        plan.extension.faults = partial_partition(nodes, plan.heal_at_ms, &mut random).into();
    } else if profile == Profile::Restarts {
        // Only a restart of every node shows whether the cluster works from its disks alone.
        plan.extension.faults =
            vec![PlannedFault::new(plan.heal_at_ms * 500, 1_000, FaultKind::CrashAll)];
    }
    plan
}

/// Separates two halves of the cluster, which both reach one node between them. Every majority then relies on its memory.
fn partial_partition(nodes: u32, load_ms: u64, random: &mut Random) -> [PlannedFault; 2] {
    let bridge = random.random_range(1..=nodes);
    let others: Vec<u32> = (1..=nodes).filter(|node| *node != bridge).collect();
    let (left, right) = others.split_at(others.len() / 2);
    [(left, right), (right, left)].map(|(from, to)| {
        PlannedFault::new(0, load_ms * 1_000, FaultKind::OneWay(from.into(), to.into()))
    })
}

pub(super) fn gray_failures(nodes: u32, load_ms: u64, random: &mut Random) -> Vec<PlannedFault> {
    let failures = subset(<GrayFailure as strum::VariantArray>::VARIANTS, random);
    let all: Vec<u32> = (1..=nodes).collect();
    // The same nodes fail together each time, as those of a rack do.
    let group = subset(&all, random);
    let interval_ms = pick(&[500, 2_000], random);
    let fault = |_| {
        let node = pick(&all, random);
        let peer = (node + random.random_range(0..nodes.max(2) - 1)) % nodes + 1;
        let kind = match pick(&failures, random) {
            GrayFailure::OneWayLink => FaultKind::OneWay(vec![node], vec![peer]).into(),
            GrayFailure::CloggedLink => PlannedKind::Clog(vec![node], vec![peer]),
            GrayFailure::CloggedNode => PlannedKind::Clog(vec![node], all.clone()),
            GrayFailure::SlowFsync => {
                FaultKind::SlowDisk(node, random.random_range(10_000..300_000)).into()
            }
            GrayFailure::StalledFsync => PlannedKind::StalledFsync(node),
            GrayFailure::GroupCrash => FaultKind::Crash(group.clone()).into(),
            GrayFailure::GroupPartition => FaultKind::Partition(group.clone()).into(),
        };
        let at_ms = random.random_range(0..load_ms);
        let for_ms = random.random_range(50..=interval_ms);
        PlannedFault::new(at_ms * 1_000, for_ms * 1_000, kind)
    };
    (0..load_ms.div_ceil(interval_ms)).map(fault).collect()
}
