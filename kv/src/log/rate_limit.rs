//! Log rate limiting. Each cause is logged at most once a second: the first event immediately, then a count of the
//! suppressed ones. A flood of bad connections thus costs one line a second.
//!
//! The cause is the event's `cause` field, which is not printed. Without that field, it is the text of the message and
//! the other fields.

#![allow(
    clippy::disallowed_types,
    reason = "statistics, which are taken under any lock and during a panic"
)]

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
const MAX_CAUSES: usize = 256;

/// A layer that passes an event unless its cause was logged within the last second, and counts those it suppresses.
#[derive(Clone, Debug, Default)]
pub struct RateLimiter(Arc<Mutex<BTreeMap<Cause, CauseState>>>);

/// The call site and the text of the cause. `None` stands for all causes beyond [`MAX_CAUSES`].
type Cause = (String, Option<String>);

#[derive(Debug)]
struct CauseState {
    logged_at: Instant,
    /// The number of events suppressed since `logged_at`.
    suppressed: u64,
    last_message: String,
    level: Level,
}

/// The formatted message and fields of an event, and its explicit cause.
#[derive(Default)]
struct EventText {
    message: String,
    cause: Option<String>,
}

impl Visit for EventText {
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

impl RateLimiter {
    /// Locks the table. Poisoning is ignored, because the counts are still usable after a panic.
    fn causes(&self) -> MutexGuard<'_, BTreeMap<Cause, CauseState>> {
        self.0.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Returns whether to log an event, and counts it if not.
    fn passes(&self, call_site: &str, text: EventText, level: Level, now: Instant) -> bool {
        let mut causes = self.causes();
        let EventText { message, cause } = text;
        let mut key = (call_site.to_string(), Some(cause.unwrap_or_else(|| message.clone())));
        if causes.len() >= MAX_CAUSES && !causes.contains_key(&key) {
            key.1 = None;
        }
        match causes.get_mut(&key) {
            None => {
                causes.insert(
                    key,
                    CauseState {
                        logged_at: now,
                        suppressed: 0,
                        last_message: String::new(),
                        level,
                    },
                );
                true
            }
            Some(state)
                if now.saturating_duration_since(state.logged_at) >= WINDOW
                    && state.suppressed == 0 =>
            {
                state.logged_at = now;
                true
            }
            Some(state) => {
                state.suppressed += 1;
                state.last_message = message;
                false
            }
        }
    }

    /// Returns the level and text of each summary that is due, and drops idle causes.
    fn summaries(&self, now: Instant) -> Vec<(Level, String)> {
        let mut summaries = Vec::new();
        self.causes().retain(|_, state| {
            if now.saturating_duration_since(state.logged_at) < WINDOW {
                return true;
            }
            if state.suppressed == 0 {
                return false;
            }
            let suppressed = std::mem::take(&mut state.suppressed);
            let last_message = std::mem::take(&mut state.last_message);
            summaries
                .push((state.level, format!("… and {suppressed} more like this: {last_message}")));
            state.logged_at = now;
            true
        });
        summaries
    }

    /// Logs the summaries of suppressed events. Call it periodically.
    pub fn log_summaries(&self) {
        for (level, text) in self.summaries(Instant::now()) {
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

impl<S: Subscriber> Layer<S> for RateLimiter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        // Debug and trace events were requested explicitly. This module's summaries are already rate-limited.
        if *metadata.level() > Level::INFO || metadata.target() == module_path!() {
            return true;
        }
        let mut text = EventText::default();
        event.record(&mut text);
        self.passes(metadata.name(), text, *metadata.level(), Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(limiter: &RateLimiter, message: &str, cause: Option<&str>, now: Instant) -> bool {
        let text = EventText { message: message.into(), cause: cause.map(String::from) };
        limiter.passes("here", text, Level::WARN, now)
    }

    #[test]
    fn cause_is_logged_once_a_second_with_a_count() {
        let limiter = RateLimiter::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        assert!(passes(&limiter, "bad 1", Some("bad"), at(0)));
        for (number, ms) in (2..).zip([1, 2, 998, 999]) {
            assert!(!passes(&limiter, &format!("bad {number}"), Some("bad"), at(ms)));
        }
        assert!(passes(&limiter, "bad 6", None, at(500)), "another cause");
        assert_eq!(limiter.summaries(at(999)), []);
        let summary = (Level::WARN, "… and 4 more like this: bad 5".to_string());
        assert_eq!(limiter.summaries(at(1_000)), [summary]);
        // The summary counts as a line of this cause.
        assert!(!passes(&limiter, "bad 7", Some("bad"), at(1_999)));
        let summary = (Level::WARN, "… and 1 more like this: bad 7".to_string());
        assert_eq!(limiter.summaries(at(2_500)), [summary]);
        assert_eq!(limiter.summaries(at(3_500)), []);
        assert!(passes(&limiter, "bad 8", Some("bad"), at(3_500)));
        assert_eq!(limiter.causes().len(), 1, "idle causes are dropped");
    }

    #[test]
    fn output_and_memory_are_bounded_with_many_causes() {
        let limiter = RateLimiter::default();
        let now = Instant::now();
        let count =
            (0..10_000).filter(|n| passes(&limiter, &format!("bad {n}"), None, now)).count();
        assert_eq!(count, MAX_CAUSES + 1);
        assert_eq!(limiter.causes().len(), MAX_CAUSES + 1);
        let summaries = limiter.summaries(now + WINDOW);
        assert_eq!(summaries.len(), 1);
        let suppressed = 10_000 - count;
        assert_eq!(summaries[0].1, format!("… and {suppressed} more like this: bad 9999"));
    }

    #[test]
    fn rate_limit_keeps_events_with_different_fields_apart() {
        use tracing_subscriber::layer::SubscriberExt as _;
        let limiter = RateLimiter::default();
        let subscriber = tracing_subscriber::registry().with(limiter.clone());
        tracing::subscriber::with_default(subscriber, || {
            for node in [4, 5, 5] {
                // Events of this module bypass the limit.
                warn!(target: "kv", node, "member joining");
            }
        });
        let summary = (Level::WARN, "… and 1 more like this: member joining node=5".to_string());
        assert_eq!(limiter.summaries(Instant::now() + WINDOW), [summary]);
    }
}
