//! Keys and values in JSON and on a terminal: they may be any bytes.

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

/// Bytes in JSON: text as text, and others as `{"base64": …}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Written {
    /// UTF-8.
    Text(String),
    /// Anything else.
    #[serde(rename_all = "lowercase")]
    Other {
        /// With the padding at the end.
        base64: String,
    },
}

impl Written {
    /// As these bytes are written.
    pub fn of(bytes: &[u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::Text(text.to_string()),
            Err(_) => Self::Other { base64: BASE64.encode(bytes) },
        }
    }

    /// The bytes. None: it is no base64.
    pub fn into_bytes(self) -> Option<Vec<u8>> {
        match self {
            Self::Text(text) => Some(text.into_bytes()),
            Self::Other { base64 } => BASE64.decode(base64.as_bytes()).ok(),
        }
    }
}

/// Bytes for a terminal: text as it is, and others by their numbers. So are characters that would control the terminal.
pub fn shown(bytes: &[u8]) -> String {
    let shown = |letter: char| match letter.is_control() && !matches!(letter, '\n' | '\t') {
        true => letter.escape_default().to_string(),
        false => letter.to_string(),
    };
    match std::str::from_utf8(bytes) {
        Ok(text) => text.chars().map(shown).collect(),
        Err(_) => bytes.escape_ascii().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_are_read_as_they_were_written() {
        for (bytes, json) in [
            (&b"a\"\xc3\xa9"[..], r#""a\"é""#),
            (b"\xff\0", r#"{"base64":"/wA="}"#),
            (b"", r#""""#),
        ] {
            let written = serde_json::to_string(&Written::of(bytes)).unwrap();
            assert_eq!(written, json);
            let read: Written = serde_json::from_str(&written).unwrap();
            assert_eq!(read.into_bytes().unwrap(), bytes);
        }
        assert_eq!(Written::Other { base64: "?".into() }.into_bytes(), None);
        assert_eq!(shown(b"\xff\n"), "\\xff\\n");
        assert_eq!(shown("é\n".as_bytes()), "é\n");
        assert_eq!(shown("é\x1b[31m".as_bytes()), "é\\u{1b}[31m");
    }
}
