//! The history of client operations, indexed by key.

use std::ops::Deref;

use rustc_hash::FxHashMap;

use super::Done;

/// Operations in the order in which they started. Most checkers work key by key, so the index is built once.
#[derive(Clone, Debug)]
pub struct History {
    all: Vec<Done>,
    /// The history indices of each key's operations, in key order.
    places: Vec<Vec<usize>>,
}

impl History {
    /// Returns each key with the history indices of its operations, in key order.
    pub fn by_key(&self) -> impl Iterator<Item = (&str, &[usize])> {
        self.places.iter().map(|places| (self.all[places[0]].action.key(), &places[..]))
    }

    /// Returns the operations.
    pub fn into_vec(self) -> Vec<Done> {
        self.all
    }
}

impl From<Vec<Done>> for History {
    fn from(all: Vec<Done>) -> Self {
        let mut keys: FxHashMap<&str, Vec<usize>> = FxHashMap::default();
        for (place, done) in all.iter().enumerate() {
            keys.entry(done.action.key()).or_default().push(place);
        }
        let mut places: Vec<Vec<usize>> = keys.into_values().collect();
        places.sort_unstable_by_key(|places| all[places[0]].action.key());
        Self { all, places }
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
