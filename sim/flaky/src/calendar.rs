//! The moments at which a test's clock is likeliest to surprise it.

use std::time::{Duration, SystemTime};

use harness::Date;
use time::{Month, UtcDateTime, Weekday};

pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(3_600);
pub(super) const DAY: Duration = Duration::from_secs(86_400);

/// A zone with summer time, which begins on the last Sunday of March at 01:00 UTC.
pub(super) const ZONE: &str = "Europe/Berlin";

/// Returns the start of a date. Like all times here, it counts from the Unix epoch.
pub(super) fn midnight(date: Date) -> Duration {
    let time = humantime::parse_rfc3339(&format!("{date}T00:00:00Z")).expect("a date is valid");
    time.duration_since(SystemTime::UNIX_EPOCH).expect("a date follows the epoch")
}

/// Formats a time as in RFC 3339, to the second.
pub(super) fn text_of(time: Duration) -> String {
    humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + time).to_string()
}

/// Returns the start of the first day, from a date on, that meets a condition.
fn first_day(date: Date, condition: fn(UtcDateTime) -> bool) -> Duration {
    let mut day = midnight(date);
    while !condition(UtcDateTime::UNIX_EPOCH + day) {
        day += DAY;
    }
    day
}

/// Returns the end of the next month with 31 days. It ends a second, a minute, an hour and a day too, and its last day is the
/// one that other months lack.
pub(super) fn end_of_long_month(date: Date) -> Duration {
    first_day(date, |day| day.day() == 31) + DAY
}

/// Returns the next change to summer time in [`ZONE`].
pub(super) fn start_of_summer_time(date: Date) -> Duration {
    let is_last_sunday_of_march = |day: UtcDateTime| {
        day.month() == Month::March && day.day() >= 25 && day.weekday() == Weekday::Sunday
    };
    first_day(date, is_last_sunday_of_march) + HOUR
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boundaries_are_the_next_after_a_date() {
        for (date, month_end, summer_time) in [
            ("2027-01-05", "2027-02-01T00:00:00Z", "2027-03-28T01:00:00Z"),
            ("2026-03-31", "2026-04-01T00:00:00Z", "2027-03-28T01:00:00Z"),
            ("2024-02-01", "2024-04-01T00:00:00Z", "2024-03-31T01:00:00Z"),
        ] {
            let date = date.parse().unwrap();
            assert_eq!(text_of(end_of_long_month(date)), month_end);
            assert_eq!(text_of(start_of_summer_time(date)), summer_time);
        }
    }
}
