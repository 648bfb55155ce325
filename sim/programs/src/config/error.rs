//! A mistake in the file, with its place.

use std::path::Path;

use harness::low_level::text::{excerpt, unknown};
use sim_image::text::{file::line_at, file_name};
use toml::Spanned;

pub(super) struct Mistake {
    /// The offset in the file, in bytes. A missing table has none.
    offset: Option<usize>,
    message: String,
}

impl Mistake {
    pub(super) fn at<T>(place: &Spanned<T>, message: impl Into<String>) -> Self {
        Self { offset: Some(place.span().start), message: message.into() }
    }

    /// Creates a mistake that has no line.
    pub(super) fn in_file(message: impl Into<String>) -> Self {
        Self { offset: None, message: message.into() }
    }

    /// Formats the mistake with its line of `text`, which is the content of `path`.
    pub(super) fn describe(&self, path: &Path, text: &str) -> String {
        let Self { offset, message } = self;
        let Some(offset) = offset else { return format!("{}: {message}", file_name(path)) };

        let number = line_at(text, *offset);
        let line = excerpt(text.lines().nth(number - 1).unwrap_or_default().as_bytes());
        format!("{}:{number}: {message}\n    {line}", file_name(path))
    }
}

impl From<toml::de::Error> for Mistake {
    fn from(error: toml::de::Error) -> Self {
        let offset = error.span().filter(|span| span.end > 0).map(|span| span.start);
        let message = error.message();
        let message = with_suggestion(message)
            .unwrap_or_else(|| excerpt(message.replace("missing field", "missing key").as_bytes()));
        Self { offset, message }
    }
}

/// Rewrites serde's message for an unknown name, which is the only place where it lists the known ones.
fn with_suggestion(message: &str) -> Option<String> {
    let key = message.strip_prefix("unknown field `").map(|rest| ("key", rest));
    let value = message.strip_prefix("unknown variant `").map(|rest| ("value", rest));
    let (kind, rest) = key.or(value)?;

    // The known names follow in backticks, so they are every second piece.
    let (name, known) = rest.rsplit_once("`, expected ")?;
    Some(unknown(kind, name, known.split('`').skip(1).step_by(2)))
}
