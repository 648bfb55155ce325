//! The maps inside a register and its proposer. Most hold one entry, and each round copies or rebuilds them, so they
//! are sorted vectors that keep a single entry inline. Their encoding is that of any other map.

use std::{collections::BTreeMap, fmt, marker::PhantomData, ops::Index};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{SeqAccess, Visitor},
};
use smallvec::SmallVec;

/// A vector that allocates only for a second item.
pub(super) type SmallList<T> = SmallVec<[T; 1]>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SmallMap<K, V>(SmallList<(K, V)>);

impl<K: Ord, V> SmallMap<K, V> {
    pub(super) fn new() -> Self {
        Self(SmallList::new())
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn position(&self, key: &K) -> Result<usize, usize> {
        self.0.binary_search_by(|(held, _)| held.cmp(key))
    }

    pub(super) fn contains_key(&self, key: &K) -> bool {
        self.position(key).is_ok()
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        let (_, value) = &self.0[self.position(key).ok()?];
        Some(value)
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let position = self.position(key).ok()?;
        let (_, value) = &mut self.0[position];
        Some(value)
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        match self.position(&key) {
            Ok(position) => self.0[position] = (key, value),
            Err(position) => self.0.insert(position, (key, value)),
        }
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let (_, value) = self.0.remove(self.position(key).ok()?);
        Some(value)
    }

    pub(super) fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        self.0.retain(|(key, value)| keep(key, value));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.0.iter().map(|(key, value)| (key, value))
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.iter().map(|(key, _)| key)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.iter_mut().map(|(_, value)| value)
    }
}

impl<K: Ord, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Ord, V> Index<&K> for SmallMap<K, V> {
    type Output = V;

    fn index(&self, key: &K) -> &V {
        self.get(key).expect("the key is present")
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SmallMap<K, V> {
    /// Keeps the last value of a key that recurs.
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut entries = SmallList::from_iter(entries);
        if !entries.is_sorted_by(|(left, _), (right, _)| left < right) {
            entries = BTreeMap::from_iter(entries).into_iter().collect();
        }
        Self(entries)
    }
}

impl<K: Serialize, V: Serialize> Serialize for SmallMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(&self.0)
    }
}

impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> Deserialize<'de> for SmallMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(EntryVisitor(PhantomData))
    }
}

/// The visitor of `SmallVec` would reserve as many entries as the input claims to have.
struct EntryVisitor<K, V>(PhantomData<(K, V)>);

impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> Visitor<'de> for EntryVisitor<K, V> {
    type Value = SmallMap<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence of entries")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| entries.next_element().transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #![proptest_config(crate::core::tests::cases(256))]

        #[test]
        fn small_map_behaves_and_encodes_as_a_btree_map(
            entries in vec((0..6_u8, any::<u8>()), 0..6),
            edits in vec((0..6_u8, any::<Option<u8>>()), 0..20),
        ) {
            // The entries may be unsorted, and may repeat a key.
            let encoded = postcard::to_stdvec(&entries).unwrap();
            let mut map: SmallMap<u8, u8> = postcard::from_bytes(&encoded).unwrap();
            let mut reference: BTreeMap<u8, u8> = postcard::from_bytes(&encoded).unwrap();

            for (key, value) in edits {
                prop_assert_eq!(map.get(&key), reference.get(&key));
                if let Some(value) = value {
                    map.insert(key, value);
                    reference.insert(key, value);
                } else {
                    prop_assert_eq!(map.remove(&key), reference.remove(&key));
                }
            }

            prop_assert_eq!(postcard::to_stdvec(&map), postcard::to_stdvec(&reference));
        }
    }

    #[test]
    fn small_map_rejects_a_length_beyond_its_input() {
        let encoded = postcard::to_stdvec(&(usize::MAX, 1_u8, 2_u8)).unwrap();
        let decoded = postcard::from_bytes::<SmallMap<u8, u8>>(&encoded);
        assert_eq!(decoded, Err(postcard::Error::DeserializeUnexpectedEnd));
    }
}
