//! A map keyed by node id, for the lookups on the path of every message.

use crate::core::types::NodeId;

/// The number of entries that a lookup probes before it falls back to binary search.
const LINEAR_PROBES: usize = 4;

/// A map from node ids to values, sorted by id.
///
/// A ring assigns ids from 1 upward, and few members leave. So an entry is most likely just before the index that
/// equals its id, and a lookup reads one cache line. A tree of a hundred nodes would take half a dozen.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NodeMap<T>(Vec<(NodeId, T)>);

impl<T> Default for NodeMap<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> NodeMap<T> {
    /// Returns the index of a node's entry, or else the index at which to insert it.
    #[inline]
    fn search(&self, node: NodeId) -> Result<usize, usize> {
        let end = self.0.len().min((node.0 as usize).saturating_add(1));
        let near = (0..end).rev().take(knob!(LINEAR_PROBES)).find(|at| self.0[*at].0 == node);
        near.map_or_else(|| self.0.binary_search_by_key(&node, |(node, _)| *node), Ok)
    }

    /// Returns a mutable reference to a node's value.
    #[inline]
    pub fn get_mut(&mut self, node: NodeId) -> Option<&mut T> {
        self.search(node).ok().map(|at| &mut self.0[at].1)
    }

    /// Sets a node's value.
    #[inline]
    pub fn insert(&mut self, node: NodeId, value: T) {
        match self.search(node) {
            Ok(at) => self.0[at].1 = value,
            Err(at) => self.0.insert(at, (node, value)),
        }
    }

    /// Removes and returns a node's value.
    pub fn remove(&mut self, node: NodeId) -> Option<T> {
        self.search(node).ok().map(|at| self.0.remove(at).1)
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the node ids in ascending order.
    pub fn keys(&self) -> impl Iterator<Item = NodeId> + Clone + '_ {
        self.0.iter().map(|(node, _)| *node)
    }
}

impl<T: Copy> NodeMap<T> {
    /// Returns a node's value.
    #[inline]
    pub fn get(&self, node: NodeId) -> Option<T> {
        self.search(node).ok().map(|at| self.0[at].1)
    }

    /// Retains the entries for which `keep` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(NodeId, T) -> bool) {
        self.0.retain(|(node, value)| keep(*node, *value));
    }

    /// Returns the entries in ascending order of id.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, T)> + Clone + '_ {
        self.0.iter().copied()
    }

    /// Returns the values in ascending order of id.
    pub fn values(&self) -> impl Iterator<Item = T> + '_ {
        self.iter().map(|(_, value)| value)
    }
}

impl<T> IntoIterator for NodeMap<T> {
    type Item = (NodeId, T);
    type IntoIter = std::vec::IntoIter<(NodeId, T)>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<T> FromIterator<(NodeId, T)> for NodeMap<T> {
    fn from_iter<I: IntoIterator<Item = (NodeId, T)>>(entries: I) -> Self {
        let mut map = Self::default();
        map.extend(entries);
        map
    }
}

impl<T> Extend<(NodeId, T)> for NodeMap<T> {
    fn extend<I: IntoIterator<Item = (NodeId, T)>>(&mut self, entries: I) {
        for (node, value) in entries {
            if self.0.last().is_none_or(|(last, _)| *last < node) {
                self.0.push((node, value))
            } else {
                self.insert(node, value)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(crate::core::tests::default_cases())]

        #[test]
        fn node_map_behaves_like_btree_map(
            steps in prop::collection::vec((0..4, prop_oneof![0..24_u32, Just(u32::MAX)]), 0..80),
        ) {
            let (mut map, mut tree) = (NodeMap::default(), BTreeMap::new());
            for (value, (kind, id)) in steps.into_iter().enumerate() {
                let node = NodeId(id);
                prop_assert_eq!(map.get(node), tree.get(&node).copied());
                match kind {
                    0 => prop_assert_eq!(map.remove(node), tree.remove(&node)),
                    1 => map.extend([(node, value)]),
                    _ => map.insert(node, value),
                }
                tree.extend((kind > 0).then_some((node, value)));
                prop_assert!(map.iter().eq(tree.clone()));
                prop_assert_eq!((map.len(), map.is_empty()), (tree.len(), tree.is_empty()));
            }
        }
    }
}
