//! The generation of aimed runs: a scenario with gray failures, and with faults that follow steps of rare kinds.
//!
//! Many bugs need a fault within a short window, such as between a vote and its fsync, which a fault at a random time
//! seldom hits. An aimed run therefore chooses faults as it goes: it sorts its steps into kinds, and may crash, isolate
//! or pause a node right after a step of a kind that has been rare so far.
//!
//! [`plan`] decides what can be decided before the run:
//!
//! 1. A theme: isolations only, restarts only, or a mix of faults.
//! 2. How widely the run aims: the share of the kinds of step that it targets, and how often it hits a target.
//! 3. The faults at fixed times that suit the theme.

use super::swarm::{pick, subset};
use crate::{
    input::{
        fault::{FaultKind, FaultName},
        plan::{Aiming, Plan, PlannedFault},
        scenario::{Scenario, Setup},
    },
    util::random::Random,
};

/// The mean time between aimed faults beyond an initial burst, in microseconds.
const INTERVAL_US: u64 = 100_000;

/// The theme of an aimed run. A deep bug needs many faults of one kind in a row, and no other kind in between.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    Isolations,
    Restarts,
    /// Fewer aimed faults, of any kind, beside gray failures.
    Mixed,
}

impl Profile {
    /// Returns the theme of a seed. It has a stream of its own, so every caller gets the same one.
    pub fn of(seed: u64) -> Self {
        pick(&[Self::Isolations, Self::Restarts, Self::Mixed], &mut Random::new(seed, "profile"))
    }

    /// Draws the kinds of fault that the run aims.
    fn draw_faults(self, random: &mut Random) -> Vec<FaultName> {
        match self {
            Self::Isolations => vec![FaultName::Partition],
            Self::Restarts => vec![FaultName::Crash],
            Self::Mixed => {
                subset(&[FaultName::Crash, FaultName::Partition, FaultName::Pause], random)
            }
        }
    }

    /// Draws how widely the run aims. It either hits a few kinds of step often, or all kinds now and then.
    fn draw_rates(self, random: &mut Random) -> Rates {
        let choices: &[Rates] = match self {
            Self::Isolations => &[
                Rates { target_percent: 100, hit_percent: 30 },
                Rates { target_percent: 100, hit_percent: 30 },
                Rates { target_percent: 50, hit_percent: 50 },
            ],
            Self::Restarts => &[
                Rates { target_percent: 100, hit_percent: 10 },
                Rates { target_percent: 20, hit_percent: 80 },
            ],
            Self::Mixed => &[
                Rates { target_percent: 100, hit_percent: 2 },
                Rates { target_percent: 100, hit_percent: 10 },
                Rates { target_percent: 10, hit_percent: 60 },
            ],
        };
        pick(choices, random)
    }
}

/// How widely a run aims.
#[derive(Clone, Copy)]
struct Rates {
    /// The chance that a kind of step is a target.
    target_percent: u32,
    /// The chance that a rare step of such a kind is hit.
    hit_percent: u32,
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

    // The run itself chooses when and where these faults strike.
    let faults = profile.draw_faults(&mut random);
    let Rates { target_percent, hit_percent } = profile.draw_rates(&mut random);
    plan.extension.aimed = Aiming {
        faults,
        target_percent,
        hit_percent,
        interval_us: INTERVAL_US,
        ..Aiming::default()
    };

    // The faults at fixed times set the conditions under which the aimed ones strike.
    let nodes = plan.cluster.nodes();
    let load_ms = plan.heal_at_ms;
    plan.extension.faults = match profile {
        Profile::Mixed if nodes > 0 => gray_failures(nodes, load_ms, &mut random),
        // A restart of the node between the halves shows whether it remembers what it has promised to either.
        Profile::Restarts if nodes > 2 && random.random_bool(0.6) => {
            partial_partition(nodes, load_ms, &mut random).into()
        }
        // Only a restart of every node shows whether the cluster works from its disks alone.
        Profile::Restarts => {
            let halfway_us = load_ms * 500;
            vec![PlannedFault::new(halfway_us, 1_000, FaultKind::CrashAll)]
        }
        Profile::Isolations | Profile::Mixed => Vec::new(),
    };
    plan
}

/// Separates two halves of the cluster for the entire load. Both reach one node between them, so every majority
/// includes that node, and relies on its memory.
fn partial_partition(nodes: u32, load_ms: u64, random: &mut Random) -> [PlannedFault; 2] {
    let bridge = random.random_range(1..=nodes);
    let others: Vec<u32> = (1..=nodes).filter(|node| *node != bridge).collect();
    let (left, right) = others.split_at(others.len() / 2);

    // A partition would cut one side off from the bridge too, so each direction is a one-way fault.
    [(left, right), (right, left)].map(|(from, to)| {
        PlannedFault::new(0, load_ms * 1_000, FaultKind::OneWay(from.into(), to.into()))
    })
}

/// Draws gray failures at random times of the load, on average one for each interval of 0.5 or 2 seconds.
pub(super) fn gray_failures(nodes: u32, load_ms: u64, random: &mut Random) -> Vec<PlannedFault> {
    // As in swarm testing, each run has only some of the kinds.
    let failures = subset(<GrayFailure as strum::VariantArray>::VARIANTS, random);
    let all: Vec<u32> = (1..=nodes).collect();
    // The same nodes fail together each time, as those of a rack do.
    let group = subset(&all, random);
    let interval_ms = pick(&[500, 2_000], random);

    let mut faults = Vec::new();
    for _ in 0..load_ms.div_ceil(interval_ms) {
        // The peer is any other node, unless there is only one.
        let node = pick(&all, random);
        let peer = (node + random.random_range(0..nodes.max(2) - 1)) % nodes + 1;
        let kind = match pick(&failures, random) {
            GrayFailure::OneWayLink => FaultKind::OneWay(vec![node], vec![peer]),
            GrayFailure::CloggedLink => FaultKind::Clog(vec![node], vec![peer]),
            GrayFailure::CloggedNode => FaultKind::Clog(vec![node], all.clone()),
            GrayFailure::SlowFsync => {
                FaultKind::SlowDisk(node, random.random_range(10_000..300_000))
            }
            GrayFailure::StalledFsync => FaultKind::StalledFsync(node),
            GrayFailure::GroupCrash => FaultKind::Crash(group.clone()),
            GrayFailure::GroupPartition => FaultKind::Partition(group.clone()),
        };

        let at_ms = random.random_range(0..load_ms);
        let for_ms = random.random_range(50..=interval_ms);
        faults.push(PlannedFault::new(at_ms * 1_000, for_ms * 1_000, kind));
    }
    faults
}
