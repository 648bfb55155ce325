//! Formatting of versions and timestamps.

use harness::world::clock::START_US;
use kv::core::{record::Version, time::Timestamp};

/// Returns true time at `at` microseconds into a run.
pub fn true_time(at: u64) -> Timestamp {
    Timestamp::from_micros(START_US + at)
}

/// Formats a version as `TIME@NODE`. The time is in milliseconds since the start of the run by the coordinator's clock,
/// followed by the logical counter if that is not zero.
pub fn format_version(version: impl Into<Option<Version>>) -> String {
    match version.into() {
        Some(version) => format!("{}@{}", relative_ms(version.timestamp), version.node),
        None => "nothing".into(),
    }
}

/// Formats a timestamp as milliseconds since the start of the run.
pub fn relative_ms(timestamp: Timestamp) -> String {
    let micros = i128::from(timestamp.micros()) - i128::from(START_US);
    let sign = if micros < 0 { "-" } else { "" };
    let micros = micros.unsigned_abs();
    let text = format!("{sign}{}.{:03}", micros / 1_000, micros % 1_000);
    match timestamp.0 - Timestamp::from_micros(timestamp.micros()).0 {
        0 => text,
        logical => format!("{text}+{logical}"),
    }
}

#[cfg(test)]
mod tests {
    use kv::core::types::NodeId;

    use super::*;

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
