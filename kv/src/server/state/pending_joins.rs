//! The join requests pending at this node, and those that an operator has cancelled.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::node::sync::locks::Mutex;

/// How long a process stays rejected after its undecided join was cancelled. It exits at the first rejection, and its
/// requests to other members are at most seconds late.
pub const REMEMBERED: Duration = Duration::from_secs(300);
/// Maximum number of cancelled joins remembered. The oldest is dropped first.
const MOST_REFUSED: usize = 256;

/// The pending and the cancelled joins.
#[derive(Debug, Default)]
pub struct Waiting(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// By instance id: the joiner's peer address, and its number of open requests.
    asking: BTreeMap<u64, (String, usize)>,
    /// By instance id: when the join was cancelled.
    refused: BTreeMap<u64, Instant>,
}

impl Waiting {
    /// Registers a join request. The caller must call [`PendingJoins::end`] afterwards.
    pub fn begin(&self, instance: u64, address: &str) {
        let mut inner = self.0.lock();
        let asking = inner.asking.entry(instance).or_insert_with(|| (address.to_string(), 0));
        asking.1 += 1;
    }

    /// Unregisters a request that was answered or abandoned. Returns whether it was the process's last one.
    pub fn end(&self, instance: u64) -> bool {
        let mut inner = self.0.lock();
        let Some((_, connections)) = inner.asking.get_mut(&instance) else { return true };
        *connections -= 1;
        let is_last = *connections == 0;
        if is_last {
            inner.asking.remove(&instance);
        }
        is_last
    }

    /// Returns the number of processes waiting to join.
    pub fn count(&self) -> usize {
        self.0.lock().asking.len()
    }

    /// Cancels the joins of all waiting processes that are not in the ring yet. Returns their instance ids and
    /// addresses.
    pub fn refuse_all(&self, has_place: impl Fn(u64) -> bool, now: Instant) -> Vec<(u64, String)> {
        let mut inner = self.0.lock();
        let waiting = inner.asking.iter().filter(|(instance, _)| !has_place(**instance));
        let waiting: Vec<_> = waiting.map(|(instance, (at, _))| (*instance, at.clone())).collect();
        inner.refused.retain(|_, since| now.duration_since(*since) < REMEMBERED);
        inner.refused.extend(waiting.iter().map(|(instance, _)| (*instance, now)));
        while inner.refused.len() > MOST_REFUSED {
            let first = inner.refused.iter().min_by_key(|(_, since)| **since);
            let first = first.map(|(instance, _)| *instance);
            first.and_then(|first| inner.refused.remove(&first));
        }
        waiting
    }

    /// Returns whether the join of a process was cancelled.
    pub fn refuses(&self, instance: u64, now: Instant) -> bool {
        let refused = &self.0.lock().refused;
        refused.get(&instance).is_some_and(|since| now.duration_since(*since) < REMEMBERED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn those_that_wait_are_refused_for_a_while_and_others_are_not() {
        let (waiting, now) = (Waiting::default(), Instant::now());
        waiting.begin(1, "h1:1");
        waiting.begin(1, "h1:1");
        waiting.begin(2, "h2:1");
        waiting.begin(3, "h3:1");
        assert!(!waiting.end(1), "another request is still open");
        assert!(waiting.end(2));
        assert_eq!(waiting.refuse_all(|instance| instance == 3, now), [(1, "h1:1".to_string())]);
        let refused = |at| [1, 2, 3, 4].map(|instance| waiting.refuses(instance, at));
        assert_eq!(refused(now), [true, false, false, false]);
        assert_eq!(refused(now + REMEMBERED), [false; 4]);
        assert!(waiting.end(1));
        assert!(waiting.refuse_all(|_| false, now).contains(&(3, "h3:1".to_string())));
    }

    #[test]
    fn no_more_are_remembered_than_there_is_room_for() {
        let (waiting, now) = (Waiting::default(), Instant::now());
        let count = MOST_REFUSED as u64 + 1;
        for instance in 0..count {
            waiting.begin(instance, "h:1");
            waiting.refuse_all(|_| false, now + Duration::from_millis(instance));
            waiting.end(instance);
        }
        assert!(!waiting.refuses(0, now), "the oldest is dropped");
        assert!((1..count).all(|instance| waiting.refuses(instance, now)));
    }
}
