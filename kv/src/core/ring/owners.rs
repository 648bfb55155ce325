//! The replicas of a slot, and bit sets over them.

use crate::core::types::NodeId;

/// A bit set of up to 256 positions in a replica list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct NodeSet([u64; 4]);

impl NodeSet {
    /// The empty set.
    pub const EMPTY: Self = Self([0; 4]);

    /// Returns the set of one position. It is nearly always in the first word, and then the words can stay in
    /// registers.
    #[inline]
    fn of(at: usize) -> Self {
        #[cold]
        fn beyond_first_word(at: usize) -> NodeSet {
            let mut set = NodeSet::EMPTY;
            set.0[at / 64] = 1 << (at % 64);
            set
        }
        if at < 64 { Self([1 << at, 0, 0, 0]) } else { beyond_first_word(at) }
    }

    /// Adds a position. Returns false if it was already present.
    #[inline]
    pub fn insert(&mut self, at: usize) -> bool {
        let fresh = !self.contains(at);
        *self = self.or(Self::of(at));
        fresh
    }

    /// Removes a position.
    #[inline]
    pub fn remove(&mut self, at: usize) {
        *self = self.without(Self::of(at));
    }

    /// Returns whether the position is in the set.
    #[inline]
    pub fn contains(self, at: usize) -> bool {
        if at < 64 { self.0[0] >> at & 1 == 1 } else { !self.and(Self::of(at)).is_empty() }
    }

    /// Returns the number of positions in the set.
    #[inline]
    pub fn len(self) -> usize {
        let [first, rest @ ..] = self.0;
        // Nearly always, only the first word is in use.
        let more = || rest.iter().map(|word| word.count_ones()).sum::<u32>();
        (first.count_ones() + if rest == [0; 3] { 0 } else { more() }) as usize
    }

    /// Returns whether the set is empty.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == [0; 4]
    }

    /// Returns the intersection.
    #[inline]
    pub fn and(self, other: Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] & other.0[word]))
    }

    /// Returns the union.
    #[inline]
    pub fn or(self, other: Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] | other.0[word]))
    }

    /// Returns the difference.
    #[inline]
    pub fn without(self, other: Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] & !other.0[word]))
    }
}

impl FromIterator<usize> for NodeSet {
    fn from_iter<I: IntoIterator<Item = usize>>(positions: I) -> Self {
        let mut set = Self::default();
        for at in positions {
            set.insert(at);
        }
        set
    }
}

/// The replicas of a slot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Owners {
    /// All replicas: the old ones in ring order, then those that are only in the new set.
    pub(super) all: Vec<NodeId>,
    /// The positions of the old replicas in `all`.
    pub(super) old: NodeSet,
    /// The positions of the new replicas in `all`. Equal to `old` unless the ring is joint.
    pub(super) new: NodeSet,
}

impl Owners {
    /// Returns all replicas, old ones first.
    pub fn all(&self) -> &[NodeId] {
        &self.all
    }

    /// Returns the old replicas, as positions in [`Owners::all`].
    pub fn old(&self) -> NodeSet {
        self.old
    }

    /// Returns the new replicas, as positions in [`Owners::all`].
    pub fn new_set(&self) -> NodeSet {
        self.new
    }

    /// Returns the position of `node` among the replicas.
    #[inline]
    pub fn position(&self, node: NodeId) -> Option<usize> {
        self.all.iter().position(|owner| *owner == node)
    }

    /// Returns the positions of the replicas that satisfy `predicate`.
    pub fn positions(&self, predicate: impl Fn(&NodeId) -> bool) -> NodeSet {
        (0..self.all.len()).filter(|at| predicate(&self.all[*at])).collect()
    }

    /// Returns whether `node` is the sole replica in both the old and the new set.
    #[inline]
    pub fn are_only(&self, node: NodeId) -> bool {
        self.all == [node] && self.old == self.new
    }

    /// Returns the replicas at these positions.
    pub fn members(&self, set: NodeSet) -> impl Iterator<Item = NodeId> + '_ {
        self.all.iter().enumerate().filter(move |(at, _)| set.contains(*at)).map(|(_, node)| *node)
    }

    /// Returns whether a node is in the old replica set.
    #[inline]
    pub fn is_old(&self, node: NodeId) -> bool {
        self.position(node).is_some_and(|at| self.old.contains(at))
    }

    /// Returns whether a node is in the new replica set.
    #[inline]
    pub fn is_new(&self, node: NodeId) -> bool {
        self.position(node).is_some_and(|at| self.new.contains(at))
    }

    /// Returns the replicas that must pull the slot: those that gain it and, if the set shrinks, also those that stay,
    /// because only departing replicas may have acknowledged a write.
    pub fn pullers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members(self.pulling())
    }

    /// Returns [`Owners::pullers`] as positions in the replica list.
    fn pulling(&self) -> NodeSet {
        let shrinks = self.new.len() < self.old.len();
        if shrinks { self.new } else { self.new.without(self.old) }
    }

    /// Returns whether a node must pull the slot.
    pub fn pulls(&self, node: NodeId) -> bool {
        // Most changes leave most slots untouched.
        self.old != self.new && self.position(node).is_some_and(|at| self.pulling().contains(at))
    }

    /// Returns how many old replicas a puller must read from, to intersect every majority of them.
    #[inline]
    pub fn pull_quorum(&self) -> usize {
        self.old.len() - self.old.len() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sole_replica_must_be_in_both_sets() {
        let only = |new: &[usize]| {
            let all = vec![NodeId(1)];
            let old = NodeSet::from_iter([0]);
            Owners { all, old, new: new.iter().copied().collect() }.are_only(NodeId(1))
        };
        assert!(only(&[0]));
        assert!(!only(&[]));
    }

    #[test]
    fn node_set_operations_span_all_words() {
        let set: NodeSet = [3, 70, 200].into_iter().collect();
        assert_eq!((set.len(), set.is_empty()), (3, false));
        assert_eq!(set.and([70, 71].into_iter().collect()).len(), 1);
        assert_eq!(set.without([70, 71].into_iter().collect()), [3, 200].into_iter().collect());
        assert!(NodeSet::default().is_empty());
    }

    #[test]
    fn node_set_remove_clears_exactly_one_position() {
        for at in 0..256 {
            let mut set: NodeSet = (0..256).collect();
            set.remove(at);
            assert_eq!(set, (0..256).filter(|other| *other != at).collect(), "{at}");
        }
    }

    #[test]
    fn node_set_len_counts_all_words() {
        for step in 1..256 {
            let positions = (0..256).step_by(step);
            assert_eq!(positions.clone().collect::<NodeSet>().len(), positions.len(), "{step}");
        }
    }
}
