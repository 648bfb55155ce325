//! Dispatch to the property checkers when a run ends. P2, P14, P17 and slot ownership are also checked after each step,
//! in [`crate::invariants`].

use std::sync::Arc;

use harness::{
    property::{Judged, Property as Properties},
    tally::Tally,
    violation::Violation,
    world::World,
};
use kv::core::{
    record::Record,
    ring::Ring,
    types::{Key, NodeId},
};

use crate::{
    operator::StoreOperator,
    properties::{
        Property, clock_causality,
        consistency::{
            linearizability, monotonic_reads, one_all_overlap, quorum_visibility,
            session_guarantees, write_order,
        },
        convergence, durability,
        evidence::Evidence,
        indeterminate_writes, no_delayed_writes, no_resurrection, read_validity, scan_completeness,
        unique_versions,
    },
    scenario::Scenario,
    system::{Done, Store, inspect},
};

impl Properties<Evidence> for Property {
    fn judge(self, evidence: &Evidence, tally: &mut Tally) -> Result<(), Violation> {
        let history = &evidence.history;
        match self {
            Self::P0 => read_validity::check(history, tally),
            Self::P1 => convergence::check(evidence, tally),
            Self::P3 => quorum_visibility::check(history),
            Self::P4 => monotonic_reads::check(history),
            Self::P5 => indeterminate_writes::check(evidence),
            Self::P6 => write_order::check(history),
            Self::P7 => session_guarantees::check(history),
            Self::P8 => one_all_overlap::check(history, evidence.ring_changes),
            Self::P9 => unique_versions::check(history, tally),
            Self::P10 => {
                let (crashed, lost) = (&evidence.all_crashed, &evidence.disks_lost);
                durability::check(
                    history,
                    crashed,
                    (lost, &evidence.collected),
                    evidence.least_owners,
                )
            }
            Self::P11 => no_resurrection::check(history),
            Self::P13 => linearizability::check(history, tally),
            Self::P14 => clock_causality::check(history, &evidence.told),
            Self::P16 => no_delayed_writes::check(history, &evidence.written, &evidence.config),
            Self::P18 => scan_completeness::check(history, &evidence.written, tally),
        }
    }
}

/// A node's final state for one key.
#[derive(Clone, Debug)]
pub struct Held {
    /// Whether the node is a replica of the key's slot.
    pub is_owner: bool,
    /// The node's record of the key, if any.
    pub record: Option<Record>,
}

impl Judged for Store {
    type Evidence = Evidence;
    type Property = Property;
    type Held = Held;

    fn evidence(
        _: &Scenario,
        world: &World<Self>,
        operator: &StoreOperator,
        history: &[Done],
    ) -> Evidence {
        let rings: (&Arc<Ring>, &Arc<Ring>) = (operator.first(), operator.current());
        Evidence::of(world, history, rings, operator.disks_lost(world))
    }

    fn held(world: &World<Self>, operator: &StoreOperator, key: &str) -> Vec<(u32, Held)> {
        let ring = operator.current();
        let owners = ring.owners(ring.slot_of(key));
        let of_key = Key::trusted(key);
        let nodes = world.hosts.nodes().filter_map(|node| {
            let is_owner = owners.position(NodeId(node)).is_some();
            let record = inspect(&world.hosts, NodeId(node), |n| {
                n.inspect_key(&of_key, |shard| shard.record(key))
            });
            record.map(|record| (node, Held { is_owner, record }))
        });
        nodes.collect()
    }
}
