//! The store's part of shrinking: simpler clusters and operations.

use std::collections::BTreeSet;

use kv::{
    core::{ring::RING_SIZE, time::Micros},
    node::config::NodeConfig,
};
use sim_engine::low_level::shrink::Shrinkable;

use crate::{
    generate,
    scenario::{
        Action, Cluster, Drill, Operation, Scenario, Scheduling, ServerSpec, runbook::Runbook,
    },
    system::Store,
};

/// The names that replace longer keys.
const SHORT_KEYS: [&str; 3] = ["a", "b", "c"];

impl Shrinkable for Store {
    fn is_fair(scenario: &Scenario) -> bool {
        generate::is_fair(scenario)
    }

    /// Returns the candidates for a simpler cluster. `max_node` is the highest node that the scenario refers
    /// to.
    fn simpler_clusters(cluster: &Cluster, max_node: u32) -> Vec<Cluster> {
        let mut candidates = Candidates { original: cluster, all: Vec::new() };

        // The checks of a runbook depend on its cluster, so only steps are removed.
        if let Some(runbook) = &cluster.tuning.runbook {
            candidates.remove_steps(runbook);
            return candidates.all;
        }

        candidates.simplify_tuning();
        // The node of the drill must remain too.
        candidates.remove_nodes(max_node.max(cluster.drill.map_or(0, Drill::node)));
        candidates.simplify_hosts_and_ring();
        candidates.simplify_config();
        candidates.all
    }

    /// Returns the candidates for simpler operations: without padding, without TTLs, or with one key
    /// shortened.
    fn simpler_operations(all: &[Operation]) -> Vec<Vec<Operation>> {
        // Returns a copy of the operations, with a change applied to each.
        let with = |change: &dyn Fn(&mut Action)| {
            let mut simpler = all.to_vec();
            for operation in &mut simpler {
                change(&mut operation.action);
            }
            simpler
        };
        let mut simpler = vec![with(&shorten_value), with(&drop_ttl)];

        let keys: BTreeSet<&str> = all.iter().map(|operation| operation.action.key()).collect();
        // Keys have different replicas, so try several short ones.
        for long in keys.iter().filter(|key| key.len() > 1) {
            for short in SHORT_KEYS.into_iter().filter(|short| !keys.contains(short)) {
                simpler.push(with_plain_key(all, long, short));
            }
        }
        simpler
    }
}

/// Simpler versions of a cluster, in the order in which the shrinker tries them.
struct Candidates<'a> {
    original: &'a Cluster,
    all: Vec<Cluster>,
}

impl Candidates<'_> {
    /// Adds a copy of the original with one change.
    fn offer(&mut self, change: impl FnOnce(&mut Cluster)) {
        let mut simpler = self.original.clone();
        change(&mut simpler);
        self.all.push(simpler);
    }

    /// Removes one step of the runbook at a time, from the last to the first.
    fn remove_steps(&mut self, runbook: &Runbook) {
        for index in (0..runbook.steps.len()).rev() {
            let mut shorter = runbook.clone();
            shorter.steps.remove(index);
            self.offer(|cluster| cluster.tuning.runbook = Some(shorter));
        }
    }

    /// Removes the drill, or one part of the tuning.
    fn simplify_tuning(&mut self) {
        let tuning = &self.original.tuning;

        self.offer(|cluster| cluster.drill = None);
        self.offer(|cluster| cluster.tuning.oracle = false);
        self.offer(|cluster| cluster.tuning.sessions = false);
        self.offer(|cluster| cluster.tuning.upgrade = None);
        self.offer(|cluster| cluster.tuning.moved_address = None);
        self.offer(|cluster| cluster.tuning.full_memory = None);
        self.offer(|cluster| cluster.tuning.lost_messages = None);
        self.offer(|cluster| cluster.tuning.stray_files = false);
        self.offer(|cluster| cluster.tuning.shared_slot = false);
        self.offer(|cluster| cluster.tuning.nonces = false);
        self.offer(|cluster| cluster.tuning.spread_tokens = false);

        for index in 0..tuning.graceful_stops.len() {
            self.offer(|cluster| _ = cluster.tuning.graceful_stops.remove(index));
        }
        for index in 0..tuning.reconfigurations.len() {
            self.offer(|cluster| _ = cluster.tuning.reconfigurations.remove(index));
        }

        self.offer(|cluster| cluster.tuning.server = ServerSpec::default());
        self.offer(|cluster| cluster.tuning.scheduling = Scheduling::default());
        self.offer(|cluster| cluster.tuning.knobs.clear());
        for name in tuning.knobs.keys() {
            self.offer(|cluster| _ = cluster.tuning.knobs.remove(name));
        }
    }

    /// Removes all nodes above `max_node`, or else only the last.
    fn remove_nodes(&mut self, max_node: u32) {
        let nodes = self.original.nodes;
        if nodes <= max_node.max(1) {
            return;
        }

        for remaining in [max_node, nodes - 1] {
            self.offer(|cluster| {
                cluster.nodes = remaining;
                cluster.clocks.truncate(remaining as usize);
            });
        }
    }

    fn simplify_hosts_and_ring(&mut self) {
        // Perfect journals, perfect clocks, and no earlier starts.
        self.offer(|cluster| cluster.journal = None);
        self.offer(|cluster| cluster.clocks.clear());
        self.offer(|cluster| cluster.opened = 0);

        let nodes = self.original.nodes as usize;
        if self.original.replication > nodes {
            self.offer(|cluster| cluster.replication = nodes);
        }
        if self.original.replication > 1 {
            self.offer(|cluster| cluster.replication -= 1);
        }

        // The default ring, and fsyncs of a constant duration.
        self.offer(|cluster| cluster.slots = RING_SIZE);
        let (min_fsync_us, _) = self.original.sync_us;
        self.offer(|cluster| cluster.sync_us = (min_fsync_us, min_fsync_us));
    }

    fn simplify_config(&mut self) {
        // Zero turns these off. With automatic eviction, the operator waits for it, which lengthens the run.
        self.offer(|cluster| {
            cluster.config.detect_every = Micros(0);
            cluster.config.evict_after = Micros(0);
        });

        // The same number of shards on all nodes, and a single shard.
        self.offer(|cluster| cluster.shards.clear());
        self.offer(|cluster| cluster.config.shards = 1);

        // Restore defaults, so that only the settings that the failure needs stand out.
        let defaults = NodeConfig::default();
        self.offer(|cluster| {
            cluster.config.page = defaults.page;
            cluster.config.max_in_flight = defaults.max_in_flight;
        });
        self.offer(|cluster| {
            cluster.config.max_hints = defaults.max_hints;
            cluster.config.hint_for = defaults.hint_for;
        });
        self.offer(|cluster| cluster.config.gc_grace = defaults.gc_grace);
        self.offer(|cluster| cluster.config.bounds = defaults.bounds);
        self.offer(|cluster| cluster.config.sync_every = defaults.sync_every);
    }
}

/// Returns the operations with a key renamed to one without conditional commands. Its commands become puts.
fn with_plain_key(all: &[Operation], old: &str, new: &str) -> Vec<Operation> {
    let mut renamed = all.to_vec();
    for (index, Operation { action, .. }) in renamed.iter_mut().enumerate() {
        if action.key() != old {
            continue;
        }
        match action {
            Action::Conditional(..) => {
                *action = Action::Put(new.into(), format!("command {index}"), action.level());
            }
            _ => *action.key_mut() = new.into(),
        }
    }
    renamed
}

/// Removes the dots that pad a long value.
fn shorten_value(action: &mut Action) {
    if let Some(value) = action.value_mut() {
        value.truncate(value.trim_end_matches('.').len());
    }
}

fn drop_ttl(action: &mut Action) {
    if let Action::PutFor(key, value, _, level) = action {
        *action = Action::Put(std::mem::take(key), std::mem::take(value), *level);
    }
}
