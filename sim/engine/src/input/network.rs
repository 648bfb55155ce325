//! The network of a scenario: its links, and the fates of messages.

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

use crate::input::scenario::validation::{MAX_US, Validation, invalid, within};

/// The network configuration: its baseline behavior without faults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Network {
    /// The default link, used for every pair of nodes that `links` does not list.
    pub usual: Link,
    /// Per-link overrides: sender, receiver and link.
    pub links: Vec<(u32, u32, Link)>,
    /// Explicit fates of individual messages. Unlisted messages get the minimum latency. With `None`, fates are random.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Vec<Sent>>,
}

impl Network {
    /// Creates a network in which all links are equal.
    pub fn of(usual: Link) -> Self {
        Self { usual, links: Vec::new(), schedule: None }
    }
}

/// The behavior of a link, in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Link {
    /// The minimum and maximum latency, in microseconds.
    pub latency_us: (u64, u64),
    /// The loss rate, in thousandths.
    pub loss: u32,
    /// The duplication rate, in thousandths.
    pub duplicate: u32,
    /// The reordering rate, in thousandths: the share of messages that are delayed so that later ones overtake them.
    pub reorder: u32,
}

/// The message counters, by outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray, IntoStaticStr)]
pub enum MessageCounter {
    /// Delivered to a running node.
    #[strum(serialize = "delivered")]
    Delivered,
    /// Duplicated.
    #[strum(serialize = "doubled")]
    Doubled,
    /// Delayed, so that later messages overtake it.
    #[strum(serialize = "held back")]
    HeldBack,
    /// Dropped by random loss.
    #[strum(serialize = "lost")]
    Lost,
    /// Dropped by a partition.
    #[strum(serialize = "cut")]
    Cut,
    /// Dropped because the receiver is down.
    #[strum(serialize = "to a node that is down")]
    Nowhere,
    /// Withheld from the stale node.
    #[strum(serialize = "withheld")]
    Withheld,
}

impl MessageCounter {
    /// Returns the name used in tables.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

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
    pub(crate) fn check(self) -> Validation {
        match self {
            Fate::Arrives(after) | Fate::HeldBack(after) => {
                within("a scheduled message's delay", after, 0..=MAX_US)
            }
            Fate::Twice(first, second) => {
                within("a scheduled message's delay", first.max(second), 0..=MAX_US)
            }
            Fate::Lost => Ok(()),
            Fate::Cut => invalid(
                "a scheduled message cannot be Cut, because only faults cut links; use Lost",
            ),
            Fate::Waits => invalid("Waits is not allowed in a schedule; use a script"),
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
