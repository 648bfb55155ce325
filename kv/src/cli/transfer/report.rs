//! The progress bar and the summary of a transfer.

use std::fmt;

use anyhow::Result;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;

use super::store::Entry;
use crate::{
    cli::client::{
        omissions::{Omissions, keys, print_omission},
        print_line,
    },
    log::Escaped,
};

/// The reason why a key is not copied.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum Skip {
    /// It holds a value of this type.
    Type(String),
    /// It exceeds this limit.
    KeyTooLong(usize),
    ValueTooLong(usize),
    /// The target has another value or expiry time.
    Differs,
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Type(kind) => write!(f, "type {}", Escaped(kind)),
            Self::KeyTooLong(limit) => write!(f, "key over --max-key {limit}"),
            Self::ValueTooLong(limit) => write!(f, "value over --max-value {limit}"),
            Self::Differs => write!(f, "different at the target, and kept without --overwrite"),
        }
    }
}

pub struct Report {
    bar: ProgressBar,
    is_verbose: bool,
    copied: usize,
    expiring: usize,
    vanished: usize,
    skipped: Omissions<Skip>,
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
        Self { bar, is_verbose, copied: 0, expiring: 0, vanished: 0, skipped: Omissions::default() }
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
            self.bar.suspend(|| print_omission(key, &reason));
        }
        self.skipped.add(key, reason);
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
        let skipped = self.skipped.count();
        if wants_json {
            print_line(&json!({
                "dry_run": is_dry_run,
                "copied": copied,
                "expiring": expiring,
                "vanished": vanished,
                "skipped": skipped,
                "skipped_by_reason": self.skipped.json(),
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
        for line in self.skipped.lines() {
            print_line(&line)?;
        }
        Ok(skipped == 0)
    }
}
