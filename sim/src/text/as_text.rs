//! Keys and values may be any bytes. Those of a simulation are texts: its scenarios are read by people.

use kv::core::types::{Key, Value};

/// What a simulation wrote.
pub trait AsText {
    /// Its text.
    fn as_str(&self) -> &str;
}

impl AsText for Key {
    fn as_str(&self) -> &str {
        text(self.as_bytes())
    }
}

impl AsText for Value {
    fn as_str(&self) -> &str {
        text(self.as_bytes())
    }
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("a simulation writes texts")
}
