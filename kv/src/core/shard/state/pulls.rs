//! Pull state: the slots that a shard must still fetch from their old replicas.

use std::{collections::BTreeMap, sync::Arc};

use super::sparse::{ConstDefault, Sparse};
use crate::core::{
    ring::{NodeSet, Owners, Ring},
    shard::config::ShardConfig,
    time::Timestamp,
    types::{Key, NodeId, Slot},
};

/// The rounds without a response after which a request is resent, and a pull also turns to other replicas.
pub const SILENT_ROUNDS: u32 = 8;

/// A shard's outstanding pulls.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Pulls {
    /// The slots that are being pulled now, in ascending order.
    pub(crate) slots: Vec<(Slot, Pull)>,
    /// The number of slots queued behind them.
    queued: usize,
    /// The slot at which the search for queued slots resumes.
    next: u16,
    /// The nodes with an unanswered request, and that request's age in rounds.
    pub(crate) requested: BTreeMap<NodeId, u32>,
    /// The round counter.
    pub(crate) rounds: u32,
    /// The number of active slots whose leftover records are being cleared.
    pub(crate) clearing: usize,
}

/// The progress of one slot's pull.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Pull {
    /// The old replicas that have sent all their records, as positions in the replica list.
    pub(crate) done: NodeSet,
    /// The replicas with a request in flight.
    pub(crate) requested: NodeSet,
    pub(crate) details: Sparse<PullDetails>,
}

/// The part of a pull's state that only a non-empty slot needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct PullDetails {
    /// The last key received from each old replica that has more to send.
    pub(crate) after: BTreeMap<NodeId, Key>,
    /// Set while leftover records are being cleared. The pull resumes afterwards.
    pub(crate) clearing: Option<Clearing>,
    /// The number of times that clearing restarted the pull. A response to an earlier attempt is invalid, because it
    /// was compared with the slot's contents before the clearing.
    pub(crate) restarts: u32,
}

impl ConstDefault for PullDetails {
    const DEFAULT: &Self = &Self { after: BTreeMap::new(), clearing: None, restarts: 0 };
}

/// The progress of clearing a slot's leftover records, which may have been deleted since.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Clearing {
    /// Records up to this timestamp are dropped.
    pub(crate) upto: Timestamp,
    /// The last key examined.
    pub(crate) after: Option<Key>,
}

impl Pulls {
    /// Lists the pulls that a ring requires of a shard.
    pub(crate) fn for_ring(ring: &Ring, config: &ShardConfig) -> Self {
        let mut pulls = Self { next: config.shard, ..Self::default() };
        // Most members gain nothing by a change, and a ring has far fewer owner sets than slots.
        if ring.is_joint() && ring.owner_sets().any(|owners| owners.pulls(config.node)) {
            pulls.queued = slots_to_pull(ring, config, config.shard).count();
            pulls.activate_queued(ring, config);
        }
        pulls
    }

    /// Activates queued slots as active ones complete. A ring change may queue thousands.
    pub(crate) fn activate_queued(&mut self, ring: &Ring, config: &ShardConfig) {
        // A slot that is being cleared sends no request, so it does not count toward the limit.
        let open = self.slots.len() - self.clearing;
        let capacity = config.bounds.slots_pulled.saturating_sub(open).min(self.queued);
        self.slots.reserve(capacity);

        for (slot, done) in slots_to_pull(ring, config, self.next).take(capacity) {
            self.next = slot.0.saturating_add(config.shards);
            self.queued -= 1;
            self.slots.push((slot, Pull { done, ..Pull::default() }));
        }
    }

    /// Records a response from one shard of an old replica, so that its slots can be requested again. The replica's
    /// other shards respond separately.
    pub(crate) fn on_response(&mut self, ring: &Ring, from: NodeId, (shard, shards): (u16, u16)) {
        self.requested.remove(&from);

        let mut position = memoize_by_owners(ring, |owners| owners.position(from));
        for (slot, pull) in &mut self.slots {
            if let Some(at) = position(*slot)
                && pull.requested.contains(at)
                && slot.0.checked_rem(shards) == Some(shard)
            {
                pull.requested.remove(at);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether a slot is being pulled or is queued.
    pub(crate) fn is_pending(&self, slot: Slot, owners: &Owners, node: NodeId) -> bool {
        index_of(slot, &self.slots, 0).is_some()
            || (slot.0 >= self.next && Pull::for_slot(owners, node).is_some())
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len() + self.queued
    }
}

/// Finds a slot in a sorted list. Responses list slots in order, so it is likely to be at or shortly after `guess`.
#[inline]
pub(crate) fn index_of(slot: Slot, slots: &[(Slot, Pull)], guess: usize) -> Option<usize> {
    const NEAR: usize = 8;
    let is_at = |at: &usize| matches!(slots[*at], (other, _) if other == slot);
    let near = (guess..slots.len()).take(knob!(NEAR)).find(is_at);
    near.or_else(|| slots.binary_search_by_key(&slot, |(slot, _)| *slot).ok())
}

/// Memoizes the last result of a function of a slot's replicas. All slots between two tokens have the same replicas.
pub(crate) fn memoize_by_owners<T: Copy>(
    ring: &Ring,
    compute: impl Fn(&Owners) -> T,
) -> impl FnMut(Slot) -> T {
    let mut last: Option<(&Arc<Owners>, T)> = None;
    move |slot| {
        let owners = ring.owners(slot);
        match last {
            Some((same, result)) if Arc::ptr_eq(same, owners) => result,
            _ => {
                let result = compute(owners);
                last = Some((owners, result));
                result
            }
        }
    }
}

/// A result of [`memoize_by_progress`], with the arguments for which it holds.
#[derive(Clone, Copy)]
struct Memo {
    owners: *const Owners,
    first_source: usize,
    done: NodeSet,
    requested: NodeSet,
    result: NodeSet,
}

/// Memoizes a function of a slot's replicas, its first source, and its pull's `done` and `requested` sets. Neighboring
/// slots usually have the same progress.
pub(crate) fn memoize_by_progress(
    ring: &Ring,
    mut compute: impl FnMut(Slot, &Owners, &Pull) -> NodeSet,
) -> impl FnMut(Slot, &Pull) -> NodeSet {
    const TURNS: usize = 8;
    let mut memos: [Option<Memo>; TURNS] = [None; TURNS];
    let mut count = memoize_by_owners(ring, |owners| owners.old().len());

    move |slot, pull| {
        // The first source rotates from slot to slot, so a single memo would always miss.
        let owners = ring.owners(slot);
        let first_source = first_source(slot, count(slot));
        let memo = &mut memos[first_source % TURNS];
        if let Some(memo) = memo
            && memo.owners == Arc::as_ptr(owners)
            && memo.first_source == first_source
            && memo.done == pull.done
            && memo.requested == pull.requested
        {
            return memo.result;
        }

        let result = compute(slot, owners, pull);
        let Pull { done, requested, .. } = *pull;
        *memo = Some(Memo { owners: Arc::as_ptr(owners), first_source, done, requested, result });
        result
    }
}

/// Returns which of `old` replicas is tried first. It varies by slot, to spread the load.
#[inline]
fn first_source(slot: Slot, old: usize) -> usize {
    usize::from(slot.0 % old as u16)
}

/// Returns the slots that a shard must pull, starting at its slot `from`, each with the replicas that already count as
/// done.
fn slots_to_pull(
    ring: &Ring,
    config: &ShardConfig,
    from: u16,
) -> impl Iterator<Item = (Slot, NodeSet)> {
    let mut done =
        memoize_by_owners(ring, |owners| Pull::for_slot(owners, config.node).map(|pull| pull.done));
    let slots = (from..ring.size()).step_by(usize::from(config.shards)).map(Slot);
    slots.filter_map(move |slot| Some((slot, done(slot)?)))
}

impl Pull {
    /// Returns the initial state of a node's pull of a slot with these replicas, or `None` if it has nothing to pull.
    fn for_slot(owners: &Owners, node: NodeId) -> Option<Self> {
        if !owners.pulls(node) {
            return None;
        }

        // An old replica counts as one of its own sources.
        let own = owners.position(node).filter(|at| owners.old().contains(*at));
        let pull = Self { done: own.into_iter().collect(), ..Self::default() };
        (!pull.is_done(owners)).then_some(pull)
    }

    #[inline]
    pub(crate) fn is_done(&self, owners: &Owners) -> bool {
        self.done.and(owners.old()).len() >= owners.pull_quorum()
    }

    /// Returns the positions of the old replicas to request next: as many as are still needed, up to `limit`,
    /// preferring responsive ones.
    #[inline]
    pub(crate) fn sources(
        &self,
        slot: Slot,
        owners: &Owners,
        silent: NodeSet,
        limit: usize,
    ) -> NodeSet {
        let missing = (owners.pull_quorum() - self.done.and(owners.old()).len()).min(limit);

        // The old replicas come first in the replica list.
        let old = owners.old().len();
        let mut at = first_source(slot, old);
        let mut count = 0;
        let mut sources = NodeSet::EMPTY;
        let responsive = owners.old().without(self.done).without(silent);
        for _ in 0..old {
            if count < missing && responsive.contains(at) {
                sources.insert(at);
                count += 1;
            }
            at = if at + 1 == old { 0 } else { at + 1 };
        }

        // A silent replica may still respond, so it is requested along with its substitutes.
        if count < missing { owners.old().without(self.done) } else { sources }
    }
}
