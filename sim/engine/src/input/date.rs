//! The date on which the runs of programs start.
//!
//! A run's wall clock starts on its date, at a time of day that its seed draws. That time has microseconds, so it also sets the
//! phase between the wall clock and the monotonic clock. A run without a date starts at [`START_US`], whatever its seed.

use std::{
    env, fmt,
    ops::RangeInclusive,
    str::FromStr,
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};

use super::clock::START_US;
use crate::util::{
    random::Random,
    text::{one_line, truncated},
};

/// The environment variable that replaces the default date.
pub const DATE_VARIABLE: &str = "ORRERY_SIM_DATE";

const DAY_SECONDS: u64 = 86_400;
pub const DAY_US: u64 = DAY_SECONDS * 1_000_000;

/// The days of the years 1971 to 2199, since the Unix epoch. A machine has booted before its run, and a clock may jump back, but
/// neither may pass 1970. Linux's nanoseconds overflow in 2262, and programs compute deadlines that are decades ahead.
const DAYS: RangeInclusive<u64> = 365..=84_005;

/// The first five minutes of a day belong to the set-up of disks. It is thus on the same date as its runs, and precedes them all.
const EARLIEST_START_US: u64 = 300_000_000;

/// A day in UTC, from 1971 to 2199, on which the clocks of programs start. Its text is `YYYY-MM-DD`.
///
/// ```
/// let date: harness::Date = "2028-02-29".parse()?;
/// assert_eq!(date.to_string(), "2028-02-29");
/// # Ok::<(), harness::DateError>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Date {
    /// The days since the Unix epoch.
    days: u64,
}

/// The reason why a text is not a [`Date`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DateError(String);

impl Date {
    /// Returns the next day in UTC, by the real clock. It is the first on which every time of day is later than all that exists
    /// now, such as a new certificate.
    pub fn tomorrow() -> Self {
        Self::after(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
    }

    /// Returns the day after a time since the Unix epoch, or the nearest that is valid.
    fn after(time: Duration) -> Self {
        Self { days: (time.as_secs() / DAY_SECONDS + 1).clamp(*DAYS.start(), *DAYS.end()) }
    }

    /// Returns the date in `ORRERY_SIM_DATE`. An empty variable counts as unset.
    #[doc(hidden)]
    pub fn from_environment() -> Result<Option<Self>, DateError> {
        let value = env::var_os(DATE_VARIABLE).unwrap_or_default();
        let text = value.to_string_lossy();
        let invalid = |error| {
            DateError(format!("{DATE_VARIABLE} is `{}`: {error}", truncated(one_line(&text))))
        };
        (!text.is_empty()).then(|| text.parse().map_err(invalid)).transpose()
    }

    /// Describes the time at which a lone machine with this seed starts, in the format of RFC 3339.
    #[doc(hidden)]
    pub fn describe_start(date: Option<Self>, seed: u64) -> String {
        let start = Duration::from_micros(start_us(date, draw_time_of_day_us(seed)));
        humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + start).to_string()
    }
}

/// Draws the time of day at which a run starts. It does not depend on the date. A file of stalls has only the seed, so this draw
/// must never change.
pub fn draw_time_of_day_us(seed: u64) -> u64 {
    Random::new(seed, "time of day").random_range(EARLIEST_START_US..DAY_US)
}

/// Returns true time at the start of a run, in microseconds since the Unix epoch.
pub fn start_us(date: Option<Date>, time_of_day_us: u64) -> u64 {
    date.map_or(START_US, |date| date.days * DAY_US + time_of_day_us)
}

/// Returns a time that is at least `lead_us` before a run's start. Runs that have drawn their times on one date get the same,
/// for a lead of up to five minutes.
pub fn preceding_us(date: Option<Date>, time_of_day_us: u64, lead_us: u64) -> u64 {
    let latest = start_us(date, time_of_day_us).saturating_sub(lead_us);
    if date.is_some() { latest - latest % DAY_US } else { latest }
}

impl FromStr for Date {
    type Err = DateError;

    fn from_str(text: &str) -> Result<Self, DateError> {
        let error = |message: &str| DateError(message.into());
        let fits = |(byte, form): (u8, u8)| byte == form || form == b'0' && byte.is_ascii_digit();
        let form = "0000-00-00";
        if text.len() != form.len() || !text.bytes().zip(form.bytes()).all(fits) {
            return Err(error("expected a date as YYYY-MM-DD, such as 2030-01-31"));
        }

        // Texts of this form sort as their dates do.
        let [first, last] = [DAYS.start(), DAYS.end()].map(|&days| Self { days }.to_string());
        if text < first.as_str() || text > last.as_str() {
            return Err(DateError(format!("a date must be from {first} to {last}")));
        }

        let midnight = humantime::parse_rfc3339(&format!("{text}T00:00:00Z"))
            .map_err(|_| error("the calendar has no such day; the order is YYYY-MM-DD"))?;
        let elapsed = midnight.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Ok(Self { days: elapsed.as_secs() / DAY_SECONDS })
    }
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let midnight = SystemTime::UNIX_EPOCH + Duration::from_secs(self.days * DAY_SECONDS);
        let text = humantime::format_rfc3339_seconds(midnight).to_string();
        f.pad(text.split_once('T').map_or(&text, |(date, _)| date))
    }
}

impl fmt::Debug for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl TryFrom<String> for Date {
    type Error = DateError;

    fn try_from(text: String) -> Result<Self, DateError> {
        text.parse()
    }
}

impl From<Date> for String {
    fn from(date: Date) -> Self {
        date.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_day_in_the_range_parses_from_its_text() {
        for date in DAYS.step_by(13).chain([*DAYS.end()]).map(|days| Date { days }) {
            assert_eq!(date.to_string().parse(), Ok(date));
        }
    }

    #[test]
    fn default_date_begins_after_the_present() {
        let midnight = Duration::from_secs(20_000 * DAY_SECONDS);
        assert_eq!(Date::after(midnight - Duration::from_nanos(1)).days, 20_000);
        assert_eq!(Date::after(midnight).days, 20_001);
        assert_eq!(Date::after(Duration::ZERO).to_string(), "1971-01-01");
        assert_eq!(Date::after(Duration::MAX).to_string(), "2199-12-31");
    }

    #[test]
    fn set_up_precedes_every_start_and_is_shared_by_those_that_are_drawn() {
        let date = Some(Date { days: 20_000 });
        let set_up_us = |time_of_day_us| preceding_us(date, time_of_day_us, EARLIEST_START_US);

        assert_eq!(set_up_us(EARLIEST_START_US), 20_000 * DAY_US);
        assert_eq!(set_up_us(DAY_US - 1), 20_000 * DAY_US);
        assert_eq!(set_up_us(0), 19_999 * DAY_US);
        assert_eq!(preceding_us(None, 0, 5), START_US - 5);
    }
}
