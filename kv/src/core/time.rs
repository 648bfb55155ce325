//! Durations, hybrid timestamps, expiry times and clock errors.

use std::{fmt, num::NonZeroU64};

use serde::{Deserialize, Serialize};

const LOGICAL_BITS: u32 = 10;

/// A hybrid timestamp: microseconds since the Unix epoch, with a logical counter in the low 10 bits.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Returns the first timestamp of a microsecond.
    pub const fn from_micros(micros: u64) -> Self {
        Self(micros << LOGICAL_BITS)
    }

    /// Returns the physical part, in microseconds since the Unix epoch.
    pub const fn micros(self) -> u64 {
        self.0 >> LOGICAL_BITS
    }

    /// Adds a duration, saturating at the maximum.
    pub const fn plus(self, duration: Micros) -> Self {
        Self(self.0.saturating_add(duration.0 << LOGICAL_BITS))
    }

    /// Returns the next timestamp.
    pub const fn successor(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.micros(), self.0 & ((1 << LOGICAL_BITS) - 1))
    }
}

/// A duration in microseconds.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Micros(pub u64);

impl Micros {
    /// Creates a duration of `ms` milliseconds.
    pub const fn from_millis(ms: u64) -> Self {
        Self(ms * 1_000)
    }

    /// Converts to the standard library's duration type.
    pub const fn duration(self) -> std::time::Duration {
        std::time::Duration::from_micros(self.0)
    }
}

/// The expiry time of a value, in wall-clock milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u64", into = "u64")]
pub struct Deadline(NonZeroU64);

/// The error for an expiry time that is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expiry time {0} ms is out of range: it must be from 1 to {max} ms", max = Deadline::MAX_MS)]
pub struct InvalidDeadline(pub u64);

impl Deadline {
    /// The latest expiry time: about two million years after the Unix epoch.
    pub const MAX_MS: u64 = (1 << 56) - 1;

    /// Returns the milliseconds since the Unix epoch.
    pub fn as_millis(self) -> u64 {
        self.0.get()
    }

    /// Returns whether the expiry time has passed. As in Redis, a value still exists during the millisecond in which it
    /// expires.
    pub fn has_passed(self, now: Timestamp) -> bool {
        now.micros() / 1_000 > self.as_millis()
    }
}

impl TryFrom<u64> for Deadline {
    type Error = InvalidDeadline;

    fn try_from(ms: u64) -> Result<Self, InvalidDeadline> {
        let is_in_range = ms <= Self::MAX_MS;
        NonZeroU64::new(ms).filter(|_| is_in_range).map(Self).ok_or(InvalidDeadline(ms))
    }
}

impl From<Deadline> for u64 {
    fn from(deadline: Deadline) -> Self {
        deadline.as_millis()
    }
}

/// The reason that the clock guard rejects a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ClockError {
    /// The wall clock is too far from the median of the measured clocks, which include its own.
    Off {
        /// The offset from the median in microseconds: positive if ahead, negative if behind.
        ahead_us: i64,
        /// The maximum allowed offset.
        most: Micros,
    },
    /// Too few peers' clocks have been measured since the node started or its wall clock jumped. Or too few of them agree
    /// with it for a command that sets or observes an expiry time.
    NotCompared,
    /// The node restarted, and its last timestamps may be ahead of its wall clock for this much longer.
    StartedAhead(Micros),
    /// The version of a restored record is this far ahead of the wall clock.
    RecordAhead(Micros),
}

/// The start of the message of [`ClockError::RecordAhead`]. It is part of the client protocol: the error shares its code
/// with other clock errors, so `orrery restore` of every release recognizes it by this prefix.
pub(crate) const RECORD_AHEAD: &str = "the record is";

impl fmt::Display for ClockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClockError::Off { ahead_us, most } => write!(
                f,
                "this node's clock is off by {}, {} its peers' (more than {}); correct the clock, or use another node",
                Seconds(ahead_us.unsigned_abs()),
                if *ahead_us > 0 { "ahead of" } else { "behind" },
                Seconds(most.0),
            ),
            ClockError::NotCompared => f.write_str(
                "this node's clock has not yet been compared with enough peers that agree with it; retry shortly, use another \
                 node, or check the clocks of all members",
            ),
            ClockError::StartedAhead(by) => write!(
                f,
                "this node just restarted, and its last timestamps are ahead of its clock; retry in {}, or use \
                 another node",
                Seconds(by.0),
            ),
            ClockError::RecordAhead(by) => write!(
                f,
                "{RECORD_AHEAD} {} ahead of this node's clock, so it would supersede every write of its key until \
                 then; correct the clock, or wait that long",
                Seconds(by.0),
            ),
        }
    }
}

/// A duration in microseconds that displays as seconds.
pub struct Seconds(pub u64);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Truncate to milliseconds, and print at least one decimal.
        let seconds = self.0 / 1_000_000;
        let ms = self.0 / 1_000 % 1_000;
        match ms % 100 {
            0 => write!(f, "{seconds}.{} s", ms / 100),
            _ => write!(f, "{seconds}.{ms:03} s"),
        }
    }
}
