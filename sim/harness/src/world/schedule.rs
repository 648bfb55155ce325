//! Network schedules: a run's random message fates as an explicit list, from which shrinking can remove any item.
//!
//! Random fates are drawn in sequence, so removing one message changes all later ones. A schedule identifies each
//! message by its link and its sequence number on that link, so removing an item affects nothing else.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::scenario::sense::{MAX_US, Sense, no_sense, within};

/// The fate of a message: whether and when it is delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Fate {
    /// Delivered after this many microseconds.
    Arrives(u64),
    /// Duplicated: delivered after each of these delays, in microseconds.
    Twice(u64, u64),
    /// Reordered: delivered after this many microseconds, long enough for later messages to overtake it.
    HeldBack(u64),
    /// Dropped by random loss.
    Lost,
    /// Dropped by a partition.
    Cut,
    /// Pending until the script delivers or drops it.
    Waits,
}

impl Fate {
    /// Checks that this fate is valid in a schedule.
    pub(crate) fn check(self) -> Sense {
        match self {
            Fate::Arrives(after) | Fate::HeldBack(after) => {
                within("a scheduled message's delay", after, 0..=MAX_US)
            }
            Fate::Twice(first, second) => {
                within("a scheduled message's delay", first.max(second), 0..=MAX_US)
            }
            Fate::Lost => Ok(()),
            Fate::Cut => no_sense(
                "a scheduled message cannot be Cut, because only faults cut links; use Lost",
            ),
            Fate::Waits => no_sense("Waits is not allowed in a schedule; use a script"),
        }
    }
}

/// An item of a network schedule: a message and its fate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sent {
    /// The sender.
    pub from: u32,
    /// The receiver.
    pub to: u32,
    /// The message's sequence number: the number of earlier messages on the same link.
    pub after: u64,
    /// The message's fate.
    pub fate: Fate,
}

/// The state of replaying or recording a schedule.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The number of messages sent on each link.
    counts: BTreeMap<(u32, u32), u64>,
    /// The fates to replay. With `None`, fates are random.
    replayed: Option<BTreeMap<(u32, u32, u64), Fate>>,
    /// The fates so far, if recording is enabled.
    pub(super) recorded: Option<Vec<Sent>>,
}

impl Schedule {
    pub(super) fn new(replayed: Option<&[Sent]>) -> Self {
        let entry = |sent: &Sent| ((sent.from, sent.to, sent.after), sent.fate);
        let replayed = replayed.map(|all| all.iter().map(entry).collect());
        Self { replayed, ..Self::default() }
    }

    /// Returns whether the schedule is neither replayed nor recorded.
    pub(super) fn is_unused(&self) -> bool {
        self.replayed.is_none() && self.recorded.is_none()
    }

    /// Returns whether fates come from a list rather than from chance.
    pub(super) fn is_replayed(&self) -> bool {
        self.replayed.is_some()
    }

    /// Returns the fate of a link's next message, or `None` if the replayed schedule does not list it.
    pub(super) fn next(
        &mut self,
        (from, to): (u32, u32),
        is_cut: bool,
        draw: impl FnOnce() -> Fate,
    ) -> Option<Fate> {
        let count = self.counts.entry((from, to)).or_default();
        let after = *count;
        *count += 1;
        let fate = match &self.replayed {
            _ if is_cut => Some(Fate::Cut),
            Some(replayed) => replayed.get(&(from, to, after)).copied(),
            None => Some(draw()),
        };
        if let (Some(recorded), Some(fate)) = (&mut self.recorded, fate) {
            // Record a loss, so that the schedule does not depend on the fault that cut the link.
            let fate = if is_cut { Fate::Lost } else { fate };
            recorded.push(Sent { from, to, after, fate });
        }
        fate
    }
}
