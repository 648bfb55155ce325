//! A window of records in flight. An attempt has three pipelined rounds: merge each record with its own version, read its
//! key back, and write as new writes those records that the flags select.

use anyhow::{Context as _, Result, anyhow};

use super::report::{Outcome, Report};
use crate::{
    cli::client::{
        Connection,
        advice::{self, Attempt},
        cause::Cause,
        error_message,
    },
    core::{
        record::Record,
        time::Timestamp,
        types::{Key, Value},
    },
    resp::codec::reply_parser::RespValue,
};

/// Codes of transient errors: the node is busy, is starting, or cannot reach enough replicas.
const TRANSIENT: [&str; 6] = ["BUSY", "TIMEOUT", "UNAVAILABLE", "PAUSED", "CLOCK", "LOADING"];

/// The failure of an attempt.
pub enum RestoreError {
    /// A retry may succeed.
    Transient(anyhow::Error),
    /// A retry cannot succeed.
    Permanent(anyhow::Error),
}

/// The flags that select records to write as new writes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Policy {
    /// Rewrite records whose version is rejected.
    pub as_new_writes: bool,
    /// Rewrite values whose key has no value.
    pub undelete: bool,
    /// Rewrite values whose key has no value or a different one.
    pub overwrite: bool,
    /// Rewrite the results of conditional writes that have lost to a higher version, which may be older.
    pub prefers_backup: bool,
    /// The restore has waited once for the clocks, so a record from the future now counts as rejected.
    pub has_waited: bool,
}

/// How a key compares with its record in the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyState {
    Same,
    Absent,
    OtherValue,
}

impl Policy {
    /// Returns whether any record may be written as a new write.
    pub fn may_rewrite(self) -> bool {
        self.as_new_writes || self.undelete || self.overwrite || self.prefers_backup
    }

    /// Returns the intended outcome of a record. `is_live` means that it is a value that has not expired.
    fn decide(self, is_rejected: bool, is_live: bool, found: KeyState) -> Outcome {
        let rewrites = is_live
            && match found {
                KeyState::Same => false,
                KeyState::Absent => self.undelete || self.overwrite,
                KeyState::OtherValue => self.overwrite,
            };
        match found {
            _ if is_rejected && (self.as_new_writes || rewrites) => Outcome::RejectedAndRewritten,
            _ if rewrites => Outcome::Rewritten,
            KeyState::Same if !is_rejected || self.undelete || self.overwrite => Outcome::Applied,
            _ if is_rejected => Outcome::Rejected,
            KeyState::Absent => Outcome::SupersededByDelete,
            KeyState::OtherValue if !is_live => Outcome::Recreated,
            KeyState::Same | KeyState::OtherValue => Outcome::SupersededByValue,
        }
    }
}

type Command = Vec<Vec<u8>>;

/// A batch of records, retried until each has an outcome.
pub struct Window {
    records: Vec<(Key, Record)>,
    /// The indices of the records that have no outcome yet. A record that has one is never sent again: clients may have
    /// written its key since.
    pending: Vec<usize>,
    /// The error reply to report for the current attempt.
    failure: Option<RestoreError>,
}

impl Window {
    pub fn new(records: Vec<(Key, Record)>) -> Self {
        Self { pending: (0..records.len()).collect(), records, failure: None }
    }

    pub fn is_done(&self) -> bool {
        self.pending.is_empty()
    }

    /// Tries all pending records once. Returns the error reply that kept some of them pending, if there was one.
    ///
    /// # Errors
    ///
    /// The connection failed.
    pub fn attempt(
        &mut self,
        connection: &mut Connection,
        policy: Policy,
        report: &mut Report,
    ) -> Result<Option<RestoreError>> {
        self.failure = None;
        let merged = self.merge(connection, policy)?;
        let mut rewrites = Vec::new();
        for (index, outcome) in self.read_back(connection, policy, &merged)? {
            match outcome {
                Outcome::Rewritten | Outcome::RejectedAndRewritten => {
                    rewrites.push((index, outcome))
                }
                _ => self.settle(index, outcome, report),
            }
        }
        let commands: Vec<_> = rewrites.iter().map(|(at, _)| rewrite(&self.records[*at])).collect();
        for ((index, outcome), answer) in rewrites.into_iter().zip(connection.pipeline(&commands)?)
        {
            match answer {
                RespValue::Error(error) => self.fail(error),
                _ => self.settle(index, outcome, report),
            }
        }
        Ok(self.failure.take())
    }

    /// Sends the records with their own versions. Returns those that got a final reply, and whether it is a rejection.
    fn merge(&mut self, connection: &mut Connection, policy: Policy) -> Result<Vec<(usize, bool)>> {
        let commands: Vec<_> = self.pending.iter().map(|at| restore(&self.records[*at])).collect();
        let mut merged = Vec::new();
        for (index, answer) in self.pending.clone().into_iter().zip(connection.pipeline(&commands)?)
        {
            if matches!(answer, RespValue::Text(_)) {
                merged.push((index, false));
                continue;
            }
            let error = error_message(answer);
            // A record from a clock that was ahead must not block the rest of the restore.
            if error.starts_with("TOOLATE")
                || (policy.has_waited && Cause::of(&error) == Some(Cause::RecordAhead))
            {
                merged.push((index, true))
            } else {
                self.fail(error)
            }
        }
        Ok(merged)
    }

    /// Reads the value and the expiry time of each key, and decides the outcome of its record.
    fn read_back(
        &mut self,
        connection: &mut Connection,
        policy: Policy,
        merged: &[(usize, bool)],
    ) -> Result<Vec<(usize, Outcome)>> {
        let keys = merged.iter().map(|(index, _)| self.records[*index].0.as_bytes());
        let reads: Vec<[&[u8]; 2]> =
            keys.flat_map(|key| [[&b"GET"[..], key], [b"PEXPIRETIME", key]]).collect();
        let answers = connection.pipeline(&reads)?;
        // Read the node's clock after the keys, so that any value that a read found expired is also expired at `now`.
        let now = node_time(connection)?;
        let mut decided = Vec::new();
        for ((index, is_rejected), answers) in merged.iter().zip(answers.chunks_exact(2)) {
            let record = &self.records[*index].1;
            let live = record.value.as_ref().filter(|_| !record.is_gone(now));
            let found = match (&answers[0], &answers[1]) {
                (RespValue::Error(error), _) | (_, RespValue::Error(error)) => {
                    self.fail(error.clone());
                    continue;
                }
                (RespValue::Bytes(bytes), RespValue::Number(expiry)) if *expiry != NO_SUCH_KEY => {
                    let is_same = record.value.as_ref().is_some_and(|v| equals(v, bytes, *expiry));
                    if is_same { KeyState::Same } else { KeyState::OtherValue }
                }
                _ if live.is_some() => KeyState::Absent,
                _ => KeyState::Same,
            };
            // The result of a conditional write takes its version from what it has read, so an older write of another
            // history may have a higher one.
            let is_conditional = record.version.step() > 0;
            let outcome = match policy.decide(*is_rejected, live.is_some(), found) {
                Outcome::Applied if record.value.is_some() && live.is_none() => Outcome::Expired,
                Outcome::SupersededByDelete | Outcome::SupersededByValue if is_conditional => {
                    if policy.prefers_backup {
                        Outcome::Rewritten
                    } else {
                        Outcome::Undecided
                    }
                }
                outcome => outcome,
            };
            decided.push((*index, outcome));
        }
        Ok(decided)
    }

    fn settle(&mut self, index: usize, outcome: Outcome, report: &mut Report) {
        self.pending.retain(|pending| *pending != index);
        let (key, record) = &self.records[index];
        report.count(key, record, outcome);
    }

    /// Records an error reply. The first permanent error takes precedence over all others.
    fn fail(&mut self, error: String) {
        if !matches!(self.failure, Some(RestoreError::Permanent(_))) {
            let is_transient = TRANSIENT.iter().any(|code| error.starts_with(code));
            let kind = if is_transient { RestoreError::Transient } else { RestoreError::Permanent };
            self.failure = Some(kind(anyhow!(advice::adapt(&error, Attempt::Other))));
        }
    }
}

/// The replies of PEXPIRETIME that are not times.
const NO_EXPIRY: i64 = -1;
const NO_SUCH_KEY: i64 = -2;

/// Returns whether the replies of GET and PEXPIRETIME describe this value.
fn equals(value: &Value, bytes: &[u8], expiry: i64) -> bool {
    let expected = value.deadline().map_or(NO_EXPIRY.into(), |at| i128::from(at.as_millis()));
    value.as_bytes() == bytes && expected == i128::from(expiry)
}

fn node_time(connection: &mut Connection) -> Result<Timestamp> {
    let parts = match connection.request(&["TIME"])? {
        RespValue::All(parts) => parts,
        other => return Err(anyhow!(error_message(other))),
    };
    let mut numbers = parts.into_iter().map(|part| part.text()?.parse::<u64>().ok());
    let mut micros = || numbers.next()??.checked_mul(1_000_000)?.checked_add(numbers.next()??);
    micros().map(Timestamp::from_micros).context("invalid reply to TIME")
}

/// Builds the command that writes a record with a new version.
fn rewrite((key, record): &(Key, Record)) -> Command {
    let Some(value) = &record.value else {
        return [b"DEL", key.as_bytes()].map(<[u8]>::to_vec).to_vec();
    };
    let mut command = [b"SET", key.as_bytes(), value.as_bytes()].map(<[u8]>::to_vec).to_vec();
    if let Some(deadline) = value.deadline() {
        command.extend([b"PXAT".to_vec(), deadline.as_millis().to_string().into_bytes()]);
    }
    command
}

/// Builds the command that merges a record with its original version.
fn restore((key, Record { version, value }): &(Key, Record)) -> Command {
    let mut command = [b"RECORDS", &b"RESTORE"[..], key.as_bytes()].map(<[u8]>::to_vec).to_vec();
    let numbers = [version.timestamp.0.to_string(), version.node.to_string()];
    command.extend(numbers.map(String::into_bytes));
    command.extend(value.as_ref().map(|value| value.as_bytes().to_vec()));
    let deadline = value.as_ref().and_then(Value::deadline);
    command.extend(deadline.map(|deadline| deadline.as_millis().to_string().into_bytes()));
    command
}

#[cfg(test)]
mod tests {
    use super::{KeyState::*, Outcome::*, *};

    #[test]
    fn restore_flags_rewrite_only_the_records_they_select() {
        let none = Policy::default();
        let policies = [
            none,
            Policy { as_new_writes: true, ..none },
            Policy { undelete: true, ..none },
            Policy { overwrite: true, ..none },
        ];
        let deleted = SupersededByDelete;
        let newer = SupersededByValue;
        let late = RejectedAndRewritten;
        for (is_rejected, is_live, found, expected) in [
            (false, true, Same, [Applied; 4]),
            (false, true, Absent, [deleted, deleted, Rewritten, Rewritten]),
            (false, true, OtherValue, [newer, newer, newer, Rewritten]),
            (false, false, OtherValue, [Recreated; 4]),
            (true, true, Same, [Rejected, late, Applied, Applied]),
            (true, true, Absent, [Rejected, late, late, late]),
            (true, true, OtherValue, [Rejected, late, Rejected, late]),
            (true, false, OtherValue, [Rejected, late, Rejected, Rejected]),
        ] {
            let decided = policies.map(|policy| policy.decide(is_rejected, is_live, found));
            assert_eq!(decided, expected, "rejected {is_rejected}, live {is_live}, {found:?}");
        }
    }
}
