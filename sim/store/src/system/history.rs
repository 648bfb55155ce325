//! The history of client operations, indexed by key.

use std::ops::Deref;

use rustc_hash::FxHashMap;

use super::Done;

/// Operations in the order in which they started. Most checkers work key by key, so the index is built once.
#[derive(Clone, Debug)]
pub struct History {
    all: Vec<Done>,
    /// The history indices of each key's operations, in key order.
    indices: Vec<Vec<usize>>,
}

impl History {
    /// Returns each key with the history indices of its operations, in key order.
    pub(crate) fn by_key(&self) -> impl Iterator<Item = (&str, &[usize])> {
        self.indices.iter().map(|indices| (self.all[indices[0]].action.key(), &indices[..]))
    }

    /// Returns the operations.
    #[cfg(madsim)]
    pub(crate) fn into_vec(self) -> Vec<Done> {
        self.all
    }
}

impl From<Vec<Done>> for History {
    fn from(all: Vec<Done>) -> Self {
        let mut keys: FxHashMap<&str, Vec<usize>> = FxHashMap::default();
        for (index, op) in all.iter().enumerate() {
            keys.entry(op.action.key()).or_default().push(index);
        }

        let mut indices: Vec<Vec<usize>> = keys.into_values().collect();
        indices.sort_unstable_by_key(|indices| all[indices[0]].action.key());
        Self { all, indices }
    }
}

impl From<&[Done]> for History {
    fn from(all: &[Done]) -> Self {
        all.to_vec().into()
    }
}

impl Deref for History {
    type Target = [Done];

    fn deref(&self) -> &[Done] {
        &self.all
    }
}
