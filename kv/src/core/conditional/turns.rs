//! Turns on a hot key. A guarded command loses to any write between its read and its commit, so beside a stream of
//! increments it would never succeed. After its second conflict, the key is reserved for its next attempt.
//!
//! A coordinator reserves a key for one of its clients, and a proposer for one coordinator. A reservation only delays
//! the others' commands, so safety does not depend on it.

use std::collections::BTreeMap;

use super::command::{Command, Mode};
use crate::core::{
    env::Reply,
    time::Micros,
    types::{Key, Slot},
};

/// Maximum number of contenders whose conflicts are remembered.
const MAX_CONTENDERS: usize = 1_024;
/// A reservation lasts at most this fraction of the request timeout, so that the commands behind it do not time out.
const TIMEOUT_DIVISOR: u64 = 4;

/// The conflicts and reservations of contenders of type `C`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Turns<C> {
    request_timeout: Micros,
    /// The number of each contender's consecutive conflicts, and the uptime of the last.
    conflicts: BTreeMap<(Key, C), (u32, Micros)>,
    reservations: BTreeMap<Slot, Reservation<C>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Reservation<C> {
    key: Key,
    holder: C,
    until: Micros,
}

impl<C: Copy + Ord> Turns<C> {
    pub(super) fn new(request_timeout: Micros) -> Self {
        Self { request_timeout, conflicts: BTreeMap::new(), reservations: BTreeMap::new() }
    }

    /// Returns the longest time for which reservations may delay one batch.
    pub(super) fn max_delay(&self) -> Micros {
        Micros(2 * self.request_timeout.0 / TIMEOUT_DIVISOR)
    }

    /// Iterates over the slots with a reservation, which may have expired.
    pub(super) fn reserved_slots(&self) -> impl Iterator<Item = Slot> {
        self.reservations.keys().copied()
    }

    /// Returns whether a slot has a reservation, which may have expired.
    #[inline]
    pub(super) fn is_reserved(&self, slot: Slot) -> bool {
        self.reservations.contains_key(&slot)
    }

    /// Returns the contender for whom the key of any of these commands is reserved.
    pub(super) fn holder(&self, slot: Slot, commands: &[Command]) -> Option<C> {
        let reservation = self.reservations.get(&slot)?;
        commands.iter().any(|command| command.key == reservation.key).then_some(reservation.holder)
    }

    /// Returns the number of a contender's consecutive conflicts on a key.
    pub(super) fn conflicts(&self, key: &Key, contender: C) -> u32 {
        self.conflicts.get(&(key.clone(), contender)).map_or(0, |(count, _)| *count)
    }

    /// Ends a slot's reservation.
    pub(super) fn release(&mut self, slot: Slot) {
        self.reservations.remove(&slot);
    }

    /// Ends a slot's reservation if it has expired. Returns whether it did.
    pub(super) fn release_if_expired(&mut self, slot: Slot, now: Micros) -> bool {
        let is_expired = self.reservations.get(&slot).is_some_and(|it| it.until <= now);
        if is_expired {
            self.release(slot);
        }
        is_expired
    }

    /// Records the outcome of a contender's command, and may reserve its key.
    pub(super) fn on_reply(
        &mut self,
        slot: Slot,
        contender: C,
        command: &Command,
        reply: &Reply,
        now: Micros,
    ) {
        // Only a guarded command can conflict, and then it gets `Found`. Any other reply ends the series.
        let Mode::Guarded(_) = command.mode else { return };
        let id = (command.key.clone(), contender);
        let previous = self.conflicts.remove(&id);
        let Reply::Found(_) = reply else { return };

        let age = |at: Micros| now.0.saturating_sub(at.0);
        let is_recent = |at: Micros| age(at) < self.request_timeout.0;
        let previous = previous.filter(|(_, at)| is_recent(*at));

        // The table is bounded. If recent conflicts fill it, this one is not remembered.
        if self.conflicts.len() >= MAX_CONTENDERS {
            self.conflicts.retain(|_, (_, at)| is_recent(*at));
        }
        if self.conflicts.len() < MAX_CONTENDERS {
            self.conflicts.insert(id, (previous.map_or(1, |(count, _)| count + 1), now));
        }

        // One conflict does not show that the contender retries, or how long that takes.
        let Some((count, at)) = previous else { return };

        // The reservation lasts twice as long as the last attempt took, and longer with each further conflict.
        let duration = (2 * age(at)).saturating_mul(count.into());
        let until = Micros(now.0 + duration.min(self.request_timeout.0 / TIMEOUT_DIVISOR));
        let reservation = Reservation { key: command.key.clone(), holder: contender, until };
        self.reservations.entry(slot).or_insert(reservation);
    }
}

#[cfg(test)]
mod tests {
    use super::{super::command::Snapshot, *};

    const SLOT: Slot = Slot(1);

    fn guarded(key: &str) -> [Command; 1] {
        let mode = Mode::Guarded(Snapshot::of(None));
        [Command { key: Key::trusted(key), operations: [].into(), mode }]
    }

    fn after_conflicts(times_ms: &[u64]) -> Turns<u8> {
        let mut turns = Turns::new(Micros::from_millis(1_000));
        for at in times_ms {
            let [command] = guarded("k");
            turns.on_reply(SLOT, 7, &command, &Reply::Found(None), Micros::from_millis(*at));
        }
        turns
    }

    #[test]
    fn turn_needs_two_recent_conflicts_and_covers_only_their_key() {
        let holder = |times_ms, key| after_conflicts(times_ms).holder(SLOT, &guarded(key));
        assert_eq!(holder(&[0], "k"), None);
        assert_eq!(holder(&[0, 1_000], "k"), None);
        assert_eq!(holder(&[0, 10], "k"), Some(7));
        assert_eq!(holder(&[0, 10], "other"), None);
    }

    #[test]
    fn turn_lasts_two_attempts_and_at_most_a_quarter_of_the_timeout() {
        for (second_ms, end_ms) in [(10, 30), (900, 1_150)] {
            let mut turns = after_conflicts(&[0, second_ms]);
            assert!(!turns.release_if_expired(SLOT, Micros::from_millis(end_ms - 1)));
            assert!(turns.release_if_expired(SLOT, Micros::from_millis(end_ms)));
            assert!(!turns.is_reserved(SLOT));
        }
    }
}
