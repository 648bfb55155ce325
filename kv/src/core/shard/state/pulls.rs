//! What a shard has still to pull.

use std::{collections::BTreeMap, sync::Arc};

use super::sparse::{Sparse, Usual};
use crate::core::{
    ring::{NodeSet, Owners, Ring},
    shard::config::ShardConfig,
    time::Timestamp,
    types::{Key, NodeId, Slot},
};

/// Rounds without an answer after which an owner is asked again, and others are asked too.
pub const SILENT_ROUNDS: u32 = 8;

/// What is still to be pulled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Pulls {
    /// The slots whose turn it is, ascending.
    pub(crate) slots: Vec<(Slot, Pull)>,
    /// How many come after them.
    later: usize,
    /// From where on those are looked for.
    next: u16,
    /// Whom we asked and have not heard of: how many rounds ago.
    pub(crate) asked: BTreeMap<NodeId, u32>,
    /// Counts rounds.
    pub(crate) rounds: u32,
    /// In how many of the slots something is being forgotten.
    pub(crate) clearing: usize,
}

/// How far the pull of a slot is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Pull {
    /// The old owners that sent all they have, as positions among the owners.
    pub(crate) done: NodeSet,
    /// Those of the others that were asked, and whose answer is on its way.
    pub(crate) asked: NodeSet,
    pub(crate) rest: Sparse<Rest>,
}

/// What only the pull of a slot with records has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Rest {
    /// Up to where the old owners are that have not sent all.
    pub(crate) after: BTreeMap<NodeId, Key>,
    /// What was here before is being forgotten. The slot is pulled after that.
    pub(crate) clears: Option<Clears>,
    /// How often that was so. An answer to an earlier question says that somebody has the same as was here *then*.
    pub(crate) begun: u32,
}

impl Usual for Rest {
    const USUAL: &Self = &Self { after: BTreeMap::new(), clears: None, begun: 0 };
}

/// Records of a slot that may have been deleted since are being forgotten.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Clears {
    /// Those up to this timestamp.
    pub(crate) upto: Timestamp,
    /// The last key that was looked at.
    pub(crate) after: Option<Key>,
}

impl Pulls {
    /// What a ring asks of a shard.
    pub(crate) fn of(ring: &Ring, config: &ShardConfig) -> Self {
        let mut pulls = Self { next: config.shard, ..Self::default() };
        // Most members gain nothing by a change, and a ring has far fewer owner sets than slots.
        if ring.is_joint() && ring.owner_sets().any(|owners| owners.pulls(config.node)) {
            pulls.later = wanted(ring, config, config.shard).count();
            pulls.go_on(ring, config);
        }
        pulls
    }

    /// The next slots have their turn when others are done: a ring may have thousands.
    pub(crate) fn go_on(&mut self, ring: &Ring, config: &ShardConfig) {
        let open = self.slots.len() - self.clearing;
        let room = config.bounds.slots_pulled.saturating_sub(open).min(self.later);
        self.slots.reserve(room);
        for (slot, done) in wanted(ring, config, self.next).take(room) {
            self.next = slot.0.saturating_add(config.shards);
            self.later -= 1;
            self.slots.push((slot, Pull { done, ..Pull::default() }));
        }
    }

    /// A shard of an old owner answered, and may be asked again. The owner's other shards answer for themselves.
    pub(crate) fn answered(&mut self, ring: &Ring, from: NodeId, (shard, shards): (u16, u16)) {
        self.asked.remove(&from);
        let mut position = by_owners(ring, |owners| owners.position(from));
        for (slot, pull) in &mut self.slots {
            if let Some(at) = position(*slot)
                && pull.asked.contains(at)
                && slot.0.checked_rem(shards) == Some(shard)
            {
                pull.asked.remove(at);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether a slot is still to be pulled, or is being pulled.
    pub(crate) fn awaits(&self, slot: Slot, owners: &Owners, node: NodeId) -> bool {
        index_of(slot, &self.slots, 0).is_some()
            || (slot.0 >= self.next && Pull::of(owners, node).is_some())
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len() + self.later
    }
}

/// Where a slot is among ascending ones. Answers name slots in order, so it is likely to be at `guess`, or soon after it.
#[inline]
pub(crate) fn index_of(slot: Slot, slots: &[(Slot, Pull)], guess: usize) -> Option<usize> {
    const NEAR: usize = 8;
    let near = (guess..slots.len()).take(NEAR).find(|at| slots[*at].0 == slot);
    near.or_else(|| slots.binary_search_by_key(&slot, |(slot, _)| *slot).ok())
}

/// A function of a slot's owners that remembers its last result: between two tokens all slots have the same owners.
pub(crate) fn by_owners<T: Copy>(ring: &Ring, of: impl Fn(&Owners) -> T) -> impl FnMut(Slot) -> T {
    let mut last: Option<(&Arc<Owners>, T)> = None;
    move |slot| {
        let owners = ring.owners(slot);
        match last {
            Some((same, result)) if Arc::ptr_eq(same, owners) => result,
            _ => last.insert((owners, of(owners))).1,
        }
    }
}

/// The same for a function of a slot's owners, of whose turn it is among them, and of whom its pull has asked and heard.
/// Neighbouring slots mostly have come equally far.
pub(crate) fn by_progress(
    ring: &Ring,
    mut of: impl FnMut(Slot, &Owners, &Pull) -> NodeSet,
) -> impl FnMut(Slot, &Pull) -> NodeSet {
    const TURNS: usize = 8;
    let mut known = [None; TURNS];
    let mut count = by_owners(ring, |owners| owners.old().len());
    move |slot, pull| {
        let owners = ring.owners(slot);
        let turn = turn(slot, count(slot));
        let known = &mut known[turn % TURNS];
        let this = (Arc::as_ptr(owners), turn);
        match known {
            Some((that, done, asked, result))
                if *that == this && *done == pull.done && *asked == pull.asked =>
            {
                *result
            }
            _ => known.insert((this, pull.done, pull.asked, of(slot, owners, pull))).3,
        }
    }
}

/// Which of so many old owners is asked first: each slot begins with another one.
#[inline]
fn turn(slot: Slot, old: usize) -> usize {
    usize::from(slot.0 % old as u16)
}

/// The slots that a shard has to pull, from some slot of its own on, each with the owners that it need not ask.
fn wanted(ring: &Ring, config: &ShardConfig, from: u16) -> impl Iterator<Item = (Slot, NodeSet)> {
    let mut done = by_owners(ring, |owners| Pull::of(owners, config.node).map(|pull| pull.done));
    let slots = (from..ring.size()).step_by(usize::from(config.shards)).map(Slot);
    slots.filter_map(move |slot| Some((slot, done(slot)?)))
}

impl Pull {
    /// What a node has to pull of a slot with these owners, if anything.
    fn of(owners: &Owners, node: NodeId) -> Option<Self> {
        if !owners.pulls(node) {
            return None;
        }
        // Who was an owner before has what it has.
        let own = owners.position(node).filter(|at| owners.old().contains(*at));
        let pull = Self { done: own.into_iter().collect(), ..Self::default() };
        (!pull.is_done(owners)).then_some(pull)
    }

    #[inline]
    pub(crate) fn is_done(&self, owners: &Owners) -> bool {
        self.done.and(owners.old()).len() >= owners.needed()
    }

    /// The old owners to ask next, as positions among the owners: as many as are missing, but no more than so many, those
    /// that answer first.
    #[inline]
    pub(crate) fn sources(
        &self,
        slot: Slot,
        owners: &Owners,
        silent: NodeSet,
        most: usize,
    ) -> NodeSet {
        let missing = (owners.needed() - self.done.and(owners.old()).len()).min(most);
        // The old owners come first.
        let old = owners.old().len();
        let (mut at, mut count) = (turn(slot, old), 0);
        let (mut sources, answer) =
            (NodeSet::EMPTY, owners.old().without(self.done).without(silent));
        for _ in 0..old {
            if count < missing && answer.contains(at) {
                sources.insert(at);
                count += 1;
            }
            at = if at + 1 == old { 0 } else { at + 1 };
        }
        // Whoever is silent may still answer: it is asked beside those that replace it.
        if count < missing { owners.old().without(self.done) } else { sources }
    }
}
