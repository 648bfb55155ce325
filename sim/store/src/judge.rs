//! Dispatch to the property checkers when a run ends. P2, P14, P17 and slot ownership are also checked after each step,
//! in the module `invariants`.
//!
//! [`Guarantee`] lists every property, and [`Property`] a part of them under the same ids. Both implement the
//! harness's trait for a list of properties, which is imported as `Properties`.

use std::sync::Arc;

use kv::core::{
    record::Record,
    ring::Ring,
    types::{Key, NodeId},
};
use sim_engine::{
    Violation,
    low_level::{
        property::{HasProperties, Property as Properties, check_properties},
        tally::Tally,
        world::World,
    },
};
use strum::VariantArray as _;

use crate::{
    operator::StoreOperator,
    properties::{
        Property,
        catalog::Guarantee,
        clock_causality,
        consistency::{
            conditional, linearizability, monotonic_reads, one_all_overlap, quorum_visibility,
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
        // A `Property` is checked as the `Guarantee` with the same id.
        let id = <&str>::from(self);
        let guarantee = Guarantee::VARIANTS
            .iter()
            .find(|guarantee| guarantee.id() == id)
            .expect("the list is complete");
        guarantee.judge(&(evidence, &evidence.history), tally)
    }
}

/// The second input is the history as the clients saw it, with the conditional commands that the evidence omits.
impl Properties<(&Evidence, &[Done])> for Guarantee {
    fn judge(self, input: &(&Evidence, &[Done]), tally: &mut Tally) -> Result<(), Violation> {
        let (evidence, client_history) = *input;
        let history = &evidence.history;
        match self {
            Self::ReadValidity => read_validity::check(history, tally),
            Self::Convergence => convergence::check(evidence, tally),
            Self::QuorumVisibility => quorum_visibility::check(history),
            Self::MonotonicReads => monotonic_reads::check(history),
            Self::IndeterminateWrites => indeterminate_writes::check(evidence),
            Self::WriteOrder => write_order::check(history),
            Self::SessionGuarantees => session_guarantees::check(history),
            Self::OneAllOverlap => one_all_overlap::check(history, evidence.ring_changes),
            Self::UniqueVersions => unique_versions::check(history, tally),
            Self::Durability => {
                let crashed = &evidence.all_crashed;
                let lost = &evidence.disks_lost;
                durability::check(
                    history,
                    crashed,
                    (lost, &evidence.collected),
                    evidence.least_owners,
                )
            }
            Self::NoResurrection => no_resurrection::check(history),
            Self::Linearizability => linearizability::check(history, tally),
            Self::ClockCausality => clock_causality::check(history, &evidence.told),
            Self::NoDelayedWrites => {
                no_delayed_writes::check(history, &evidence.written, &evidence.config)
            }
            Self::ScanCompleteness => scan_completeness::check(history, &evidence.written, tally),
            Self::ConditionalWrites => conditional::check_history(client_history),
            // These are checked after each step, with the run's plan, or only on full servers.
            Self::MonotonicReplica
            | Self::SafeReconfiguration
            | Self::Expiry
            | Self::PipelineOrder
            | Self::SlowMinority
            | Self::BoundedResends
            | Self::ZonePlacement
            | Self::ZoneSurvival
            | Self::ChangeCapacity
            | Self::Availability
            | Self::JustifiedChanges
            | Self::TruthfulReports => Ok(()),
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

impl HasProperties for Store {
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

    fn check_properties(
        evidence: &Evidence,
        history: &[Done],
        tally: &mut Tally,
    ) -> Option<Violation> {
        check_properties::<_, Guarantee>(&(evidence, history), tally)
    }

    fn held(world: &World<Self>, operator: &StoreOperator, key: &str) -> Vec<(u32, Held)> {
        let ring = operator.current();
        let owners = ring.owners(ring.slot_of(key));
        let stored_key = Key::trusted(key);

        let mut held = Vec::new();
        for node in world.hosts.nodes() {
            let inspected = inspect(&world.hosts, NodeId(node), |running| {
                running.inspect_key(&stored_key, |shard| shard.record(key))
            });
            // A node that is not running is left out.
            let Some(record) = inspected else { continue };

            let is_owner = owners.position(NodeId(node)).is_some();
            held.push((node, Held { is_owner, record }));
        }
        held
    }
}
