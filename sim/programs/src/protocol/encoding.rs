//! The encoding of a generated value for the place that it goes into.

use data_encoding::BASE64;
use harness::low_level::text::unknown;
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

/// All but the unreserved characters of RFC 3986.
const URL_ESCAPES: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const HEADER_ESCAPES: &AsciiSet = &CONTROLS.add(b'%');

/// The syntax of a template.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Place {
    Text,
    Url,
    Header,
    Json,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Encoding {
    Raw,
    Base64,
    Url,
    Header,
    /// An entire JSON value.
    Json,
    /// A part of a JSON string.
    WithinJsonString,
}

impl Place {
    pub(super) fn of_body(body: &str, content_type: Option<&str>) -> Self {
        let body = body.trim_start();
        let is_object =
            body.starts_with('{') && body.trim_start_matches('{').trim_start().starts_with('"');

        match content_type.map(str::to_ascii_lowercase) {
            Some(kind) if kind.contains("json") => Self::Json,
            Some(kind) if kind.contains("urlencoded") => Self::Url,
            None if is_object || body.starts_with('[') => Self::Json,
            _ => Self::Text,
        }
    }

    /// Returns the encoding of a placeholder that follows a text.
    pub(super) fn encoding_after(self, text: &str) -> Encoding {
        let quotes = || text.replace(r"\\", "").replace("\\\"", "").matches('"').count();
        match self {
            Self::Text => Encoding::Raw,
            Self::Url => Encoding::Url,
            Self::Header => Encoding::Header,
            Self::Json if quotes().is_multiple_of(2) => Encoding::Json,
            Self::Json => Encoding::WithinJsonString,
        }
    }
}

impl Encoding {
    pub(super) fn named(name: &str) -> Result<Self, String> {
        let known = [
            ("base64", Self::Base64),
            ("json", Self::Json),
            ("url", Self::Url),
            ("raw", Self::Raw),
        ];
        let found = known.iter().find(|(other, _)| *other == name).map(|(_, encoding)| *encoding);
        found.ok_or_else(|| unknown("encoding", name, known.map(|(name, _)| name)))
    }

    pub(super) fn apply(self, value: &Value) -> String {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        match self {
            Self::Raw => text,
            Self::Base64 => BASE64.encode(text.as_bytes()),
            Self::Url => utf8_percent_encode(&text, URL_ESCAPES).to_string(),
            Self::Header => utf8_percent_encode(&text, HEADER_ESCAPES).to_string(),
            Self::Json => value.to_string(),
            Self::WithinJsonString => {
                let quoted = Value::String(text).to_string();
                quoted[1..quoted.len() - 1].to_owned()
            }
        }
    }
}
