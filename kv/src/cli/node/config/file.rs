//! The configuration file: flat TOML, whose keys are the names of the options.

use std::path::Path;

use anyhow::{Context as _, Result, anyhow, bail};
use toml::de::{DeTable, DeValue};

use crate::secrets::read_text;

/// One line of the file.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key, in lower case and with hyphens.
    pub name: String,
    /// The value as it would follow a flag.
    pub value: String,
    pub line: usize,
}

/// Reads a file. An error never quotes a line, which may hold a password by mistake.
pub fn read(path: &Path) -> Result<Vec<Entry>> {
    let entries = read_text(path).and_then(|text| parse(&text));
    entries.with_context(|| format!("cannot use the configuration file {}", path.display()))
}

fn parse(text: &str) -> Result<Vec<Entry>> {
    let line_at = |offset| 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    let table = DeTable::parse(text).map_err(|error| {
        let line = line_at(error.span().map_or(0, |span| span.start));
        anyhow!("line {line}: {}; {SYNTAX}", error.message())
    })?;
    let mut entries: Vec<Entry> = Vec::new();
    let mut pairs: Vec<_> = table.get_ref().iter().collect();
    pairs.sort_by_key(|(key, _)| key.span().start);
    // Each key is an option, so a longer file is certain to have an unknown key among these.
    for (key, value) in pairs.into_iter().take(MAX_KEYS) {
        let name = key.get_ref().to_lowercase().replace('_', "-");
        let line = line_at(key.span().start);
        if let Some(first) = entries.iter().find(|entry| entry.name == name) {
            bail!("line {line}: {name} is already set in line {}", first.line);
        }
        let value = match value.get_ref() {
            DeValue::Array(items) => {
                let items: Option<Vec<_>> = items.iter().map(|it| scalar(it.get_ref())).collect();
                items.map(|items| items.join(","))
            }
            value => scalar(value),
        };
        let value = value.with_context(|| {
            format!("line {line}: the file has no sections or nested values; {SYNTAX}")
        })?;
        entries.push(Entry { name, value, line });
    }
    Ok(entries)
}

/// Maximum number of keys that are read.
const MAX_KEYS: usize = 256;
const SYNTAX: &str = r#"write each option once, as in max-memory = "512MiB", with text in quotes"#;

fn scalar(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => {
            let decimal = i128::from_str_radix(number.as_str(), number.radix());
            Some(decimal.map_or_else(|_| number.to_string(), |number| number.to_string()))
        }
        DeValue::Float(number) => Some(number.to_string()),
        DeValue::Boolean(value) => Some(value.to_string()),
        DeValue::Datetime(time) => Some(time.to_string()),
        DeValue::Array(_) | DeValue::Table(_) => None,
    }
}
