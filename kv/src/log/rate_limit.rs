//! Log rate limiting. Each cause is logged at most once a second: the first event immediately, then a count of the
//! suppressed ones. A flood of bad connections thus costs one line a second.
//!
//! The cause is the event's `cause` field, which is not printed. Without that field, it is the text of the message and
//! the other fields.

use std::{
    collections::BTreeMap,
    fmt::{self, Debug},
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};

use tracing::{
    Event, Level, Subscriber, debug, error,
    field::{Field, Visit},
    info, trace, warn,
};
use tracing_subscriber::layer::{Context, Layer};

use super::escape::Escaped;

/// Minimum interval between two lines with the same cause.
const WINDOW: Duration = Duration::from_secs(1);
/// Maximum number of tracked causes. Beyond it, all new causes of one call site count as one.
const MOST_CAUSES: usize = 256;

/// A layer that passes an event unless its cause was logged within the last second, and counts those it suppresses.
#[derive(Clone, Debug, Default)]
pub struct Seldom(Arc<Mutex<BTreeMap<Cause, Told>>>);

/// The call site and the text of the cause. `None` stands for all causes beyond [`MAX_CAUSES`].
type Cause = (String, Option<String>);

#[derive(Debug)]
struct Told {
    at: Instant,
    /// The number of events suppressed since `logged_at`.
    more: u64,
    last: String,
    level: Level,
}

/// The formatted message and fields of an event, and its explicit cause.
#[derive(Default)]
struct Texts {
    message: String,
    cause: Option<String>,
}

impl Visit for Texts {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "message" => self.message.insert_str(0, &format!("{value:?}")),
            "cause" => self.cause = Some(format!("{value:?}")),
            name => self.message += &format!(" {name}={value:?}"),
        }
    }
}

/// Writes one field of an event, unless it is the cause. Every field is escaped here, so that no value can forge a
/// line.
pub fn write_field(
    out: &mut tracing_subscriber::fmt::format::Writer<'_>,
    field: &Field,
    value: &dyn Debug,
) -> fmt::Result {
    let value = Escaped(format_args!("{value:?}"));
    match field.name() {
        "message" => write!(out, "{value}"),
        "cause" => Ok(()),
        name => write!(out, " {name}={value}"),
    }
}

impl Seldom {
    /// Locks the table. Poisoning is ignored, because the counts are still usable after a panic.
    fn causes(&self) -> MutexGuard<'_, BTreeMap<Cause, Told>> {
        self.0.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Returns whether to log an event, and counts it if not.
    fn passes(&self, place: &str, texts: Texts, level: Level, now: Instant) -> bool {
        let mut causes = self.causes();
        let Texts { message, cause } = texts;
        let mut key = (place.to_string(), Some(cause.unwrap_or_else(|| message.clone())));
        if causes.len() >= MOST_CAUSES && !causes.contains_key(&key) {
            key.1 = None;
        }
        match causes.get_mut(&key) {
            None => {
                causes.insert(key, Told { at: now, more: 0, last: String::new(), level });
                true
            }
            Some(told) if now.saturating_duration_since(told.at) >= WINDOW && told.more == 0 => {
                told.at = now;
                true
            }
            Some(told) => {
                (told.more, told.last) = (told.more + 1, message);
                false
            }
        }
    }

    /// Returns the level and text of each summary that is due, and drops idle causes.
    fn due(&self, now: Instant) -> Vec<(Level, String)> {
        let mut due = Vec::new();
        self.causes().retain(|_, told| {
            if now.saturating_duration_since(told.at) < WINDOW {
                return true;
            }
            if told.more == 0 {
                return false;
            }
            let (more, last) = (std::mem::take(&mut told.more), std::mem::take(&mut told.last));
            due.push((told.level, format!("… and {more} more like this: {last}")));
            told.at = now;
            true
        });
        due
    }

    /// Logs the summaries of suppressed events. Call it periodically.
    pub fn tell(&self) {
        for (level, text) in self.due(Instant::now()) {
            match level {
                Level::ERROR => error!("{text}"),
                Level::WARN => warn!("{text}"),
                Level::INFO => info!("{text}"),
                Level::DEBUG => debug!("{text}"),
                Level::TRACE => trace!("{text}"),
            }
        }
    }
}

impl<S: Subscriber> Layer<S> for Seldom {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let data = event.metadata();
        // Debug and trace events were requested explicitly. This module's summaries are already rate-limited.
        if *data.level() > Level::INFO || data.target() == module_path!() {
            return true;
        }
        let mut texts = Texts::default();
        event.record(&mut texts);
        self.passes(data.name(), texts, *data.level(), Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(seldom: &Seldom, message: &str, cause: Option<&str>, now: Instant) -> bool {
        let texts = Texts { message: message.into(), cause: cause.map(String::from) };
        seldom.passes("here", texts, Level::WARN, now)
    }

    #[test]
    fn a_cause_is_told_once_a_second_with_a_count() {
        let (seldom, start) = (Seldom::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        assert!(passes(&seldom, "bad 1", Some("bad"), at(0)));
        for (number, ms) in (2..).zip([1, 2, 998, 999]) {
            assert!(!passes(&seldom, &format!("bad {number}"), Some("bad"), at(ms)));
        }
        assert!(passes(&seldom, "bad 6", None, at(500)), "another cause");
        assert_eq!(seldom.due(at(999)), []);
        let told = (Level::WARN, "… and 4 more like this: bad 5".to_string());
        assert_eq!(seldom.due(at(1_000)), [told]);
        // The summary counts as a line of this cause.
        assert!(!passes(&seldom, "bad 7", Some("bad"), at(1_999)));
        let told = (Level::WARN, "… and 1 more like this: bad 7".to_string());
        assert_eq!(seldom.due(at(2_500)), [told]);
        assert_eq!(seldom.due(at(3_500)), []);
        assert!(passes(&seldom, "bad 8", Some("bad"), at(3_500)));
        assert_eq!(seldom.causes().len(), 1, "idle causes are dropped");
    }

    #[test]
    fn however_many_causes_there_are_few_lines_pass_and_little_is_kept() {
        let (seldom, now) = (Seldom::default(), Instant::now());
        let count = (0..10_000).filter(|n| passes(&seldom, &format!("bad {n}"), None, now)).count();
        assert_eq!(count, MOST_CAUSES + 1);
        assert_eq!(seldom.causes().len(), MOST_CAUSES + 1);
        let due = seldom.due(now + WINDOW);
        assert_eq!(due.len(), 1);
        let more = 10_000 - count;
        assert_eq!(due[0].1, format!("… and {more} more like this: bad 9999"));
    }

    #[test]
    fn rate_limit_keeps_events_with_different_fields_apart() {
        use tracing_subscriber::layer::SubscriberExt as _;
        let seldom = Seldom::default();
        let subscriber = tracing_subscriber::registry().with(seldom.clone());
        tracing::subscriber::with_default(subscriber, || {
            for node in [4, 5, 5] {
                // Events of this module bypass the limit.
                warn!(target: "kv", node, "member joining");
            }
        });
        let summary = (Level::WARN, "… and 1 more like this: member joining node=5".to_string());
        assert_eq!(seldom.due(Instant::now() + WINDOW), [summary]);
    }
}
