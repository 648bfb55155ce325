//! Sizes and durations, with or without a unit.

use std::time::Duration;

const DURATION: &str = "a duration (in whole seconds, or with a unit: ms, s, m, h or d)";
/// The most digits in a duration with units. `humantime` can panic on more.
const MAX_DIGITS: usize = 18;

/// The meaning of 0, for an option that accepts it below its range.
type Zero = Option<&'static str>;

/// Returns a parser of sizes from `min` to `max`. A bare number counts bytes.
pub fn size_in(
    min: &'static str,
    max: &'static str,
    zero: Zero,
) -> impl Fn(&str) -> Result<u64, String> + Clone {
    let kind = "a size (in bytes, or with a unit such as KiB, MiB or GB)";
    // A bare fraction was most likely meant in another unit.
    let is_fraction = |text: &str| text.parse::<f64>().is_ok() && text.contains('.');
    let parse = move |text: &str| {
        let text = text.strip_prefix('+').unwrap_or(text);
        parse_size::parse_size(text).ok().filter(|_| !is_fraction(text))
    };
    move |text| within(text, [min, max], zero, kind, parse)
}

/// Returns a parser of durations from `min` to `max`. A bare number counts seconds.
pub fn duration_in(
    min: &'static str,
    max: &'static str,
    zero: Zero,
) -> impl Fn(&str) -> Result<Duration, String> + Clone {
    move |text| within(text, [min, max], zero, DURATION, parse_duration)
}

/// Parses a time to live. The node checks its upper limit.
pub fn ttl(text: &str) -> Result<Duration, String> {
    let ttl = parse_duration(text.trim()).filter(|ttl| ttl.as_millis() > 0);
    ttl.ok_or_else(|| format!("expected {DURATION} of at least 1ms"))
}

fn parse_duration(text: &str) -> Option<Duration> {
    match text.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) if text.bytes().filter(u8::is_ascii_digit).count() > MAX_DIGITS => None,
        // In lower case, or `1M` would be a month.
        Err(_) => humantime::parse_duration(&text.to_lowercase()).ok(),
    }
}

fn within<T: Default + Ord>(
    text: &str,
    [min, max]: [&str; 2],
    zero: Zero,
    kind: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<T, String> {
    let value = parse(text.trim());
    let is_valid =
        (parse(min)..=parse(max)).contains(&value) || zero.is_some() && value == Some(T::default());
    let zero = zero.map(|meaning| format!(", or 0 {meaning}")).unwrap_or_default();
    value.filter(|_| is_valid).ok_or_else(|| format!("expected {kind} from {min} to {max}{zero}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_that_overflows_is_an_error() {
        assert!(ttl("18446744073709551615s1000ms").is_err());
    }

    #[test]
    fn size_takes_units_and_a_bare_number_counts_bytes() {
        let parse = size_in("1MiB", "1TiB", Some("for none"));
        let valid = ["1048576", "512MiB", "512 mib", "512Mi", "2GB", "1.5GiB", "0"];
        let bytes = [1 << 20, 512 << 20, 512 << 20, 512 << 20, 2_000_000_000, 3 << 29, 0];
        assert_eq!(valid.map(&parse), bytes.map(Ok));
        for invalid in ["512", "0.4", "2TiB", "-1", "", "lots", "1e400", "512MiBs"] {
            let error = parse(invalid).unwrap_err();
            assert!(error.ends_with("from 1MiB to 1TiB, or 0 for none"), "{invalid}: {error}");
        }
    }

    #[test]
    fn ttl_takes_units_down_to_a_millisecond() {
        assert_eq!(
            ["2", "2m", "1ms"].map(ttl),
            [2_000, 120_000, 1].map(|ms| Ok(Duration::from_millis(ms)))
        );
        for invalid in ["0", "999us", "-1", "soon"] {
            assert!(ttl(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn duration_takes_units_and_a_bare_number_counts_seconds() {
        let parse = duration_in("50ms", "1d", None);
        let millis = [90_000, 90_000, 250, 60_000, 5_400_000];
        let valid = ["90", "90s", "250ms", "1M", "1h 30m"];
        assert_eq!(valid.map(&parse), millis.map(|millis| Ok(Duration::from_millis(millis))));
        for invalid in ["0", "1ms", "2d", "-1", "soon", "99999999999999999999"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
