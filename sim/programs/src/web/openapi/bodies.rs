//! The media types in which a request can be sent, and the text of a sample in each.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value};

use super::samples::NUMBER;

pub(super) const FORM: &str = "application/x-www-form-urlencoded";
const JSON: &str = "application/json";
const MULTIPART: &str = "multipart/form-data";
const BOUNDARY: &str = "orrery-boundary";

/// The formats of a body, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Format {
    Json,
    /// JSON under a name of its own, such as `application/ld+json`.
    NamedJson,
    Form,
    Multipart,
    Text,
}

/// Returns a sample as the text of a parameter or a field.
pub(super) fn plain_text(value: &Value) -> String {
    // A list of one is the same in every style.
    let value = value.get(0).unwrap_or(value);
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    text.replace(NUMBER, "{value}")
}

pub(super) fn form_text(fields: &Map<String, Value>) -> String {
    let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let field = |(name, value): (&String, &Value)| {
        let parts = Vec::from_iter(plain_text(value).split("{value}").map(encode));
        format!("{}={}", encode(name), parts.join("{value}"))
    };
    Vec::from_iter(fields.iter().map(field)).join("&")
}

fn multipart_text(fields: &Map<String, Value>) -> String {
    let part = |(name, value): (&String, &Value)| {
        let text = plain_text(value);
        format!("--{BOUNDARY}\r\nContent-Disposition: form-data; name={name:?}\r\n\r\n{text}\r\n")
    };
    fields.iter().map(part).collect::<String>() + &format!("--{BOUNDARY}--\r\n")
}

impl Format {
    pub(super) fn of(media_type: &str) -> Option<Self> {
        let essence = media_type.split(';').next()?.trim().to_ascii_lowercase();
        match essence.as_str() {
            JSON | "*/*" | "application/*" | "application/*+json" => Some(Self::Json),
            FORM => Some(Self::Form),
            MULTIPART => Some(Self::Multipart),
            "text/plain" => Some(Self::Text),
            other => other.contains("json").then_some(Self::NamedJson),
        }
    }

    /// Returns the `Content-Type` and the template of a body that a document declares with this media type.
    pub(super) fn encode(self, media_type: &str, value: &Value) -> (String, String) {
        let json = || value.to_string().replace(&format!("\"{NUMBER}\""), "{value}");
        match (self, value.as_object()) {
            (Self::Form, Some(fields)) => (FORM.into(), form_text(fields)),
            (Self::Multipart, Some(fields)) => {
                (format!("{MULTIPART}; boundary={BOUNDARY}"), multipart_text(fields))
            }
            (Self::Text, _) => (media_type.into(), plain_text(value)),
            (Self::NamedJson, _) => (media_type.into(), json()),
            (Self::Json | Self::Form | Self::Multipart, _) => (JSON.into(), json()),
        }
    }
}
