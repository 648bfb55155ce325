//! What a shard has still to hand over.

use std::collections::{BTreeMap, BTreeSet};

use super::sparse::{Sparse, Usual};
use crate::core::{
    ring::{NodeSet, Ring},
    shard::config::ShardConfig,
    store::Store,
    types::{Key, NodeId, Slot},
};

/// What is still to be handed over.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Gives {
    pub(crate) slots: BTreeMap<Slot, Give>,
    /// To whom something was offered that has not answered: how many rounds ago.
    pub(crate) offered: BTreeMap<NodeId, u32>,
    /// Slots that all who are to have them have, and that are being forgotten. On a newer ring what is left of
    /// them is offered anew: it may be ours again.
    pub(crate) drops: BTreeSet<Slot>,
}

/// How far the handover of a slot is.
pub(crate) type Give = Sparse<Begun>;

impl Usual for Begun {
    const USUAL: &Self =
        &Self { confirmed: NodeSet::EMPTY, differ: NodeSet::EMPTY, after: BTreeMap::new() };
}

/// What the owners of a slot have answered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Begun {
    /// The owners that have everything, as positions among the owners.
    pub(crate) confirmed: NodeSet,
    /// Those of the others that said that they do not hold the same: they are told the versions.
    pub(crate) differ: NodeSet,
    /// Up to where these have them.
    pub(crate) after: BTreeMap<NodeId, Key>,
}

impl Gives {
    /// What a ring asks of a shard that holds this.
    pub(crate) fn of(ring: &Ring, config: &ShardConfig, store: &Store) -> Self {
        let is_lost = |slot: &Slot| !ring.owners(*slot).is_new(config.node);
        let slots =
            store.slots_that(is_lost).into_iter().map(|slot| (slot, Give::default())).collect();
        Self { slots, offered: BTreeMap::new(), drops: BTreeSet::new() }
    }

    /// Whether others have all that they are to have.
    pub(crate) fn is_handed_over(&self) -> bool {
        self.slots.is_empty()
    }

    /// Slots that are still to be handed over or forgotten.
    pub(crate) fn len(&self) -> usize {
        self.slots.len() + self.drops.len()
    }
}
