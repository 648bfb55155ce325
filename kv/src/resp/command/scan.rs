//! SCAN: its cursor and its options.

use crate::resp::glob::{Pattern, PatternTooLong};
use crate::{
    core::{ring::RING_SIZE, types::Slot},
    resp::{
        codec::args::Args,
        error::{CommandError, integer},
    },
};

/// The arguments of a SCAN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// The position at which to resume.
    pub cursor: Cursor,
    /// `COUNT`: a hint for the number of keys to examine.
    pub count: usize,
    pattern: Option<Result<Pattern, PatternTooLong>>,
    /// `TYPE` is not `string`, so no key matches.
    is_other_type: bool,
}

/// A position in the key space, which is ordered by slot and then by key hash. No node keeps state for a cursor, and it
/// stays valid across ring changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// The slot.
    pub slot: Slot,
    /// The key hash at which to resume within the slot.
    pub from: u32,
}

impl Cursor {
    /// The cursor that starts an iteration, and that marks its end.
    pub const START: Self = Self { slot: Slot(0), from: 0 };

    /// Returns the cursor as clients see it. Zero means the start or the end.
    pub fn number(self) -> u64 {
        u64::from(self.slot.0) << 32 | u64::from(self.from)
    }

    fn parse(bytes: &[u8]) -> Result<Self, CommandError> {
        let number = std::str::from_utf8(bytes).ok().and_then(|text| text.parse::<u64>().ok());
        let number = number.ok_or(CommandError::Cursor)?;
        let slot = u16::try_from(number >> 32).ok().filter(|slot| *slot < RING_SIZE);
        let slot = Slot(slot.ok_or(CommandError::Cursor)?);
        Ok(Self { slot, from: (number & u64::from(u32::MAX)) as u32 })
    }
}

impl Scan {
    /// Parses the arguments of a SCAN.
    pub fn parse(args: Args<'_>) -> Result<Self, CommandError> {
        let cursor = Cursor::parse(args.get(1))?;
        let mut scan = Self { cursor, count: 10, pattern: None, is_other_type: false };
        let mut options = args.from(2);
        let mut pattern = None;
        while let Some(word) = options.next() {
            let argument = options.next().ok_or(CommandError::Syntax)?;
            if word.eq_ignore_ascii_case(b"COUNT") {
                let count = usize::try_from(integer(argument)?).ok().filter(|count| *count > 0);
                scan.count = count.ok_or(CommandError::Syntax)?;
            } else if word.eq_ignore_ascii_case(b"MATCH") {
                pattern = Some(argument);
            } else if word.eq_ignore_ascii_case(b"TYPE") {
                scan.is_other_type = !argument.eq_ignore_ascii_case(b"string");
            } else {
                return Err(CommandError::Syntax);
            }
        }
        scan.pattern = pattern.map(Pattern::new);
        Ok(scan)
    }

    /// Checks the length of the pattern.
    ///
    /// # Errors
    ///
    /// The pattern is too long. It then matches no key, and the command must be rejected.
    pub fn check_pattern(&self) -> Result<(), PatternTooLong> {
        match self.pattern {
            Some(Err(too_long)) => Err(too_long),
            Some(Ok(_)) | None => Ok(()),
        }
    }

    /// Returns whether a key passes the `MATCH` and `TYPE` filters.
    pub fn wants(&self, key: &[u8]) -> bool {
        let is_match = |pattern: &Result<Pattern, _>| {
            pattern.as_ref().is_ok_and(|compiled| compiled.matches(key))
        };
        !self.is_other_type && self.pattern.as_ref().is_none_or(is_match)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(words: &[&str]) -> Result<Scan, String> {
        let words = [&["SCAN"], words].concat();
        let mut buffer = Vec::new();
        let mut ranges = Vec::new();
        for word in words {
            ranges.push(buffer.len()..buffer.len() + word.len());
            buffer.extend_from_slice(word.as_bytes());
        }
        Scan::parse(Args::new(&buffer, &ranges)).map_err(|error| error.to_string())
    }

    #[test]
    fn cursor_round_trips_and_invalid_ones_are_rejected() {
        for (slot, from) in [(0, 0), (0, 1), (16_383, u32::MAX)] {
            let cursor = Cursor { slot: Slot(slot), from };
            assert_eq!(parse(&[&cursor.number().to_string()]).unwrap().cursor, cursor);
        }
        // JavaScript clients hold the cursor in a double.
        assert!(Cursor { slot: Slot(16_383), from: u32::MAX }.number() < 1 << 53);
        for wrong in ["", "-1", "x", "70368744177664", "18446744073709551616"] {
            assert_eq!(parse(&[wrong]), Err("ERR invalid cursor".into()), "{wrong}");
        }
    }

    #[test]
    fn match_and_type_options_filter_keys() {
        let wants = |words: &[&str], key: &str| parse(words).unwrap().wants(key.as_bytes());
        assert!(wants(&["0"], "a"));
        assert!(wants(&["0", "match", "user:*", "TYPE", "String"], "user:1"));
        assert!(!wants(&["0", "MATCH", "user:*"], "a"));
        assert!(!wants(&["0", "TYPE", "list"], "a"));
        assert_eq!(parse(&["0", "COUNT", "100"]).unwrap().count, 100);
        for wrong in [&["0", "COUNT", "0"][..], &["0", "COUNT"], &["0", "EX", "1"]] {
            assert_eq!(parse(wrong), Err("ERR syntax error".into()));
        }
        let no_number = "ERR value is not an integer or out of range";
        assert_eq!(parse(&["0", "COUNT", "x"]), Err(no_number.into()));
    }
}
