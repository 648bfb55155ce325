//! Network schedules: a run's random message fates as an explicit list, from which shrinking can remove any item.
//!
//! Random fates are drawn in sequence, so removing one message changes all later ones. A schedule identifies each
//! message by its link and its sequence number on that link, so removing an item affects nothing else.

use std::collections::BTreeMap;

use crate::{
    input::network::{Fate, Sent},
    util::sort,
};

/// Fates by sender, receiver and sequence number.
type Fates = BTreeMap<(u32, u32, u64), Fate>;

pub(super) fn indexed(all: &[Sent]) -> Fates {
    sort::map(all.iter().map(|sent| ((sent.from, sent.to, sent.after), sent.fate)))
}

/// The state of replaying or recording a schedule.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The number of messages sent on each link.
    counts: BTreeMap<(u32, u32), u64>,
    /// The fates to replay. With `None`, fates are random.
    replayed: Option<Fates>,
    /// The fates that replace random ones.
    pub(super) overrides: Fates,
    /// The fates so far, if recording is enabled.
    pub(super) recorded: Option<Vec<Sent>>,
}

impl Schedule {
    pub(super) fn new(replayed: Option<&[Sent]>) -> Self {
        Self { replayed: replayed.map(indexed), ..Self::default() }
    }

    /// Returns whether no fate is replayed, replaced or recorded.
    pub(super) fn is_unused(&self) -> bool {
        self.replayed.is_none() && self.recorded.is_none() && self.overrides.is_empty()
    }

    /// Returns whether fates come from a list rather than from chance.
    pub(super) fn is_replayed(&self) -> bool {
        self.replayed.is_some()
    }

    /// Returns the fate of a link's next message, or `None` if the replayed schedule does not list it.
    pub(super) fn next(
        &mut self,
        from: u32,
        to: u32,
        is_cut: bool,
        draw: impl FnOnce() -> Fate,
    ) -> Option<Fate> {
        let count = self.counts.entry((from, to)).or_default();
        let after = *count;
        *count += 1;

        let fate = match &self.replayed {
            _ if is_cut => Some(Fate::Cut),
            Some(replayed) => replayed.get(&(from, to, after)).copied(),
            // The draw happens in any case, so that later messages get the same numbers.
            None => Some(*self.overrides.get(&(from, to, after)).unwrap_or(&draw())),
        };

        // A cut is not recorded, so that shrinking keeps the partition that a failure needs.
        if !is_cut
            && let Some(recorded) = &mut self.recorded
            && let Some(fate) = fate
        {
            recorded.push(Sent { from, to, after, fate });
        }
        fate
    }
}
