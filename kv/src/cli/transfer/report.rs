//! The progress bar and the summary of a transfer.

use std::{collections::BTreeMap, fmt};

use anyhow::Result;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;

use super::store::Entry;
use crate::{
    cli::client::{
        escape::{JsonBytes, printable},
        print_line,
    },
    log::Escaped,
};

/// The number of skipped keys that are named for each reason, in text and in JSON.
const MAX_NAMED_IN_TEXT: usize = 3;
const MAX_NAMED_IN_JSON: usize = 1_000;
/// The number of a key's bytes that are quoted.
const MAX_QUOTED_BYTES: usize = 512;
const MAX_QUOTED_IN_SUMMARY: usize = 60;

/// The reason why a key is not copied.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum Skip {
    /// It holds a value of this type.
    Type(String),
    /// It exceeds this limit.
    KeyTooLong(usize),
    ValueTooLong(usize),
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Type(kind) => write!(f, "type {}", Escaped(kind)),
            Self::KeyTooLong(limit) => write!(f, "key over --max-key {limit}"),
            Self::ValueTooLong(limit) => write!(f, "value over --max-value {limit}"),
        }
    }
}

pub struct Report {
    bar: ProgressBar,
    is_verbose: bool,
    copied: usize,
    expiring: usize,
    vanished: usize,
    /// For each reason, the number of keys and the first of them.
    skipped: BTreeMap<Skip, (usize, Vec<Vec<u8>>)>,
}

impl Report {
    /// Shows a progress bar if standard error is a terminal. `expected` is the approximate number of keys.
    pub fn new(expected: Option<u64>, is_verbose: bool) -> Self {
        let (bar, template) = match expected {
            Some(keys) => (
                ProgressBar::new(keys),
                "{bar:40} {human_pos} of about {human_len} keys, {eta} left",
            ),
            None => (ProgressBar::no_length(), "{spinner} {human_pos} keys in {elapsed}"),
        };
        let bar = bar.with_style(ProgressStyle::with_template(template).expect("a valid template"));
        Self { bar, is_verbose, copied: 0, expiring: 0, vanished: 0, skipped: BTreeMap::new() }
    }

    fn advance(&self, keys: usize) {
        self.bar.inc(keys as u64);
        if self.bar.length().is_some_and(|length| length < self.bar.position()) {
            self.bar.set_length(self.bar.position());
        }
    }

    pub fn copied(&mut self, entries: &[Entry]) {
        self.copied += entries.len();
        self.expiring += entries.iter().filter(|entry| entry.expires_at.is_some()).count();
        self.advance(entries.len());
    }

    /// Counts keys that expired or were deleted after they were listed.
    pub fn vanished(&mut self, keys: usize) {
        self.vanished += keys;
        self.advance(keys);
    }

    pub fn skip(&mut self, key: &[u8], reason: Skip) {
        if self.is_verbose {
            let line = format!("skipped ({reason}): {}\n", quoted(key, MAX_QUOTED_BYTES));
            // Unlike the log, this blocks instead of dropping names. The exit code reports them in any case.
            let _ = self
                .bar
                .suspend(|| std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()));
        }
        let (count, keys) = self.skipped.entry(reason).or_default();
        *count += 1;
        if keys.len() < MAX_NAMED_IN_JSON {
            keys.push(key[..key.len().min(MAX_QUOTED_BYTES)].into());
        }
        self.advance(1);
    }

    /// Prints the summary of a run with this result. Returns whether no key was skipped.
    pub fn finish(self, result: Result<()>, is_dry_run: bool, wants_json: bool) -> Result<bool> {
        self.bar.finish_and_clear();
        let Self { copied, expiring, vanished, .. } = self;
        if let Err(error) = result {
            return Err(error.context(if is_dry_run {
                "the dry run failed; nothing was written".into()
            } else {
                format!(
                    "stopped after at least {copied} keys; run the command again to copy all keys"
                )
            }));
        }
        let skipped: usize = self.skipped.values().map(|(count, _)| count).sum();
        if wants_json {
            let reasons = self.skipped.iter().map(|(reason, (count, keys))| {
                let keys: Vec<_> = keys.iter().map(|key| JsonBytes::new(key)).collect();
                json!({ "reason": reason.to_string(), "count": count, "keys": keys })
            });
            print_line(&json!({
                "dry_run": is_dry_run,
                "copied": copied,
                "expiring": expiring,
                "vanished": vanished,
                "skipped": skipped,
                "skipped_by_reason": reasons.collect::<Vec<_>>(),
            }))?;
            return Ok(skipped == 0);
        }
        let verb = if is_dry_run { "would copy" } else { "copied" };
        print_line(&format_args!(
            "{verb} {}, {expiring} with an expiry time; skipped {skipped}",
            keys(copied)
        ))?;
        if vanished > 0 {
            print_line(&format_args!("{} expired or changed meanwhile", keys(vanished)))?;
        }
        for (reason, (count, named)) in &self.skipped {
            let named = named.iter().take(MAX_NAMED_IN_TEXT);
            let named: Vec<_> = named.map(|key| quoted(key, MAX_QUOTED_IN_SUMMARY)).collect();
            let more = if *count > named.len() { ", … (--verbose names all)" } else { "" };
            print_line(&format_args!("  {}, {reason}: {}{more}", keys(*count), named.join(", ")))?;
        }
        Ok(skipped == 0)
    }
}

fn keys(count: usize) -> String {
    format!("{count} {}", if count == 1 { "key" } else { "keys" })
}

fn quoted(key: &[u8], max_bytes: usize) -> String {
    let more = if key.len() > max_bytes { "…" } else { "" };
    format!("\"{}{more}\"", printable(&key[..key.len().min(max_bytes)]))
}
