//! Work that waits for a key, such as the calls of scripts. A key with waiting items has exactly one worker.

use std::collections::{BTreeMap, VecDeque};

use crate::{core::types::Key, node::sync::ordered::OrderedMutex};

/// A queue for each key. A key is listed for as long as it has a worker.
pub struct KeyedQueue<T>(OrderedMutex<BTreeMap<Key, VecDeque<T>>>);

impl<T> Default for KeyedQueue<T> {
    fn default() -> Self {
        Self(OrderedMutex::default())
    }
}

impl<T> KeyedQueue<T> {
    /// Adds an item. Returns true if the caller becomes the key's worker, and must call [`Self::take`] until it gets `None`.
    #[must_use]
    pub fn push(&self, key: &Key, item: T) -> bool {
        let mut queues = self.0.lock();
        let has_worker = queues.contains_key(key);
        queues.entry(key.clone()).or_default().push_back(item);
        !has_worker
    }

    /// Takes up to `max` items. If there are none, the caller ceases to be the key's worker.
    pub fn take(&self, key: &Key, max: usize) -> Option<Vec<T>> {
        let mut queues = self.0.lock();
        let queue = queues.get_mut(key)?;
        if queue.is_empty() {
            queues.remove(key);
            return None;
        }
        Some(queue.drain(..queue.len().min(max)).collect())
    }

    /// Puts items that the key's worker has taken back at the front.
    pub fn put_back(&self, key: &Key, items: Vec<T>) {
        if let Some(queue) = self.0.lock().get_mut(key) {
            for item in items.into_iter().rev() {
                queue.push_front(item);
            }
        }
    }
}
