//! The proof that a history without an anomaly could have shown one: some successful operation has observed a write.

use std::collections::BTreeMap;

use harness::low_level::text::count;

use super::models::{Effect, Model, Recorded};

/// The operations on one key that have succeeded, by their positions in the order of events.
#[derive(Default)]
struct Key {
    first_write_start: Option<u64>,
    last_observation_end: Option<u64>,
}

impl Key {
    /// Returns whether an observation may reflect a write.
    fn is_observed(&self) -> bool {
        self.last_observation_end >= self.first_write_start
    }
}

/// Returns what the history leaves unchecked, if anything. The error is the reason why it has no verdict.
pub fn check<M: Model>(history: &[Recorded<M>]) -> Result<Option<String>, String> {
    let is_read = |op: &&Recorded<M>| M::effect(&op.action) == Effect::Reads;
    let mut reads = history.iter().filter(is_read).peekable();
    if reads.peek().is_some() && reads.all(|op| op.outcome.answer().is_none()) {
        return Err("no read has succeeded, so any write may be lost".into());
    }

    let mut keys = BTreeMap::<Option<u64>, Key>::new();
    for op in history.iter().filter(|op| op.outcome.answer().is_some()) {
        let key = keys.entry(M::key(&op.action)).or_default();
        let effect = M::effect(&op.action);
        if effect != Effect::Reads {
            let start = key.first_write_start.unwrap_or(op.invoked);
            key.first_write_start = Some(start.min(op.invoked));
        }
        if effect != Effect::Writes {
            key.last_observation_end = key.last_observation_end.max(op.returned);
        }
    }

    // A recorder that moves on to new keys may end each before its next read, so only a history of such keys proves nothing.
    keys.retain(|_, key| key.first_write_start.is_some());
    match keys.values().filter(|key| !key.is_observed()).count() {
        0 => Ok(None),
        unread if unread == keys.len() => {
            Err("no successful read follows a write, so any write may be lost; end the history with reads".into())
        }
        unread => Ok(Some(format!("the writes of {} that no successful read follows", count(unread, "key")))),
    }
}
