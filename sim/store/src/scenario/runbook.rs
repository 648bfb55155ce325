//! The runbook of a scenario: an operator's commands to full servers, and the failures between them.

use kv::core::{ring::Weight, time::Micros};
use serde::{Deserialize, Serialize};
use sim_engine::low_level::scenario::validation::{Validation, within};

const MAX_STEPS: usize = 100;
/// The highest number of a node.
pub(crate) const MAX_NODES: u32 = 16;
/// The round trips that must fit in the request timeout, for a conditional command under contention.
pub(crate) const ROUND_TRIPS_PER_TIMEOUT: u64 = 12;
/// Ten years.
const MAX_CLOCK_OFFSET_MS: u64 = 10 * 365 * 86_400_000;

/// The steps, and the settings that only a runbook varies. It replaces the operations, faults and changes of its scenario.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Runbook {
    pub steps: Vec<Step>,
    /// `--max-memory` of n1, n2 and so on. Further nodes have no limit.
    pub max_memory: Vec<u64>,
    /// The delay that the zones z0, z1 and so on add to a message that enters or leaves them.
    pub zone_delays_ms: Vec<u64>,
    /// `--max-clients`.
    pub max_clients: Option<usize>,
    /// `--max-client-memory`, in bytes.
    pub max_client_memory: Option<usize>,
    /// `--non-atomic-multi`.
    pub non_atomic_multi: bool,
    /// `--cluster-masters-only`.
    pub cluster_masters_only: bool,
}

/// One action of a runbook. A `u32` is the number of a node, and a step on a node that does not exist is skipped. A
/// step does not wait for its effect, unless it says so.
#[derive(
    Clone, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr, strum::VariantNames,
)]
pub(crate) enum Step {
    /// This many milliseconds pass.
    Wait(u64),
    /// A client writes a few hundred records at QUORUM.
    Fill,
    /// Waits until the cluster has done all that the current failures allow, and reports that correctly.
    Inspect,
    /// Ends all failures, corrects all clocks, and inspects. Every runbook ends with it.
    Heal,
    /// The node crashes.
    Crash(u32),
    /// The node gets SIGTERM, and loses power once it has exited.
    Stop(u32),
    /// The node is cut off from its peers.
    Isolate(u32),
    /// The disks of these nodes hang until all members report that. It needs a healthy cluster, and a request timeout of at most 2 s.
    StallDisks(Vec<u32>),
    /// Ends a node's failure.
    Recover(u32),
    /// The node restarts with an empty disk, if every key has another copy.
    Replace(u32),
    /// A new node joins the zone of `beside`. If it `starts_zone`, that is its interim zone.
    Join { beside: u32, weight: Weight, starts_zone: bool },
    /// Sets the clocks of these nodes, or of all if there are none, this far from true time.
    SetClocks { nodes: Vec<u32>, offset_ms: i64 },
    /// Sends a command through a node. If the operator `insists`, it is repeated for a while until it is accepted.
    Send { via: u32, command: Command, insists: bool },
}

/// A `RING` command. A number stands for the newest member on that node.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
    strum::VariantNames,
)]
pub(crate) enum Command {
    Leave(u32),
    LeaveZone(u32),
    Evict(u32),
    ForceEvict(u32),
    Cancel,
    Reweigh(u32, Weight),
    /// Applies the zones and weights in the members' options.
    Rebalance,
    RaiseLimits,
    Upgrade,
    /// This one and the next would end the cluster, so they are sent only when they must be refused.
    AcceptLoss(u32),
    JoinOtherCluster,
}

impl Runbook {
    /// Checks that the settings and steps are in range, for a cluster that starts with this many nodes.
    pub(super) fn check(&self, nodes: u32, request_timeout: Micros) -> Validation {
        let named = |name| format!("{name} in cluster.tuning.runbook");
        within(&named("the number of steps"), self.steps.len(), 0..=MAX_STEPS)?;

        let joins = self.steps.iter().filter(|step| matches!(step, Step::Join { .. })).count();
        within(
            &named("the number of nodes and joins"),
            nodes.saturating_add(joins as u32),
            1..=MAX_NODES,
        )?;

        // Zero stands for no limit.
        for bytes in self.max_memory.iter().filter(|bytes| **bytes > 0) {
            within(&named("max_memory"), *bytes, 16_384..=u64::MAX)?;
        }
        for delay in &self.zone_delays_ms {
            within(&named("zone_delays_ms"), *delay, 0..=50)?;
        }
        if let Some(clients) = self.max_clients {
            within(&named("max_clients"), clients, 512..=u32::MAX as usize)?;
        }
        if let Some(bytes) = self.max_client_memory {
            within(&named("max_client_memory"), bytes as u64, 1 << 20..=1 << 40)?;
        }

        // The longest round trip is between the two most distant zones.
        let mut delays = self.zone_delays_ms.clone();
        delays.sort_unstable();
        let one_way_ms: u64 = delays.iter().rev().take(2).sum();
        let round_trip_ms = 2 * one_way_ms;
        within(
            &named("the longest round trip of zone_delays_ms, at this request_timeout,"),
            round_trip_ms,
            0..=request_timeout.0 / 1_000 / ROUND_TRIPS_PER_TIMEOUT,
        )?;

        for step in &self.steps {
            if let Step::Wait(ms) = step {
                within(&named("a Wait"), *ms, 0..=60_000)?;
            }
            if let Step::SetClocks { offset_ms, .. } = step {
                within(
                    &named("the size of offset_ms"),
                    offset_ms.unsigned_abs(),
                    0..=MAX_CLOCK_OFFSET_MS,
                )?;
            }
        }
        Ok(())
    }
}

/// The outcomes that a sweep of runbooks must reach.
#[derive(Clone, Copy, Debug, strum::IntoStaticStr, strum::VariantArray)]
pub(crate) enum RunbookEvent {
    CommandDuringChange,
    Refusal,
    RefusalForMemory,
    BlockedChange,
    AutomaticEviction,
    Reversal,
    CatchUp,
    Failover,
    DistantZone,
    CorrectedClocks,
    StalledDisk,
    /// A node reported a peer as silent, and so had to report it as still to be compared.
    SilentPeer,
    /// A node that had noticed its isolation claimed to have caught up again.
    CatchUpAfterIsolation,
    /// A node that served, and had never been ready, took a connected, healthy peer for down.
    StaleVerdict,
    /// The acknowledged writes were read back at the end.
    ReadBack,
}
