//! Formatting of versions and timestamps.
//!
//! A timestamp is a physical time with a logical counter in its low bits. Its relative form, such as `21.005+3`, counts
//! milliseconds since the start of the run. Its absolute form, such as `1699999999999995.3`, counts Unix microseconds.

use std::ops::Range;

use kv::core::{record::Version, time::Timestamp, types::NodeId};
use sim_engine::low_level::world::clock::START_US;

/// Returns true time at `at` microseconds into a run.
pub fn true_time(at: u64) -> Timestamp {
    Timestamp::from_micros(START_US + at)
}

/// The minimum number of digits before the point of an absolute timestamp. No run lasts that many milliseconds.
const ABSOLUTE_DIGITS: usize = 13;

/// Formats a version as `TIME@NODE`, with the time of the coordinator's clock as [`format_timestamp`] formats it.
pub(crate) fn format_version(version: impl Into<Option<Version>>) -> String {
    match version.into() {
        Some(version) => format!("{}@{}", format_timestamp(version.timestamp), version.node),
        None => "nothing".into(),
    }
}

/// Formats a timestamp as milliseconds since the start of the run, followed by the logical counter if that is not zero.
/// An earlier timestamp, as from a slow clock or a full server, has the absolute form of the JSON history instead.
pub(crate) fn format_timestamp(timestamp: Timestamp) -> String {
    if timestamp.micros() < START_US { timestamp.to_string() } else { relative_ms(timestamp) }
}

/// Finds the versions in a text that [`format_version`] formatted, with their byte ranges, in order.
pub(crate) fn find_versions(text: &str) -> Vec<(Range<usize>, Version)> {
    let is_of_time = |c: char| c.is_ascii_digit() || c == '.' || c == '+';
    let mut versions = Vec::new();
    let mut end_of_last = 0;

    // Each version extends in both directions from its separator, but not into the version before it.
    for (at, separator) in text.match_indices("@n") {
        let before_time = text[..at].trim_end_matches(is_of_time);
        let start = before_time.len().max(end_of_last);
        let Some(timestamp) = parse_timestamp(&text[start..at]) else { continue };

        let node_start = at + separator.len();
        let node_digits = text[node_start..].bytes().take_while(u8::is_ascii_digit).count();
        let end = node_start + node_digits;
        let Ok(node) = text[node_start..end].parse() else { continue };

        versions.push((start..end, Version { timestamp, node: NodeId(node) }));
        end_of_last = end;
    }
    versions
}

/// The inverse of [`format_timestamp`].
fn parse_timestamp(text: &str) -> Option<Timestamp> {
    let (whole, rest) = text.split_once('.')?;
    let (fraction, logical) = rest.split_once('+').unwrap_or((rest, "0"));

    // The relative form is `MILLIS.MICROS+LOGICAL`, with three digits of microseconds.
    if fraction.len() == 3 && whole.len() < ABSOLUTE_DIGITS {
        let millis: u64 = whole.parse().ok()?;
        let micros: u64 = fraction.parse().ok()?;
        return with_logical(START_US + millis * 1_000 + micros, logical);
    }

    // The absolute form is `MICROS.LOGICAL`, and is used only for times before the run.
    let micros: u64 = whole.parse().ok()?;
    if micros >= START_US {
        return None;
    }
    with_logical(micros, fraction)
}

/// Builds a timestamp from its physical time and the digits of its logical counter.
fn with_logical(micros: u64, digits: &str) -> Option<Timestamp> {
    let logical: u64 = digits.parse().ok()?;
    let Timestamp(physical) = Timestamp::from_micros(micros);
    physical.checked_add(logical).map(Timestamp)
}

/// Formats a timestamp as milliseconds since the start of the run.
pub fn relative_ms(timestamp: Timestamp) -> String {
    let micros = i128::from(timestamp.micros()) - i128::from(START_US);
    let sign = if micros < 0 { "-" } else { "" };
    let micros = micros.unsigned_abs();
    let text = format!("{sign}{}.{:03}", micros / 1_000, micros % 1_000);

    let Timestamp(physical) = Timestamp::from_micros(timestamp.micros());
    let logical = timestamp.0 - physical;
    if logical == 0 { text } else { format!("{text}+{logical}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_before_the_run_are_absolute_and_never_negative() {
        let version = Version { timestamp: Timestamp::from_micros(START_US - 5), node: NodeId(1) };
        assert_eq!(format_version(version), version.to_string());
        assert_eq!(format_version(version), "1699999999999995.0@n1");
    }

    #[test]
    fn formatted_versions_are_found_again_in_a_text() {
        let version = |micros, logical| Version {
            timestamp: Timestamp(Timestamp::from_micros(micros).0 + logical),
            node: NodeId(12),
        };
        let all = [(START_US + 21_000, 0), (START_US, 3), (START_US - 1, 100), (0, 0)];
        for version in all.map(|(micros, logical)| version(micros, logical)) {
            let name = format_version(version);
            let found = find_versions(&format!("é@n1 {name}; .@n"));
            assert_eq!(found, [(6..6 + name.len(), version)], "{name}");
        }
    }

    #[test]
    fn versions_are_formatted_relative_to_run_start() {
        let version = |us, node| Version { timestamp: true_time(us), node: NodeId(node) };
        assert_eq!(format_version(version(1_234_567, 2)), "1234.567@n2");
        assert_eq!(format_version(None), "nothing");
        let Version { timestamp, node } = version(5, 1);
        assert_eq!(
            format_version(Version { timestamp: Timestamp(timestamp.0 + 3), node }),
            "0.005+3@n1"
        );
    }
}
