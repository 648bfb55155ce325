//! The store's part of shrinking and mutation: simpler clusters and operations, and unique values for mutated
//! scenarios.

use std::collections::BTreeSet;

use harness::low_level::{breed::Breedable, shrink::Shrinkable};
use kv::{
    core::{ring::RING_SIZE, time::Micros},
    node::config::NodeConfig,
};

use crate::{
    generate,
    scenario::{Action, Cluster, Operation, Scenario, tuned},
    system::Store,
};

const SHORT_KEYS: [&str; 3] = ["a", "b", "c"];

impl Breedable for Store {
    fn make_unique(action: &mut Action, number: usize) {
        if let Some(value) = action.value_mut() {
            *value = format!("v{number}");
        }
    }
}

impl Shrinkable for Store {
    fn is_fair(scenario: &Scenario) -> bool {
        generate::is_fair(&tuned(scenario))
    }

    fn simpler_clusters(cluster: &Cluster, max_node: u32) -> Vec<Cluster> {
        let mut all = Vec::new();
        let mut with = |change: &dyn Fn(&mut Cluster)| {
            let mut simpler = cluster.clone();
            change(&mut simpler);
            all.push(simpler);
        };
        if cluster.nodes > max_node.max(1) {
            with(&|c| {
                c.nodes = max_node;
                c.clocks.truncate(max_node as usize);
            });
            with(&|c| {
                c.nodes -= 1;
                c.clocks.truncate(c.nodes as usize);
            });
        }
        with(&|c| c.journal = None);
        with(&|c| c.clocks.clear());
        with(&|c| c.opened = 0);
        if cluster.replication > cluster.nodes as usize {
            with(&|c| c.replication = c.nodes as usize);
        }
        if cluster.replication > 1 {
            with(&|c| c.replication -= 1);
        }
        with(&|c| c.slots = RING_SIZE);
        with(&|c| c.sync_us = (c.sync_us.0, c.sync_us.0));
        // With automatic eviction, the operator waits for it, which lengthens the run.
        let never = Micros(0);
        with(&|c| (c.config.detect_every, c.config.evict_after) = (never, never));
        let defaults = NodeConfig::default();
        with(&|c| c.shards.clear());
        with(&|c| c.config.shards = 1);
        with(&|c| {
            (c.config.page, c.config.max_in_flight) = (defaults.page, defaults.max_in_flight)
        });
        with(&|c| {
            (c.config.max_hints, c.config.hint_for) = (defaults.max_hints, defaults.hint_for)
        });
        with(&|c| c.config.gc_grace = defaults.gc_grace);
        with(&|c| c.config.bounds = defaults.bounds);
        with(&|c| c.config.sync_every = defaults.sync_every);
        all
    }

    fn simpler_operations(all: &[Operation]) -> Vec<Vec<Operation>> {
        let with = |change: &dyn Fn(&mut Action)| {
            let mut simpler = all.to_vec();
            for operation in simpler.iter_mut() {
                change(&mut operation.action);
            }
            simpler
        };
        let mut simpler = vec![with(&shorten_value), with(&drop_deadline)];
        let keys: BTreeSet<&str> = all.iter().map(|operation| operation.action.key()).collect();
        // Keys have different replicas, so try several short ones.
        for long in keys.iter().filter(|key| key.len() > 1) {
            for short in SHORT_KEYS.into_iter().filter(|short| !keys.contains(short)) {
                simpler.push(with(&|action| {
                    if action.key() == *long {
                        *action.key_mut() = short.into();
                    }
                }));
            }
        }
        simpler
    }
}

/// Removes the dots that pad a long value.
fn shorten_value(action: &mut Action) {
    if let Some(value) = action.value_mut() {
        value.truncate(value.trim_end_matches('.').len());
    }
}

fn drop_deadline(action: &mut Action) {
    if let Action::PutFor(key, value, _, level) = action {
        *action = Action::Put(std::mem::take(key), std::mem::take(value), *level);
    }
}
