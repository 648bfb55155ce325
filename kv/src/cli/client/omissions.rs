//! The keys that a data tool leaves out, by reason.

use std::{collections::BTreeMap, fmt::Display};

use serde_json::{Value, json};

use super::escape::{JsonBytes, printable};

/// The exit code of a run that has done its work for all keys but those that it names.
pub const OMITTED_KEYS: u8 = 3;

/// The number of keys that are named for each reason, in text and in JSON.
const MAX_NAMED_IN_TEXT: usize = 3;
const MAX_NAMED_IN_JSON: usize = 1_000;
/// The number of a key's bytes that are quoted.
const MAX_QUOTED_BYTES: usize = 512;
const MAX_QUOTED_IN_SUMMARY: usize = 60;

/// For each reason, the number of keys and the first of them.
pub struct Omissions<Reason> {
    by_reason: BTreeMap<Reason, (usize, Vec<Vec<u8>>)>,
}

impl<Reason> Default for Omissions<Reason> {
    fn default() -> Self {
        Self { by_reason: BTreeMap::new() }
    }
}

impl<Reason: Ord + Display> Omissions<Reason> {
    pub fn add(&mut self, key: &[u8], reason: Reason) {
        let (count, keys) = self.by_reason.entry(reason).or_default();
        *count += 1;
        if keys.len() < MAX_NAMED_IN_JSON {
            keys.push(key[..key.len().min(MAX_QUOTED_BYTES)].into());
        }
    }

    pub fn count(&self) -> usize {
        self.by_reason.values().map(|(count, _)| count).sum()
    }

    pub fn reasons(&self) -> impl Iterator<Item = &Reason> {
        self.by_reason.keys()
    }

    pub fn json(&self) -> Value {
        let reasons = self.by_reason.iter().map(|(reason, (count, keys))| {
            let keys: Vec<_> = keys.iter().map(|key| JsonBytes::new(key)).collect();
            json!({ "reason": reason.to_string(), "count": count, "keys": keys })
        });
        reasons.collect()
    }

    /// Returns an indented line for each reason.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.by_reason.iter().map(|(reason, (count, named))| {
            let named = named.iter().take(MAX_NAMED_IN_TEXT);
            let named: Vec<_> = named.map(|key| quoted(key, MAX_QUOTED_IN_SUMMARY)).collect();
            let more = if *count > named.len() { ", … (--verbose names all)" } else { "" };
            format!("  {}, {reason}: {}{more}", keys(*count), named.join(", "))
        })
    }
}

/// Names a key on standard error. Unlike the log, this blocks instead of dropping names.
pub fn print_omission(key: &[u8], reason: &impl Display) {
    let line = format!("skipped ({reason}): {}\n", quoted(key, MAX_QUOTED_BYTES));
    // The exit code reports the key in any case.
    let _ = std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes());
}

/// Formats a number of keys.
pub fn keys(count: usize) -> String {
    format!("{count} {}", if count == 1 { "key" } else { "keys" })
}

fn quoted(key: &[u8], max_bytes: usize) -> String {
    let more = if key.len() > max_bytes { "…" } else { "" };
    format!("\"{}{more}\"", printable(&key[..key.len().min(max_bytes)]))
}
