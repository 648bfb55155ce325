//! The set of a sweep's finished seeds, each given by its distance from the first seed.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Seeds finish nearly in order, so the set is a prefix and a few more.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Offsets {
    /// The set has all lower offsets, and not this one.
    first_missing: u64,
    later: BTreeSet<u64>,
}

impl Offsets {
    pub fn first_missing(&self) -> u64 {
        self.first_missing
    }

    pub(crate) fn contains(&self, offset: u64) -> bool {
        offset < self.first_missing || self.later.contains(&offset)
    }

    pub(crate) fn insert(&mut self, offset: u64) {
        self.later.insert(offset);
        while self.later.remove(&self.first_missing) {
            self.first_missing += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_grows_when_its_gap_closes() {
        let mut offsets = Offsets::default();
        for offset in [0, 2, 3, 5] {
            offsets.insert(offset);
        }
        assert_eq!(offsets.first_missing(), 1);
        assert_eq!(Vec::from_iter((0..7).filter(|offset| !offsets.contains(*offset))), [1, 4, 6]);

        offsets.insert(1);
        assert_eq!(offsets.first_missing(), 4);
        assert_eq!(offsets.later.len(), 1);
    }
}
