//! Escaping of binary keys and values, for JSON and for terminals.

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

/// A byte string in JSON: a plain string if it is UTF-8, otherwise `{"base64": …}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum JsonBytes {
    /// UTF-8.
    Text(String),
    /// Bytes that are not UTF-8.
    #[serde(rename_all = "lowercase")]
    Other {
        /// Standard base64, with padding.
        base64: String,
    },
}

impl JsonBytes {
    /// Encodes a byte string.
    pub fn new(bytes: &[u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::Text(text.to_string()),
            Err(_) => Self::Other { base64: BASE64.encode(bytes) },
        }
    }

    /// Decodes the bytes. Returns `None` if the base64 is invalid.
    pub fn into_bytes(self) -> Option<Vec<u8>> {
        match self {
            Self::Text(text) => Some(text.into_bytes()),
            Self::Other { base64 } => BASE64.decode(base64.as_bytes()).ok(),
        }
    }
}

/// Formats bytes for a terminal, escaping control characters and anything that is not UTF-8.
pub fn printable(bytes: &[u8]) -> String {
    let escape = |ch: char| {
        if ch.is_control() && !matches!(ch, '\n' | '\t') {
            ch.escape_default().to_string()
        } else {
            ch.to_string()
        }
    };
    match std::str::from_utf8(bytes) {
        Ok(text) => text.chars().map(escape).collect(),
        Err(_) => bytes.escape_ascii().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_encoding_round_trips_arbitrary_bytes() {
        for (bytes, json) in [
            (&b"a\"\xc3\xa9"[..], r#""a\"é""#),
            (b"\xff\0", r#"{"base64":"/wA="}"#),
            (b"", r#""""#),
        ] {
            let written = serde_json::to_string(&JsonBytes::new(bytes)).unwrap();
            assert_eq!(written, json);
            let read: JsonBytes = serde_json::from_str(&written).unwrap();
            assert_eq!(read.into_bytes().unwrap(), bytes);
        }
        assert_eq!(JsonBytes::Other { base64: "?".into() }.into_bytes(), None);
        assert_eq!(printable(b"\xff\n"), "\\xff\\n");
        assert_eq!(printable("é\n".as_bytes()), "é\n");
        assert_eq!(printable("é\x1b[31m".as_bytes()), "é\\u{1b}[31m");
    }
}
