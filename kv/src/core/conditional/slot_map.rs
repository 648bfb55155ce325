//! A map from slots to values, with lookups in constant time and iteration in the order of the slots.
//!
//! Every message of a round looks its slot up in several such maps, each of which may hold all slots of the ring.

use std::{
    fmt,
    hash::{Hash, Hasher},
    ops::Index,
};

use crate::core::{message::batch::indices, types::Slot};

const WORD_BITS: usize = u64::BITS as usize;

/// A sparse set with values. Its equality and its hash do not depend on the order of the insertions.
#[derive(Clone)]
pub(super) struct SlotMap<T> {
    /// The entries, in no order.
    entries: Vec<(Slot, T)>,
    /// For each slot that is present, the position of its entry.
    positions: Vec<u16>,
    /// A bit for each slot that is present.
    present: Vec<u64>,
}

impl<T> SlotMap<T> {
    pub(super) fn new() -> Self {
        Self { entries: Vec::new(), positions: Vec::new(), present: Vec::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    #[inline]
    pub(super) fn contains_key(&self, slot: &Slot) -> bool {
        let number = usize::from(slot.0);
        self.present.get(number / WORD_BITS).is_some_and(|word| word & bit(number) != 0)
    }

    #[inline]
    fn position(&self, slot: &Slot) -> Option<usize> {
        self.contains_key(slot).then(|| usize::from(self.positions[usize::from(slot.0)]))
    }

    #[inline]
    pub(super) fn get(&self, slot: &Slot) -> Option<&T> {
        let (_, value) = &self.entries[self.position(slot)?];
        Some(value)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, slot: &Slot) -> Option<&mut T> {
        let position = self.position(slot)?;
        let (_, value) = &mut self.entries[position];
        Some(value)
    }

    /// Returns the value that the slot had.
    #[inline]
    pub(super) fn insert(&mut self, slot: Slot, value: T) -> Option<T> {
        if let Some(held) = self.get_mut(&slot) {
            return Some(std::mem::replace(held, value));
        }

        let number = usize::from(slot.0);
        if number >= self.positions.len() {
            self.positions.resize(number + 1, 0);
            self.present.resize(number / WORD_BITS + 1, 0);
        }
        self.positions[number] = u16::try_from(self.entries.len()).expect("a slot has one entry");
        self.present[number / WORD_BITS] |= bit(number);
        self.entries.push((slot, value));
        None
    }

    #[inline]
    pub(super) fn remove(&mut self, slot: &Slot) -> Option<T> {
        let position = self.position(slot)?;
        let number = usize::from(slot.0);
        self.present[number / WORD_BITS] &= !bit(number);

        let (_, value) = self.entries.swap_remove(position);
        if let Some((moved, _)) = self.entries.get(position) {
            self.positions[usize::from(moved.0)] = self.positions[number];
        }
        Some(value)
    }

    /// Keeps the entries for which `keep` returns true. It sees them in no particular order.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(&Slot, &mut T) -> bool) {
        // Backwards, because a removal moves the last entry into the gap.
        for position in (0..self.entries.len()).rev() {
            let (slot, value) = &mut self.entries[position];
            if !keep(slot, value) {
                let slot = *slot;
                self.remove(&slot);
            }
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Slot, &T)> {
        self.starting_at(Slot(0))
    }

    /// Iterates over the entries of a slot and the later ones.
    pub(super) fn starting_at(&self, first: Slot) -> impl Iterator<Item = (&Slot, &T)> {
        let first = usize::from(first.0);
        // An empty map may still have the bits of a whole ring.
        let words = if self.is_empty() { &[] } else { &self.present[..] };
        let words = words.iter().enumerate().skip(first / WORD_BITS);
        let numbers =
            words.flat_map(|(index, word)| indices(*word).map(move |at| index * WORD_BITS + at));
        numbers.skip_while(move |number| *number < first).map(|number| {
            let (slot, value) = &self.entries[usize::from(self.positions[number])];
            (slot, value)
        })
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Slot> {
        self.iter().map(|(slot, _)| slot)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.iter().map(|(_, value)| value)
    }
}

fn bit(number: usize) -> u64 {
    1 << (number % WORD_BITS)
}

impl<T> Index<&Slot> for SlotMap<T> {
    type Output = T;

    fn index(&self, slot: &Slot) -> &T {
        self.get(slot).expect("the slot is present")
    }
}

impl<T> FromIterator<(Slot, T)> for SlotMap<T> {
    fn from_iter<I: IntoIterator<Item = (Slot, T)>>(entries: I) -> Self {
        let mut map = Self::new();
        for (slot, value) in entries {
            map.insert(slot, value);
        }
        map
    }
}

impl<T: PartialEq> PartialEq for SlotMap<T> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<T: Eq> Eq for SlotMap<T> {}

impl<T: Hash> Hash for SlotMap<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len().hash(state);
        for entry in self.iter() {
            entry.hash(state);
        }
    }
}

impl<T: fmt::Debug> fmt::Debug for SlotMap<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeMap,
        hash::{BuildHasher as _, RandomState},
    };

    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #![proptest_config(crate::core::tests::default_cases())]

        #[test]
        fn slot_map_behaves_like_a_btree_map(steps in vec((0..8_u8, 0..200_u16, any::<u8>()), 0..300)) {
            let mut map = SlotMap::new();
            let mut expected = BTreeMap::new();
            for (action, number, value) in steps {
                let slot = Slot(number);
                match action {
                    0..=4 => prop_assert_eq!(map.insert(slot, value), expected.insert(slot, value)),
                    5 | 6 => prop_assert_eq!(map.remove(&slot), expected.remove(&slot)),
                    _ => {
                        map.retain(|_, held| *held % 16 != value % 16);
                        expected.retain(|_, held| *held % 16 != value % 16);
                    }
                }
                prop_assert_eq!(map.get(&slot), expected.get(&slot));
                prop_assert!(map.starting_at(slot).eq(expected.range(slot..)));
            }

            let rebuilt = SlotMap::from_iter(expected);
            let hasher = RandomState::new();
            prop_assert_eq!(hasher.hash_one(&map), hasher.hash_one(&rebuilt));
            prop_assert_eq!(map, rebuilt);
        }
    }
}
