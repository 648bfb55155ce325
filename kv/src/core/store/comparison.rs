//! Equality, hashing and formatting of a store, which depend on its records and not on their layout in memory.

use std::{
    fmt,
    hash::{Hash, Hasher},
};

use super::Store;
use crate::core::record::RecordRef;

impl PartialEq for Store {
    fn eq(&self, other: &Self) -> bool {
        let same = |cell: RecordRef<'_>| other.get(cell.key) == Some(cell.record());
        self.len() == other.len() && self.all().all(same)
    }
}

impl Eq for Store {}

impl Hash for Store {
    /// Hashes the digests. They cover keys and versions, and a version identifies one value or its expiry tombstone.
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.digests().hash(state);
        if self.expiring > 0 {
            self.expiring.hash(state);
        }
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.records()).finish()
    }
}
