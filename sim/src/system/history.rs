//! What clients did, and which of it is about each key.

use std::ops::Deref;

use rustc_hash::FxHashMap;

use super::Done;

/// Operations in the order in which they began. Most properties look at them key by key, so they are sorted by key once.
#[derive(Clone, Debug)]
pub struct History {
    all: Vec<Done>,
    /// The places of each key's operations, ascending by key.
    places: Vec<Vec<usize>>,
}

impl History {
    /// The operations of each key, as places in the history, ascending by key.
    pub fn by_key(&self) -> impl Iterator<Item = (&str, &[usize])> {
        self.places.iter().map(|places| (self.all[places[0]].action.key(), &places[..]))
    }

    /// The operations.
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
