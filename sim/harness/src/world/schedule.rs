//! What became of single messages, one by one: a run's choices of chance as a list, of which any can be taken away.
//!
//! Chance decides of one message after the other, so that a run with one message less is another run. On a schedule
//! each message is known by its link and its number there: what is left out changes nothing else.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::scenario::sense::{MAX_US, Sense, no_sense, within};

/// What becomes of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Fate {
    /// It arrives after so many microseconds.
    Arrives(u64),
    /// It arrives twice.
    Twice(u64, u64),
    /// It is held back, so that later ones overtake it.
    HeldBack(u64),
    /// It is lost by chance.
    Lost,
    /// It is lost because the link is cut.
    Cut,
    /// It waits for the script.
    Waits,
}

impl Fate {
    /// Whether it can be on a schedule.
    pub(crate) fn check(self) -> Sense {
        match self {
            Fate::Arrives(after) | Fate::HeldBack(after) => {
                within("what a message of the schedule takes", after, 0..=MAX_US)
            }
            Fate::Twice(first, second) => {
                within("what a message of the schedule takes", first.max(second), 0..=MAX_US)
            }
            Fate::Lost => Ok(()),
            Fate::Cut => no_sense(
                "a message of the schedule is Cut: links are cut by faults; it may be Lost",
            ),
            Fate::Waits => no_sense("a message of the schedule Waits: only a script lets it go on"),
        }
    }
}

/// A message, and what becomes of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sent {
    /// Who sent it.
    pub from: u32,
    /// To whom.
    pub to: u32,
    /// How many messages went the same way before.
    pub after: u64,
    /// What becomes of it.
    pub fate: Fate,
}

/// The messages of a run so far.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// How many went each way.
    counts: BTreeMap<(u32, u32), u64>,
    /// What is decided. None: chance decides.
    decided: Option<BTreeMap<(u32, u32, u64), Fate>>,
    /// What became of them, if that is to be known.
    pub(super) known: Option<Vec<Sent>>,
}

impl Schedule {
    pub(super) fn new(decided: Option<&[Sent]>) -> Self {
        let entry = |sent: &Sent| ((sent.from, sent.to, sent.after), sent.fate);
        let decided = decided.map(|all| all.iter().map(entry).collect());
        Self { decided, ..Self::default() }
    }

    /// Whether nothing is decided, and nothing is to be remembered.
    pub(super) fn is_unused(&self) -> bool {
        self.decided.is_none() && self.known.is_none()
    }

    /// The next message of a link. None: it is not on the schedule.
    pub(super) fn next(
        &mut self,
        (from, to): (u32, u32),
        is_cut: bool,
        chance: impl FnOnce() -> Fate,
    ) -> Option<Fate> {
        let count = self.counts.entry((from, to)).or_default();
        let after = *count;
        *count += 1;
        let fate = match &self.decided {
            _ if is_cut => Some(Fate::Cut),
            Some(decided) => decided.get(&(from, to, after)).copied(),
            None => Some(chance()),
        };
        if let (Some(known), Some(fate)) = (&mut self.known, fate) {
            // A schedule can do without the fault that cut the link.
            let fate = if is_cut { Fate::Lost } else { fate };
            known.push(Sent { from, to, after, fate });
        }
        fate
    }
}
