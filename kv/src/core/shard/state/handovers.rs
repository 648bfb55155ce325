//! Handover state: the slots that a shard must still transfer to their replicas.

use std::collections::{BTreeMap, BTreeSet};

use super::sparse::{ConstDefault, Sparse};
use crate::core::{
    ring::{NodeSet, Ring},
    shard::config::ShardConfig,
    store::Store,
    types::{Key, NodeId, Slot},
};

/// A shard's outstanding handovers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Handovers {
    pub(crate) slots: BTreeMap<Slot, Handover>,
    /// The nodes with an unanswered offer, and that offer's age in rounds.
    pub(crate) offered: BTreeMap<NodeId, u32>,
    /// Slots that every recipient has confirmed and that are being dropped. A newer ring cancels the drop, because the
    /// slot may be ours again; otherwise the remaining records are offered again.
    pub(crate) drops: BTreeSet<Slot>,
}

/// The progress of one slot's handover, allocated on first use.
pub(crate) type Handover = Sparse<HandoverProgress>;

impl ConstDefault for HandoverProgress {
    const DEFAULT: &Self =
        &Self { confirmed: NodeSet::EMPTY, differ: NodeSet::EMPTY, after: BTreeMap::new() };
}

/// The replicas' responses to the handover of one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct HandoverProgress {
    /// The replicas that have every record, as positions in the replica list.
    pub(crate) confirmed: NodeSet,
    /// The replicas that reported a different digest. They are offered pages of versions.
    pub(crate) differ: NodeSet,
    /// The last key that each of those replicas has confirmed.
    pub(crate) after: BTreeMap<NodeId, Key>,
}

impl Handovers {
    /// Lists the handovers that a ring requires of a shard with this store.
    pub(crate) fn for_ring(ring: &Ring, config: &ShardConfig, store: &Store) -> Self {
        let is_lost = |slot: &Slot| !ring.owners(*slot).is_new(config.node);
        let slots = store
            .slots_matching(is_lost)
            .into_iter()
            .map(|slot| (slot, Handover::default()))
            .collect();
        Self { slots, offered: BTreeMap::new(), drops: BTreeSet::new() }
    }

    /// Returns whether every recipient has confirmed every slot.
    pub(crate) fn is_handed_over(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns the number of slots still to be handed over or dropped.
    pub(crate) fn len(&self) -> usize {
        self.slots.len() + self.drops.len()
    }
}
