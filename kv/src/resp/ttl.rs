//! Expiry times and TTLs, as commands specify and report them.

use super::error::{CommandError, integer};
use crate::core::time::{Deadline, Timestamp};

/// The latest expiry time that Redis accepts, in milliseconds since the Unix epoch.
const MAX_TIME_MS: u64 = i64::MAX as u64;
/// The longest TTL that Redis accepts, measured from a past date (November 2023) because the parser has no clock.
const MAX_TTL_MS: u64 = MAX_TIME_MS - 1_700_000_000_000;

/// The time unit of a command's argument or reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Seconds.
    Seconds,
    /// Milliseconds.
    Milliseconds,
}

/// The expiry of a value, as a command specifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// A TTL, in milliseconds from now.
    For(u64),
    /// An absolute expiry time.
    At(Deadline),
}

impl Unit {
    pub(crate) fn in_ms(self) -> u64 {
        match self {
            Self::Seconds => 1_000,
            Self::Milliseconds => 1,
        }
    }

    /// Converts milliseconds to this unit, rounding to the nearest as Redis does.
    pub fn count(self, ms: u64) -> i64 {
        let count = (ms + self.in_ms() / 2) / self.in_ms();
        i64::try_from(count).unwrap_or(i64::MAX)
    }

    /// Parses an argument into milliseconds, from 1 to `max_ms`.
    fn parse(
        self,
        argument: &[u8],
        max_ms: u64,
        command: &'static str,
    ) -> Result<u64, CommandError> {
        let count = u64::try_from(integer(argument)?).ok().filter(|count| *count > 0);
        let ms = count.and_then(|count| count.checked_mul(self.in_ms()));
        ms.filter(|ms| *ms <= max_ms).ok_or(CommandError::Expiry(command))
    }
}

impl Expiry {
    /// Parses a TTL argument. `command` names the command in the error.
    pub fn after(unit: Unit, time: &[u8], command: &'static str) -> Result<Self, CommandError> {
        unit.parse(time, MAX_TTL_MS, command).map(Self::For)
    }

    /// Parses SET's `EX`, `PX`, `EXAT` or `PXAT` option. Returns `None` if `word` is none of them.
    pub fn option(word: &[u8], time: Option<&[u8]>) -> Option<Result<Self, CommandError>> {
        let all = [
            ("EX", Unit::Seconds, false),
            ("PX", Unit::Milliseconds, false),
            ("EXAT", Unit::Seconds, true),
            ("PXAT", Unit::Milliseconds, true),
        ];
        let (_, unit, is_absolute) =
            all.into_iter().find(|(name, ..)| word.eq_ignore_ascii_case(name.as_bytes()))?;
        let max_ms = if is_absolute { MAX_TIME_MS } else { MAX_TTL_MS };
        let ms = time.ok_or(CommandError::Syntax).and_then(|time| unit.parse(time, max_ms, "set"));
        Some(ms.map(|ms| if is_absolute { Self::At(capped(ms)) } else { Self::For(ms) }))
    }

    /// Returns the absolute expiry time, given the current time.
    pub fn deadline(self, now: Timestamp) -> Deadline {
        match self {
            Self::At(deadline) => deadline,
            Self::For(ms) => capped((now.micros() / 1_000).saturating_add(ms)),
        }
    }
}

/// Caps an expiry time at the latest that a record can hold: about two million years from now.
pub(crate) fn capped(ms: u64) -> Deadline {
    Deadline::try_from(ms.min(Deadline::MAX_MS)).expect("the expiry time is positive")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn option(word: &str, time: &str) -> Result<Expiry, String> {
        let parsed = Expiry::option(word.as_bytes(), Some(time.as_bytes())).unwrap();
        parsed.map_err(|error| error.to_string())
    }

    #[test]
    fn expiry_is_absolute_or_relative_to_now() {
        let now = Timestamp::from_micros(10_999);
        let at = |word, time| option(word, time).unwrap().deadline(now).as_millis();
        assert_eq!(at("ex", "2"), 2_010);
        assert_eq!(at("PX", "2"), 12);
        assert_eq!(at("ExAt", "2"), 2_000);
        assert_eq!(at("PXAT", "2"), 2);
        assert_eq!(Expiry::option(b"NX", None), None);
        assert_eq!(Expiry::option(b"EX", None), Some(Err(CommandError::Syntax)));
    }

    #[test]
    fn invalid_times_get_redis_errors() {
        for time in ["0", "-1", "9223372036854775807", "9223372036854775"] {
            let expected = "ERR invalid expire time in 'set' command";
            assert_eq!(option("EX", time), Err(expected.into()), "{time}");
        }
        for time in ["", "1.5", "9223372036854775808", "x"] {
            let expected = "ERR value is not an integer or out of range";
            assert_eq!(option("EX", time), Err(expected.into()), "{time}");
        }
    }

    #[test]
    fn expiry_beyond_the_record_format_is_capped_where_redis_accepts_it() {
        let accepted = [
            ("EX", "9007199254740991"),
            ("EXAT", "9223372036854775"),
            ("PXAT", "9223372036854775807"),
        ];
        for (word, time) in accepted {
            let deadline = option(word, time).unwrap().deadline(Timestamp::from_micros(10_999));
            assert_eq!(deadline.as_millis(), Deadline::MAX_MS, "{word}");
        }
        assert!(option("EXAT", "9223372036854776").is_err());
    }

    #[test]
    fn seconds_are_rounded() {
        for (ms, seconds) in [(0, 0), (499, 0), (500, 1), (1_499, 1), (1_500, 2)] {
            assert_eq!(Unit::Seconds.count(ms), seconds, "{ms}");
            assert_eq!(Unit::Milliseconds.count(ms), i64::try_from(ms).unwrap());
        }
    }
}
