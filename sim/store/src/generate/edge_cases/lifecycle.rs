//! Scripted scenarios of full servers, for the ways to stop and start a node, and the timeouts, that drawn ones seldom reach.
//! The seed's remainder chooses the script, so every range of seeds has all of them.
//!
//! Each script has one *incident*, such as a leave or a hung disk. A *gap* follows: a long, almost idle
//! period in which timeouts fire. The scenario is then *fitted* to full servers, which draws their settings,
//! and [`tune`] overrides the draws that would spoil the script.

use kv::{
    core::{quorum::Level, time::Micros},
    node::config::NodeConfig,
};
use sim_engine::{
    Random,
    low_level::fault::{Fault, FaultKind},
};
use strum::VariantArray;

use super::long_outage::{HUNG_DISK_US, LONGEST_MS, MEDIUM_MS, SHORT_MS, insert_gap};
use crate::{
    generate::{
        draft::{Clients, Draft},
        workload::Mix,
    },
    scenario::{
        ChangeAsked, ChangeKind, Drill, Scenario, Storage, Tuning, edge_cases::GracefulStop,
    },
};

/// The number of initial members. Nodes count from 1, so it is also the last of them.
const NODES: u32 = 4;
const JOINER: u32 = NODES + 1;
/// The time of the incident, in milliseconds of the load.
const INCIDENT_MS: u64 = 300;
/// The duration of a fault before the gap prolongs it, and of a graceful stop.
const FAULT_MS: u64 = 100;
/// Graceful stops begin once the faults are active, and before the gap.
const STOP_AT_MS: u64 = INCIDENT_MS + 20;
/// The gap opens in the middle of the faults, so that they last across it.
const GAP_AT_MS: u64 = INCIDENT_MS + FAULT_MS / 2;
/// The error of a wrong clock: three times the drift bound.
const CLOCK_ERROR_US: i64 = 3_000_000;
/// Full servers triple the latency of a slow disk.
const SLOWEST_FSYNC_MS: u64 = 3 * HUNG_DISK_US / 1_000;

/// The incident of a scenario.
#[derive(Clone, Copy, PartialEq, Eq, VariantArray)]
enum Script {
    Leave,
    CancelledJoin,
    /// A live member is evicted, and joins again.
    Eviction,
    LostDisk,
    CorruptJournal,
    JoinWithoutMajority,
    /// A joiner gets SIGTERM while it cannot withdraw its join.
    StoppedJoiner,
    HungDisk,
    WrongClock,
    /// A member restarts while another is paused, so their handshake times out.
    RestartBesidePause,
    /// An evicted member learns of its eviction, but cannot reach the replicas of its slots.
    StalledHandover,
    /// All members stop gracefully, with writes that no fsync has covered.
    RelaxedDurability,
    /// A cluster of one restarts, and waits for peers that it may have had.
    SingleNode,
}

impl Script {
    /// Returns the script of a seed. Every other seed has one.
    fn of(seed: u64) -> Option<Self> {
        if !seed.is_multiple_of(2) {
            return None;
        }
        let index = (seed / 2) % Self::VARIANTS.len() as u64;
        Some(Self::VARIANTS[index as usize])
    }

    /// Returns the ring changes. A join that the incident interrupts begins with the run.
    fn changes(self) -> Vec<ChangeAsked> {
        let at_incident = |kind| ChangeAsked { at_ms: INCIDENT_MS, kind };
        let join = ChangeAsked { at_ms: 0, kind: ChangeKind::Join };
        match self {
            Self::Leave => vec![at_incident(ChangeKind::Leave(NODES))],
            Self::CancelledJoin => vec![join, at_incident(ChangeKind::Cancel)],
            Self::Eviction | Self::StalledHandover => vec![at_incident(ChangeKind::Accuse(NODES))],
            Self::LostDisk => vec![at_incident(ChangeKind::Replace(NODES))],
            Self::JoinWithoutMajority => vec![at_incident(ChangeKind::Join)],
            Self::StoppedJoiner => vec![join],
            _ => Vec::new(),
        }
    }

    /// Returns the faults, which last across the gap. The first argument of each is the node or nodes that it strikes.
    fn faults(self) -> Vec<FaultKind> {
        match self {
            // Two members of four are not a majority.
            Self::JoinWithoutMajority => vec![FaultKind::Crash(vec![3, 4])],
            Self::StoppedJoiner => vec![FaultKind::Partition(vec![JOINER])],
            Self::HungDisk => vec![FaultKind::SlowDisk(1, HUNG_DISK_US)],
            Self::WrongClock => vec![FaultKind::ClockJump(1, CLOCK_ERROR_US)],
            Self::RestartBesidePause => vec![FaultKind::Pause(1)],
            // The evicted member can still reach node 1, but neither of the others.
            Self::StalledHandover => vec![FaultKind::OneWay(vec![NODES], vec![2, 3])],
            _ => Vec::new(),
        }
    }

    /// Returns the nodes that get SIGTERM.
    fn stopped_nodes(self) -> Vec<u32> {
        match self {
            Self::StoppedJoiner => vec![JOINER],
            // Node 1 is the paused one.
            Self::RestartBesidePause => vec![2],
            Self::SingleNode => vec![1],
            Self::RelaxedDurability => Vec::from_iter(1..=NODES),
            _ => Vec::new(),
        }
    }

    /// Returns the drill on node 1, for the timeouts and limits that only a drill reaches.
    fn drill(self) -> Option<Drill> {
        match self {
            Self::HungDisk => Some(Drill::AccessControl(1)),
            Self::WrongClock => Some(Drill::ClientLimits(1)),
            Self::SingleNode => Some(Drill::FullMemory(1)),
            _ => None,
        }
    }

    /// Returns the length of the gap.
    fn gap_ms(self) -> u64 {
        match self {
            // The warning about a wrong clock is repeated after 60 s.
            Self::WrongClock => LONGEST_MS,
            // A handover times out after 30 s without progress.
            Self::StalledHandover => 45_000,
            Self::JoinWithoutMajority | Self::HungDisk | Self::Leave | Self::Eviction => MEDIUM_MS,
            _ => SHORT_MS,
        }
    }
}

/// Generates the scripted scenario of a seed, if it has one.
pub(super) fn scenario(seed: u64) -> Option<Scenario> {
    let script = Script::of(seed)?;
    let random = &mut Random::new(seed, "lifecycle");
    let mut scenario = draft(script, seed, random).finish(random);

    // Replace the drawn faults, which could keep the incident from happening.
    let across_gap = |kind| Fault { at_ms: INCIDENT_MS, for_ms: FAULT_MS, kind };
    scenario.faults = script.faults().into_iter().map(across_gap).collect();
    if script == Script::CorruptJournal {
        // This fault ends before the gap opens, and so is not prolonged.
        scenario.faults.push(Fault { at_ms: INCIDENT_MS, for_ms: 10, kind: FaultKind::Rot(NODES) });
    }

    insert_gap(&mut scenario, GAP_AT_MS, script.gap_ms());
    if script == Script::HungDisk {
        // The last fsync must end before the cluster counts as healed.
        scenario.heal_at_ms += SLOWEST_FSYNC_MS;
    }
    Some(scenario)
}

/// Drafts the cluster, the ring changes and the clients of a script.
fn draft(script: Script, seed: u64, random: &mut Random) -> Draft {
    let mut draft = Draft::quiet(seed, random);
    draft.cluster.nodes = if script == Script::SingleNode { 1 } else { NODES };

    draft.cluster.drill = script.drill();
    draft.changes = script.changes();

    // Small pages would make a ring change outlast the load.
    let defaults = NodeConfig::default();
    draft.cluster.config.bounds = defaults.bounds;
    draft.cluster.config.page = defaults.page;
    if matches!(script, Script::CancelledJoin | Script::StoppedJoiner) {
        // The join must still be in progress at the incident.
        draft.cluster.config.pull_every = Micros::from_millis(400);
    }

    let levels = vec![Level::Quorum, Level::One];
    let mix = Mix { puts: 3, deletes: 1, gets: 2 };
    draft.add(&Clients { count: 4, operations: 60, keys: 8, levels, mix }, random);
    draft
}

/// Completes a scripted scenario once it is fitted to full servers. Returns false for any other scenario.
pub(super) fn tune(scenario: &mut Scenario) -> bool {
    let Some(script) = Script::of(scenario.seed) else { return false };
    override_tuning(&mut scenario.cluster.tuning, script);

    // Fitting may enable evictions, which rule out a drill and the check of a drain.
    if script.drill().is_some()
        || matches!(script, Script::RestartBesidePause | Script::RelaxedDurability)
    {
        scenario.cluster.config.evict_after = Micros(0);
    }

    // Fitting removes the faults that stop a process if it has drawn another storage, and may move a join to the start.
    if matches!(script, Script::JoinWithoutMajority | Script::CorruptJournal)
        && let Some(original) = self::scenario(scenario.seed)
    {
        scenario.faults = original.faults;
        scenario.changes = original.changes;
    }
    scenario.cluster.drill = script.drill();
    true
}

/// Replaces the drawn faults and storage of the servers with those of a script.
fn override_tuning(tuning: &mut Tuning, script: Script) {
    // The incident is the only fault, so the oracle can predict the reply to each of its commands.
    tuning.upgrade = None;
    tuning.moved_address = None;
    tuning.full_memory = None;
    tuning.oracle = true;

    tuning.server.storage =
        if script == Script::RelaxedDurability { Storage::Unsynced } else { Storage::Always };
    // Shrink these limits, so that a short run comes near them.
    for (knob, value) in [("MAX_DENIALS", 1), ("MAX_UNSYNCED_BYTES", 2_000), ("PAGE_BYTES", 200)] {
        tuning.knobs.insert(knob.into(), value);
    }

    let stop = |node| GracefulStop { node, at_ms: STOP_AT_MS, for_ms: FAULT_MS };
    tuning.graceful_stops = script.stopped_nodes().into_iter().map(stop).collect();
}
