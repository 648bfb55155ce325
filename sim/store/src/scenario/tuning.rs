//! Tuning: the parts of a cluster's setup that are not in a node's configuration.
//!
//! A *knob* is a size constant of the store that a run may override. The *oracle* is a client that compares each
//! reply with a model. The *load* is the phase in which the scenario's operations run.

use std::collections::BTreeMap;

use kv::core::{quorum::Level, ring::Placement};
use serde::{Deserialize, Serialize, de::IgnoredAny};
use sim_engine::low_level::scenario::validation::{MAX_MS, Validation, invalid, within};

use super::{
    capacity::CapacityDrill,
    edge_cases::{GracefulStop, LostMessages},
    knobs,
    reconfiguration::{self, Reconfiguration},
    runbook::Runbook,
};

/// Size limits, scheduling and server settings. The default is production's, with one input per step and
/// round-robin tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Tuning {
    /// Overrides of size constants, by name. They need a build with `--cfg madsim`.
    #[serde(skip_serializing_if = "is_default")]
    pub knobs: BTreeMap<String, u64>,
    /// The order of work inside a node of the node simulation.
    #[serde(skip_serializing_if = "is_default")]
    pub scheduling: Scheduling,
    /// The settings of full servers.
    #[serde(skip_serializing_if = "is_default")]
    pub server: ServerSpec,
    /// Whether full servers get a client that compares every reply with a sequential map.
    #[serde(skip_serializing_if = "is_default")]
    pub oracle: bool,
    /// Whether the oracle also compares transactions and scripts with a model of the sessions.
    #[serde(skip_serializing_if = "is_default")]
    pub sessions: bool,
    /// A rolling upgrade of full servers during the load.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) upgrade: Option<Upgrade>,
    /// A full server that restarts at a new peer address during the load.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) moved_address: Option<MovedAddress>,
    /// A memory limit of full servers, which a client exceeds during the load.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) full_memory: Option<FullMemory>,
    /// Changes of zones, weights and limits, in order.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) reconfigurations: Vec<Reconfiguration>,
    /// A memory limit of full servers, and ring changes of the healed cluster once it is filled.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) capacity: Option<CapacityDrill>,
    /// An operator's commands to full servers, in place of the scenario's operations, faults and changes.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) runbook: Option<Runbook>,
    /// A kind of message that the node simulation loses for a while.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) lost_messages: Option<LostMessages>,
    /// Full servers that stop gracefully during the load.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) graceful_stops: Vec<GracefulStop>,
    /// Whether the data directories of full servers have files of other programs.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) stray_files: bool,
    /// Whether the keys of the model of the sessions all share a slot.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) shared_slot: bool,
    /// Whether each start of a node offsets its ids by a nonce, as that of a full server always does.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) nonces: bool,
    /// Whether the first ring has spread tokens, and not round-robin ones.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) spread_tokens: bool,
}

/// A cluster that the previous release forms, and whose nodes restart one by one with the current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Upgrade {
    /// Stored files may name an earlier release here.
    #[serde(default, skip_serializing)]
    pub from_protocol: Ignored,
    /// The time from one restart to the next.
    pub step_ms: u64,
    /// Whether the first node returns to the previous release for a while.
    pub rolls_back: bool,
}

/// A field of a stored file that has no meaning any more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "IgnoredAny")]
pub(crate) struct Ignored;

impl From<IgnoredAny> for Ignored {
    fn from(_: IgnoredAny) -> Self {
        Self
    }
}

/// A node that stops `at_ms` into the load, and starts at another peer address `for_ms` later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MovedAddress {
    pub node: u32,
    pub at_ms: u64,
    pub for_ms: u64,
}

/// Values that fill the nodes from `at_ms` into the load, and expire `for_ms` later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FullMemory {
    /// `--max-memory` of every node. The scenario's own keys must fit.
    pub max_bytes: u64,
    pub at_ms: u64,
    pub for_ms: u64,
}

/// The order of work inside a node, which a server's threads and sockets determine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Scheduling {
    /// Requests and messages wait up to this many microseconds, and then run as one batch.
    pub batch_us: u64,
    /// A thread may be preempted for this many microseconds before it passes one state machine's events to another.
    pub preempt_us: u64,
    /// Whether requests that need no other node take the fast path.
    pub fast_path: bool,
    /// Whether the network sometimes delivers an old response again, right after the node has begun a new round.
    pub late_answers: bool,
}

/// The settings of full servers that an operator chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ServerSpec {
    /// `--durability`, or `--in-memory`.
    pub storage: Storage,
    /// `--default-read`.
    pub default_read: Level,
    /// `--default-write`.
    pub default_write: Level,
    /// `--cluster-clients`.
    pub cluster_clients: bool,
    /// `--allow-flush`.
    pub allow_flush: bool,
    /// `--accept-loss`.
    pub accept_loss: bool,
}

/// Where and when full servers persist their records.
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
pub enum Storage {
    /// A journal that is fsynced before each acknowledgement.
    #[strum(serialize = "durability always")]
    Always,
    /// A journal that is fsynced every 100 ms.
    #[strum(serialize = "durability interval")]
    Interval,
    /// A journal that the operating system writes back.
    #[strum(serialize = "durability none")]
    Unsynced,
    /// No journal.
    #[strum(serialize = "in memory")]
    Memory,
}

impl Default for ServerSpec {
    fn default() -> Self {
        Self {
            storage: Storage::Always,
            default_read: Level::Quorum,
            default_write: Level::Quorum,
            cluster_clients: false,
            allow_flush: false,
            accept_loss: false,
        }
    }
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Checks the time at which a fault ends.
fn check_end(name: &str, at_ms: u64, for_ms: u64) -> Validation {
    within(&format!("the end of {name}"), at_ms.saturating_add(for_ms), 0..=MAX_MS)
}

impl Tuning {
    /// Calls `run` with these knobs in effect on this thread, and restores the defaults even if it panics.
    pub(crate) fn with_knobs<T>(&self, run: impl FnOnce() -> T) -> T {
        /// Resets the knobs when it is dropped.
        struct Restore;
        impl Drop for Restore {
            fn drop(&mut self) {
                kv::knobs::set(BTreeMap::new());
            }
        }

        let _restore = Restore;
        kv::knobs::set(self.knobs.clone());
        run()
    }

    /// Checks that each setting is in range, and that the settings can be combined.
    pub(super) fn check(&self) -> Validation {
        let Scheduling { batch_us, preempt_us, .. } = self.scheduling;
        within("cluster.tuning.scheduling.batch_us", batch_us, 0..=1_000_000)?;
        within("cluster.tuning.scheduling.preempt_us", preempt_us, 0..=1_000_000)?;

        self.check_knobs()?;
        reconfiguration::check(&self.reconfigurations)?;
        self.check_edge_cases()?;
        self.check_server_faults()?;
        self.check_capacity_drill()?;
        self.check_combinations()
    }

    /// Checks that each knob exists, and lies within the range of its listed values.
    fn check_knobs(&self) -> Validation {
        for (name, value) in &self.knobs {
            let Some(knob) = knobs::named(name) else {
                return invalid(format!(
                    "cluster.tuning.knobs has no {name:?}; sim/store/src/scenario/sizes.txt lists the knobs"
                ));
            };

            let min = knob.values.iter().copied().min().unwrap_or(0);
            let max = knob.values.iter().copied().max().unwrap_or(0);
            within(&format!("cluster.tuning.knobs.{name}"), *value, min..=max)?;
        }
        Ok(())
    }

    fn check_edge_cases(&self) -> Validation {
        if let Some(LostMessages { at_ms, for_ms, .. }) = self.lost_messages {
            check_end("cluster.tuning.lost_messages", at_ms, for_ms)?;
        }

        let stops = self.graceful_stops.len();
        within("the number of cluster.tuning.graceful_stops", stops, 0..=1_000)?;
        for GracefulStop { at_ms, for_ms, .. } in &self.graceful_stops {
            check_end("a graceful stop", *at_ms, *for_ms)?;
        }

        let forbids_stops = self.server.storage == Storage::Memory || self.upgrades_or_moves();
        if forbids_stops && !self.graceful_stops.is_empty() {
            return invalid(
                "cluster.tuning.graceful_stops need a journal, and no upgrade or moved_address"
                    .to_string(),
            );
        }
        Ok(())
    }

    /// Returns whether a runbook replaces the scenario's operations, faults and changes.
    pub fn has_runbook(&self) -> bool {
        self.runbook.is_some()
    }

    /// Returns the nodes that the faults of this tuning name.
    pub fn faulty_nodes(&self) -> impl Iterator<Item = u32> {
        let stopped = self.graceful_stops.iter().map(|stop| stop.node);
        let moved = self.moved_address.map(|moved| moved.node);
        let link_ends = self.lost_messages.iter().flat_map(|lost| [lost.from, lost.to]);
        stopped.chain(moved).chain(link_ends.flatten())
    }

    /// Returns a node's placement in the first rebalance, if there is one.
    pub(crate) fn first_placement(&self, node: u32) -> Option<Placement> {
        self.reconfigurations.iter().find_map(|it| it.kind.placement(node))
    }

    fn check_server_faults(&self) -> Validation {
        if let Some(Upgrade { step_ms, .. }) = self.upgrade {
            within("cluster.tuning.upgrade.step_ms", step_ms, 1..=60_000)?;
        }
        if let Some(MovedAddress { at_ms, for_ms, .. }) = self.moved_address {
            check_end("cluster.tuning.moved_address", at_ms, for_ms)?;
        }
        if let Some(FullMemory { max_bytes, at_ms, for_ms }) = self.full_memory {
            within("cluster.tuning.full_memory.max_bytes", max_bytes, 16_384..=65_536)?;
            check_end("cluster.tuning.full_memory", at_ms, for_ms)?;
        }
        Ok(())
    }

    fn check_capacity_drill(&self) -> Validation {
        let Some(drill) = &self.capacity else { return Ok(()) };
        drill.check()?;

        let has_others = self.upgrades_or_moves() || self.full_memory.is_some();
        if has_others || self.oracle || self.server.storage != Storage::Always {
            return invalid("cluster.tuning.capacity needs `storage: Always`, and no oracle, upgrade, moved_address or full_memory".to_string());
        }
        Ok(())
    }

    fn check_combinations(&self) -> Validation {
        if self.upgrades_or_moves() && self.server.storage != Storage::Always {
            return invalid(
                "cluster.tuning.upgrade and moved_address need `storage: Always`".to_string(),
            );
        }

        if self.upgrade.is_some() && !self.reconfigurations.is_empty() {
            return invalid("cluster.tuning.reconfigurations need the current release on every node, so no upgrade".to_string());
        }

        if self.oracle && self.refuses_commands() {
            return invalid(
                "cluster.tuning.oracle must be off with full_memory or raised limits".to_string(),
            );
        }
        Ok(())
    }

    /// Returns whether a server restarts for an upgrade, or at a new address.
    fn upgrades_or_moves(&self) -> bool {
        self.upgrade.is_some() || self.moved_address.is_some()
    }

    /// Returns whether servers refuse commands that the oracle expects to work, or the reverse.
    pub(crate) fn refuses_commands(&self) -> bool {
        let raises_limits = self.reconfigurations.iter().any(Reconfiguration::raises_limits);
        raises_limits || self.full_memory.is_some()
    }

    /// Returns whether some knob is set without its companion: another knob that must be overridden together with
    /// it.
    pub(crate) fn lacks_companion(&self) -> bool {
        let mut companions = self.knobs.keys().filter_map(|name| knobs::named(name)?.with);
        companions.any(|other| !self.knobs.contains_key(other))
    }
}
