//! The parser of durations in flags and files.

use std::time::Duration;

/// Parses a duration with its units, such as `500ms` or `1h 30m`. Returns `None` if it is malformed or overflows.
pub fn parse_duration(text: &str) -> Option<Duration> {
    // `humantime` panics if the terms add up to exactly 2^64 seconds, so their sum is checked first.
    let mut sum = Duration::ZERO;
    for term in terms(text) {
        sum = sum.checked_add(humantime::parse_duration(term).ok()?)?;
    }

    humantime::parse_duration(text).ok()
}

/// Like [`parse_duration`], but a bare number counts seconds.
pub fn parse_seconds_or_duration(text: &str) -> Option<Duration> {
    text.parse().map(Duration::from_secs).ok().or_else(|| parse_duration(text))
}

/// Splits a duration before each number that follows a unit.
fn terms(mut text: &str) -> Vec<&str> {
    let mut terms = Vec::new();
    while let Some(unit) = text.find(char::is_alphabetic)
        && let Some(length) = text[unit..].find(|letter: char| letter.is_ascii_digit())
    {
        let (term, rest) = text.split_at(unit + length);
        terms.push(term);
        text = rest;
    }

    terms.push(text);
    terms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overflow_is_rejected() {
        for text in [
            "18446744073709551615s1000ms",
            "18446744073709551615.5s 0.5s",
            "1000ms 18446744073709551614 s 1000ms 1s",
            "18446744073709551616",
        ] {
            assert_eq!(parse_seconds_or_duration(text), None, "{text}");
        }
    }

    #[test]
    fn guard_changes_no_other_result() {
        let valid = [
            "0",
            "1.5h",
            " 1 0 s ",
            "5µs3ns",
            "1hour 30minutes 15seconds",
            "18446744073709551615s999ms",
        ];
        for text in valid {
            assert_eq!(parse_duration(text), Some(humantime::parse_duration(text).unwrap()));
        }
        for text in ["", "s", "90", "1s0", "-1s", "1é2s"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn bare_number_counts_seconds() {
        assert_eq!(parse_seconds_or_duration("90"), Some(Duration::from_secs(90)));
    }
}
