//! A date in a TOML file.

use harness::Date;
use serde::{Deserialize, Deserializer, de::Error as _};
use toml::Value;

/// A day, from a local date of TOML or from a string of the same form.
#[derive(Clone, Copy)]
pub struct TomlDate(pub Date);

impl<'de> Deserialize<'de> for TomlDate {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Any other value gets the error of an empty text, which shows the form.
        let text = match Value::deserialize(deserializer)? {
            Value::Datetime(date) => date.to_string(),
            Value::String(text) => text,
            _ => String::new(),
        };
        text.parse().map(Self).map_err(D::Error::custom)
    }
}
