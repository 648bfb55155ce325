//! Scenarios with a runbook, for full servers: an impatient operator, failures and wrong clocks, under any settings.
//!
//! A *runbook* is a list of steps, and its *theme* is the kind of step that it has most of. The *founders*
//! are the initial members. The *ballast* is the data that fills the cluster. A value that is repeated in a
//! `pick` is more likely.

mod settings;
mod steps;

use kv::{
    core::{
        quorum::Level,
        ring::{RING_SIZE, Weight},
        time::Micros,
    },
    node::config::NodeConfig,
};
use sim_engine::{
    Random,
    low_level::{
        swarm::pick,
        tally::{CoverageAssertion, Topic},
    },
};
use strum::{VariantArray as _, VariantNames as _};

use self::{settings::between, steps::Theme};
use super::{
    FAST_FSYNC_US,
    capacity::{BALLAST_KEYS, BALLAST_RECORD_BYTES},
    draft::Draft,
    tuning,
};
use crate::scenario::{
    Scenario, ServerSpec, Storage, Tuning, World,
    reconfiguration::{Reconfiguration, ReconfigurationKind, Sites},
    runbook::{Command, Runbook, RunbookEvent, Step},
};

// The latency of a link, without the delays of zones.
const MIN_LATENCY_US: u64 = 200;
const MAX_LATENCY_US: u64 = 1_000;

// The limits on clients range from what the runbook's own clients need to the highest that a scenario may have.
const MIN_CLIENTS: u64 = 512;
const MAX_CLIENTS: u64 = u32::MAX as u64;
const MIN_CLIENT_BYTES: u64 = 16 << 20;
const MAX_CLIENT_BYTES: u64 = 1 << 40;

/// The replication factor of the themes that do not vary it.
const REPLICAS: u32 = 3;
/// The number of zones in a cluster that has none.
const NO_ZONES: u8 = 0;
/// The percentage of a tight memory limit that the node's share of the ballast uses.
const TIGHT_USED_PERCENT: u64 = 80;
/// The share of the seeds with wrong clocks whose settings are chosen for the check of a counter that clients keep
/// incrementing.
const COUNTER_SHARE: f64 = 0.6;

/// Generates the scenario of a seed. The seed's remainder chooses the theme, so every range of seeds has all of them.
pub fn scenario(seed: u64) -> Scenario {
    let random = &mut Random::new(seed, "runbook");
    let theme = Theme::of(seed);
    let mut scenario = idle_servers(seed, random);

    let nodes = pick(theme.sizes(), random);
    let replication = replication(theme, random);
    let zones = zone_count(theme, random);
    let runbook = runbook(theme, nodes, zones, random);
    let config = settings::config(seed, max_round_trip(&runbook), random);

    let cluster = &mut scenario.cluster;
    cluster.nodes = nodes;
    if theme == Theme::Clocks && nodes == 1 {
        // Many shards are expensive among many nodes, so only a single node draws from the entire range.
        cluster.config = NodeConfig { shards: settings::draw("shards", random) as u16, ..config };
        cluster.replication = replication;
    } else if theme == Theme::Clocks && random.random_bool(COUNTER_SHARE) {
        // The check needs short timers, and the counter has a consensus register only with several replicas.
        cluster.config = with_default_timers(config);
        cluster.replication = replication.max(2);
    } else if theme == Theme::Reconnection {
        // The isolated node stays a member, and compares with a close peer before it has heard from a distant one.
        let sync_every = Micros::from_millis(pick(&[100, 200], random));
        cluster.config = NodeConfig { evict_after: Micros(0), sync_every, ..config };
        cluster.replication = replication;
    } else {
        cluster.config = config;
        cluster.replication = replication;
    }

    let mut server = server_with_journal(seed);
    if theme == Theme::Reconnection {
        // At ONE, an isolated node is rightly ready as soon as its links break.
        server.default_read = Level::Quorum;
        server.default_write = Level::Quorum;
    }

    let has_weights = theme == Theme::Membership && random.random_bool(0.4);
    let reconfigurations = Vec::from_iter(placements(nodes, zones, has_weights, random));
    cluster.tuning =
        Tuning { server, reconfigurations, runbook: Some(runbook), ..Tuning::default() };
    scenario
}

/// Returns a scenario of full servers whose links and disks are fast enough for the shortest request timeout.
fn idle_servers(seed: u64, random: &mut Random) -> Scenario {
    let mut draft = Draft::quiet(seed, random);
    draft.link.latency_us = (MIN_LATENCY_US, MAX_LATENCY_US);
    let mut scenario = draft.finish(random);
    // Finishing may add faults, but all failures must come from the runbook's steps.
    scenario.faults.clear();

    let cluster = &mut scenario.cluster;
    cluster.world = World::Full;
    cluster.slots = RING_SIZE;
    cluster.sync_us = FAST_FSYNC_US;
    // Shard counts for individual nodes would override the one in the configuration.
    cluster.shards.clear();
    scenario
}

/// Draws the replication factor.
fn replication(theme: Theme, random: &mut Random) -> usize {
    let any = settings::draw("replication", random) as usize;
    match theme {
        Theme::Memory | Theme::Failures | Theme::Reconnection => REPLICAS as usize,
        Theme::Membership | Theme::FewMembers | Theme::Clocks => pick(&[1, 2, 3, 3, any], random),
    }
}

/// Draws the number of zones.
fn zone_count(theme: Theme, random: &mut Random) -> u8 {
    if theme == Theme::Memory {
        // `memory_limits` assumes that each zone holds exactly one copy.
        pick(&[NO_ZONES, REPLICAS as u8], random)
    } else if theme == Theme::Reconnection {
        REPLICAS as u8
    } else {
        pick(&[NO_ZONES, NO_ZONES, NO_ZONES, 2, 3, 3, 4], random)
    }
}

/// Returns an upper bound on the round trip between two nodes.
fn max_round_trip(runbook: &Runbook) -> Micros {
    // A message is delayed by the zone that it leaves and by the one that it enters. The sum covers any such pair.
    let zone_delay_ms: u64 = runbook.zone_delays_ms.iter().sum();
    let one_way_us = MAX_LATENCY_US + zone_delay_ms * 1_000;
    Micros(2 * one_way_us)
}

/// Restores the default timeout and drift bound, and the grace period of tombstones, which depends on them.
fn with_default_timers(config: NodeConfig) -> NodeConfig {
    let NodeConfig { request_timeout, max_clock_drift, gc_grace, .. } = NodeConfig::default();
    NodeConfig { request_timeout, max_clock_drift, gc_grace, ..config }
}

/// Draws the servers' settings. The monitors read the rings from the journals, so every server needs one.
fn server_with_journal(seed: u64) -> ServerSpec {
    let mut server = tuning::of_servers(seed, Tuning::default()).server;
    if server.storage == Storage::Memory {
        server.storage = Storage::Unsynced;
    }
    server
}

/// Draws the steps, and the settings that only a runbook varies.
fn runbook(theme: Theme, nodes: u32, zones: u8, random: &mut Random) -> Runbook {
    let mut runbook = Runbook {
        steps: steps::draw(theme, nodes, random),
        max_memory: Vec::new(),
        zone_delays_ms: Vec::new(),
        max_clients: Some(between(MIN_CLIENTS, MAX_CLIENTS, random) as usize),
        max_client_memory: Some(between(MIN_CLIENT_BYTES, MAX_CLIENT_BYTES, random) as usize),
        non_atomic_multi: random.random_bool(0.5),
        cluster_masters_only: random.random_bool(0.5),
    };

    if theme == Theme::Memory {
        runbook.max_memory = memory_limits(nodes, zones != NO_ZONES, random);
    } else if theme == Theme::Reconnection {
        // A node revises its verdicts on two peers at times that differ by a few round trips to the distant one.
        runbook.zone_delays_ms = vec![0, 0, pick(&[30, 50, 50], random)];
    } else if zones >= 3 && random.random_bool(0.4) {
        // Two zones are close and a third is distant, to check that reads use the nearest quorum.
        let near_ms = pick(&[0, 2], random);
        let distant_ms = pick(&[10, 15], random);
        runbook.zone_delays_ms = vec![0, near_ms, distant_ms];
    }
    runbook
}

/// Draws the founders' zones and weights. Returns `None` if they have neither.
fn placements(
    nodes: u32,
    zones: u8,
    has_weights: bool,
    random: &mut Random,
) -> Option<Reconfiguration> {
    if zones == NO_ZONES && !has_weights {
        return None;
    }

    let weights =
        (0..nodes).map(|_| if has_weights { steps::weight(random) } else { Weight::default() });
    let kind = if zones == NO_ZONES {
        ReconfigurationKind::Weights(weights.collect())
    } else {
        // Deal the founders out to the zones in turn.
        let sites = (0..zones).cycle().zip(weights).collect();
        ReconfigurationKind::Rebalance(Sites(sites))
    };
    Some(Reconfiguration { at_ms: 0, kind })
}

/// Draws each node's memory limit in bytes, for three replicas. Some limits, always including that of node 1, are tight:
/// they leave little capacity beyond the node's share of the ballast.
fn memory_limits(nodes: u32, has_zones: bool, random: &mut Random) -> Vec<u64> {
    let copy_bytes = u64::from(BALLAST_KEYS) * BALLAST_RECORD_BYTES;
    let nodes_with_joiners = nodes + steps::MAX_JOINS;

    // Each of three founders holds a full copy, which mostly exceeds its limit.
    if nodes == REPLICAS {
        let percent_of_copy = pick(&[90, 90, 130], random);
        let limit = copy_bytes * percent_of_copy / 100;
        return vec![limit; nodes_with_joiners as usize];
    }

    let tight_probability = pick(&[0.0, 0.0, 0.5, 1.0], random);
    let mut limits = Vec::new();
    for index in 0..nodes_with_joiners {
        let held_bytes = if has_zones {
            // The founders are dealt out to three zones, each of which holds one copy.
            let zone = index % REPLICAS;
            let zone_size = (0..nodes).filter(|founder| founder % REPLICAS == zone).count();
            copy_bytes / zone_size as u64
        } else {
            u64::from(REPLICAS) * copy_bytes / u64::from(nodes)
        };

        let tight_limit = held_bytes * 100 / TIGHT_USED_PERCENT;
        // No node holds more than one copy, so this fits any share of the data.
        let ample_limit = 2 * copy_bytes;
        let is_tight = index == 0 || random.random_bool(tight_probability);
        limits.push(if is_tight { tight_limit } else { ample_limit });
    }
    limits
}

/// Returns the coverage assertions of a sweep.
pub fn gates() -> Vec<CoverageAssertion> {
    let mut names = [Step::VARIANTS, Command::VARIANTS].concat();
    names.extend(RunbookEvent::VARIANTS.iter().map(<&str>::from));

    let mut assertions = Vec::new();
    for name in names {
        assertions.push(CoverageAssertion::new(Topic::Event, format!("runbook: {name}")));
    }
    for probe in ["clocks: a floor was ahead", "clocks: a shard gained a lead"] {
        assertions.push(CoverageAssertion::new(Topic::Event, String::from(probe)));
    }
    assertions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_generated_runbook_is_valid() {
        for seed in 0..500 {
            if let Err(error) = scenario(seed).check() {
                panic!("seed {seed}: {error}");
            }
        }
    }

    #[test]
    fn zones_that_are_too_distant_for_the_timeout_are_rejected() {
        let mut scenario = scenario(0);
        scenario.cluster.config.request_timeout = Micros::from_millis(1_000);
        scenario.cluster.tuning.runbook.as_mut().unwrap().zone_delays_ms = vec![50; 3];

        let error = scenario.check().unwrap_err().to_string();
        assert!(error.contains("the longest round trip"), "{error}");
    }
}
