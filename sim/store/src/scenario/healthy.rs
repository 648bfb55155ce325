//! Scenarios in which nothing goes wrong, and whose timers are far longer than any chain of round trips.

use kv::{core::time::Micros, node::config::NodeConfig};

use super::{Scenario, Tuning};

/// The `hedge_after` and the `request_timeout` of such a scenario. No hedge is sent sooner than a tenth of it.
const TIMER: Micros = Micros::from_millis(5_000);
/// The maximum sum of a link's latency, an fsync and the scheduler's delays.
pub(crate) const MAX_HOP_US: u64 = 10_000;

/// Returns whether a scenario is one of these.
pub(crate) fn is_healthy(scenario: &Scenario) -> bool {
    let Scenario { cluster, network, .. } = scenario;
    let scheduling = cluster.tuning.scheduling;

    let (_, max_latency_us) = network.usual.latency_us;
    let (_, max_fsync_us) = cluster.sync_us;
    let hop_us = max_latency_us + max_fsync_us + scheduling.batch_us + scheduling.preempt_us;

    let has_faults = !scenario.faults.is_empty()
        || !scenario.script.is_empty()
        || !scenario.cut_off.is_empty()
        || scenario.stale.is_some();
    let Tuning { nonces, spread_tokens, .. } = cluster.tuning;
    let is_tuned =
        cluster.tuning != Tuning { scheduling, nonces, spread_tokens, ..Tuning::default() };

    is_quiet(scenario)
        && !has_faults
        && !is_tuned
        && hop_us <= MAX_HOP_US
        && cluster.config == config(cluster.config.seed, cluster.config.shards)
}

/// Returns the configuration of the nodes of such a scenario.
pub(crate) fn config(seed: u64, shards: u16) -> NodeConfig {
    NodeConfig {
        seed,
        shards,
        hedge_after: TIMER,
        request_timeout: TIMER,
        pause_after: TIMER,
        ..NodeConfig::default()
    }
}

/// Returns whether a scenario has a fixed membership, and a sound network, sound disks and exact clocks.
pub(crate) fn is_quiet(Scenario { cluster, network, changes, .. }: &Scenario) -> bool {
    changes.is_empty()
        && network.links.is_empty()
        && network.usual.loss == 0
        && network.usual.reorder == 0
        && cluster.journal.is_none()
        && cluster.clocks.is_empty()
}
