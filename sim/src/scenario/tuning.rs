//! Tuning: the parts of a cluster's setup that are not in a node's configuration.

use std::collections::BTreeMap;

use harness::scenario::sense::{Sense, no_sense, within};
use kv::core::quorum::Level;
use serde::{Deserialize, Serialize};

use super::knobs;

/// Size limits, scheduling and server settings. The default is production's, with one input per step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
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
}

/// The order of work inside a node, which a server's threads and sockets determine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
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
#[non_exhaustive]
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
#[non_exhaustive]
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

impl Tuning {
    /// Calls `run` with these knobs in effect on this thread, and restores the defaults even if it panics.
    pub(crate) fn with_knobs<T>(&self, run: impl FnOnce() -> T) -> T {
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

    pub(super) fn check(&self) -> Sense {
        let Scheduling { batch_us, preempt_us, .. } = self.scheduling;
        within("cluster.tuning.scheduling.batch_us", batch_us, 0..=1_000_000)?;
        within("cluster.tuning.scheduling.preempt_us", preempt_us, 0..=1_000_000)?;
        for (name, value) in &self.knobs {
            let Some(knob) = knobs::named(name) else {
                return no_sense(format!(
                    "cluster.tuning.knobs has no {name:?}; sim/src/scenario/sizes.txt lists the knobs"
                ));
            };
            let values = || knob.values.iter().copied();
            let range = values().min().unwrap_or(0)..=values().max().unwrap_or(0);
            within(&format!("cluster.tuning.knobs.{name}"), *value, range)?;
        }
        Ok(())
    }

    /// Returns whether a knob lacks the one that must be overridden with it.
    pub(crate) fn lacks_companion(&self) -> bool {
        let mut companions = self.knobs.keys().filter_map(|name| knobs::named(name)?.with);
        companions.any(|other| !self.knobs.contains_key(other))
    }
}
