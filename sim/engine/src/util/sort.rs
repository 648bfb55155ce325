//! Stable sorts that are cheap to compile, for code whose speed does not matter.
//!
//! The compiler copies std's sort, which is large, for each type of item and each closure. It does the same wherever a B-tree
//! is collected, because that sorts first. These functions share one copy, which sorts indices. They give the same results as
//! std's, but allocate, and compare through a pointer.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

/// Sorts as [`slice::sort`] does.
pub fn ascending<T: Ord>(items: &mut [T]) {
    by(items, T::cmp);
}

/// Sorts as [`slice::sort_by_key`] does.
pub fn by_key<T, K: Ord>(items: &mut [T], mut key: impl FnMut(&T) -> K) {
    by(items, |left, right| key(left).cmp(&key(right)));
}

/// Sorts as [`slice::sort_by`] does.
pub fn by<T>(items: &mut [T], mut compare: impl FnMut(&T, &T) -> Ordering) {
    let swaps = swaps(items.len(), &mut |left, right| compare(&items[left], &items[right]));
    for (left, right) in swaps {
        items.swap(left, right);
    }
}

/// Collects a set, as [`BTreeSet::from_iter`] does.
pub fn set<T: Ord>(items: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut set = BTreeSet::new();
    for item in items {
        set.insert(item);
    }
    set
}

/// Collects a map, as [`BTreeMap::from_iter`] does. The last value of a key stays.
pub fn map<K: Ord, V>(entries: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, V> {
    let mut map = BTreeMap::new();
    for (key, value) in entries {
        map.insert(key, value);
    }
    map
}

/// Returns the swaps that sort `len` items, which `compare` knows by their indices before any swap.
fn swaps(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<(usize, usize)> {
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_by(|left, right| compare(*left, *right));

    // The swaps carry the first item of each cycle along it, and leave every index that they pass with its final item.
    let mut swaps = Vec::new();
    for start in 0..len {
        let mut index = start;
        loop {
            let source = std::mem::replace(&mut sources[index], index);
            if source == start {
                break;
            }
            swaps.push((index, source));
            index = source;
        }
    }
    swaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sort_keeps_equal_keys_in_the_order_of_std() {
        // Every sequence of up to five keys from 0 to 4, which includes all permutations.
        for len in 0..=5 {
            for code in 0..5u32.pow(len) {
                let keyed = (0..len).map(|index| (code / 5u32.pow(index) % 5, index));
                let mut items: Vec<_> = keyed.collect();
                let mut expected = items.clone();

                by_key(&mut items, |(key, _)| *key);
                expected.sort_by_key(|(key, _)| *key);
                assert_eq!(items, expected);
            }
        }
    }

    #[test]
    fn map_keeps_the_last_value_of_a_key() {
        let entries = [(2, 'a'), (1, 'b'), (2, 'c')];
        assert_eq!(map(entries), BTreeMap::from(entries));
    }
}
