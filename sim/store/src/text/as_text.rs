//! Text access to keys and values. The store allows any bytes, but the simulation writes only UTF-8, so that scenarios
//! are readable.

use kv::core::types::{Key, Value};

/// A key or value that the simulation wrote.
pub trait AsText {
    /// Returns the bytes as text.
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
    std::str::from_utf8(bytes).expect("the simulation writes only UTF-8")
}
