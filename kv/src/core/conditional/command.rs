//! Conditional commands, and their replies.
//!
//! A reply names the value on which the command ran. Operations are deterministic, so the caller derives any other
//! answer by applying them to that value again.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::operation::Operation;
use crate::core::{
    env::Reply,
    record::{Record, Version},
    time::Timestamp,
    types::{Key, Limits, NodeId, Value},
};

/// Operations on one key, which take effect together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Command {
    /// The key.
    pub key: Key,
    /// The operations, in order. One that fails does not stop the others.
    pub operations: Arc<[Operation]>,
    /// The kind of reply.
    pub mode: Mode,
}

/// The kind of reply to a [`Command`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Mode {
    /// [`Reply::Found`], with the value before the command and the version after it.
    Value,
    /// The same, but the value has no bytes: only its presence and its expiry time matter.
    Presence,
    /// The command runs only if the key is still in this state, and then gets [`Reply::Written`]. Otherwise it gets
    /// [`Reply::Found`] with the current record.
    Guarded(Snapshot),
}

/// The state of a key as a read found it: the version of its record, and whether that had a live value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Snapshot(Option<(Version, bool)>);

impl Snapshot {
    /// Takes the snapshot of a record, or of its absence.
    pub fn of(record: Option<&Record>) -> Self {
        Self(record.map(|record| (record.version, record.value.is_some())))
    }
}

/// The version in a reply about a key without a record. It is below all others.
pub const NO_VERSION: Version = Version { timestamp: Timestamp(0), node: NodeId(0) };

/// A borrowed [`Command`].
#[derive(Clone, Copy)]
pub(crate) struct CommandRef<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) operations: &'a [Operation],
    pub(crate) mode: Mode,
}

impl Command {
    pub(crate) fn borrowed(&self) -> CommandRef<'_> {
        CommandRef { key: self.key.as_bytes(), operations: &self.operations, mode: self.mode }
    }

    /// Returns the size of the key, plus the weight of the operations on a value of this length.
    pub(super) fn weight(&self, value: usize) -> usize {
        let limits = &Limits { value, ..Limits::MAX };
        let operations =
            self.operations.iter().map(|operation| size_of::<u64>() + operation.weight(limits));
        self.key.as_bytes().len() + operations.sum::<usize>()
    }
}

impl CommandRef<'_> {
    /// Returns whether the command may run on a record.
    pub(super) fn admits(&self, current: Option<&Record>) -> bool {
        !matches!(self.mode, Mode::Guarded(expected) if expected != Snapshot::of(current))
    }

    /// Runs the command on a record that it admits, and whose value is live or absent. Returns the result, which gets
    /// the version `next`, if there is one to write; and the reply.
    #[inline(always)]
    pub(super) fn run(
        &self,
        current: Option<Record>,
        next: Version,
        limits: &Limits,
    ) -> (Option<Record>, Reply) {
        let (version, before) =
            current.map_or((None, None), |record| (Some(record.version), record.value));

        // An equal value gets a new version too, because that is how a watching transaction detects the write.
        let mut value = before.clone();
        let mut has_write = false;
        for operation in self.operations {
            // The caller meets any error when it applies the operation.
            has_write |= operation.write(&mut value, limits);
        }

        // A record without a live value may be one that has expired by this clock only. A tombstone makes that final.
        let is_written = has_write || version.is_some() && before.is_none();
        let version = if is_written { Some(next) } else { version };

        // The reply names the value before the command, from which the coordinator derives the client's answer.
        let found = |value| Reply::Found(version.map(|version| Record { version, value }));
        let reply = match self.mode {
            Mode::Value => found(before),
            Mode::Presence => found(before.map(|value| Value::trusted("").until(value.deadline()))),
            Mode::Guarded(_) => Reply::Written(version.unwrap_or(NO_VERSION)),
        };
        (is_written.then_some(Record { version: next, value }), reply)
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::operation::{Condition, Ttl, TtlCondition},
        *,
    };

    fn has_result(value: Option<&str>, operations: &[Operation]) -> bool {
        let record = |text| Record { version: NO_VERSION, value: Some(Value::trusted(text)) };
        let command =
            Command { key: Key::trusted("k"), operations: operations.into(), mode: Mode::Value };
        command
            .borrowed()
            .run(value.map(record), NO_VERSION.next_step(), &Limits::default())
            .0
            .is_some()
    }

    fn set(condition: Condition) -> Operation {
        Operation::Set(Value::trusted("1").into(), Ttl::Never, condition)
    }

    #[test]
    fn write_of_an_equal_value_gets_a_new_version() {
        assert!(has_result(Some("1"), &[set(Condition::Present)]));
        assert!(has_result(Some("1"), &[Operation::Increment(0), Operation::Read]));
        assert!(has_result(Some("1"), &[Operation::Increment(1), Operation::Increment(-1)]));
        assert!(has_result(None, &[set(Condition::Absent), Operation::Delete]));
    }

    #[test]
    fn operation_that_redis_counts_as_no_write_stores_nothing() {
        for operation in [
            Operation::Read,
            set(Condition::Absent),
            Operation::Increment(i64::MAX),
            Operation::Overwrite(0, Value::trusted("").into()),
            Operation::Expire(Ttl::Never, TtlCondition::default()),
        ] {
            assert!(!has_result(Some("1"), std::slice::from_ref(&operation)), "{operation:?}");
        }
        assert!(!has_result(None, &[set(Condition::Present), Operation::Delete]));
    }
}
