//! What the appenders' replies claim about their shared value.

use std::sync::{Arc, Mutex};

/// What a reply claims about the final value.
#[derive(Clone, Debug)]
pub enum Claim {
    /// The token made the value this long.
    Appended(char, usize),
    /// The token was not appended, and never will be.
    Refused(char),
    /// The value was this at some time.
    Prefix(String),
}

/// The claims of all appenders, in the order of their replies.
#[derive(Clone, Debug, Default)]
pub struct Claims(Arc<Mutex<Vec<Claim>>>);

impl Claims {
    pub fn with<T>(&self, change: impl FnOnce(&mut Vec<Claim>) -> T) -> T {
        change(&mut self.0.lock().expect("no appender panics"))
    }

    /// Returns the greatest length that a reply has shown.
    pub fn length(&self) -> usize {
        let length = |claim: &Claim| match claim {
            Claim::Appended(_, length) => *length,
            Claim::Refused(_) => 0,
            Claim::Prefix(value) => value.len(),
        };
        self.with(|claims| claims.iter().map(length).max().unwrap_or(0))
    }
}
