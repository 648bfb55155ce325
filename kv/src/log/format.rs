//! The log format. In JSON, every line on standard error is one object, also the lines that are not events.

use std::sync::OnceLock;

use tracing_subscriber::fmt::{
    format::Writer,
    time::{FormatTime as _, SystemTime},
};

/// Maximum characters of a message that is wrapped in JSON. Escaped, they still fit a line.
const MAX_MESSAGE_CHARS: usize = 1_200;

/// The format of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum LogFormat {
    /// One line of text for each event.
    #[default]
    Text,
    /// One JSON object for each event.
    Json,
}

/// The format of this process, once its log has started.
pub(super) static FORMAT: OnceLock<LogFormat> = OnceLock::new();

pub(super) fn is_json() -> bool {
    FORMAT.get() == Some(&LogFormat::Json)
}

/// Puts a line of text in the format of the log.
pub(super) fn wrap(level: &str, text: &str) -> String {
    if !is_json() {
        return text.into();
    }
    let mut timestamp = String::new();
    // Writing to a string cannot fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));
    let message: String = text.chars().take(MAX_MESSAGE_CHARS).collect();
    serde_json::json!({ "timestamp": timestamp, "level": level, "message": message }).to_string()
}
