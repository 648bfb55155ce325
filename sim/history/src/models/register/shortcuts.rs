//! The conclusions about one register that need no search, however many of its operations overlap.

use std::collections::BTreeMap;

use harness::workload::Anomaly;

use super::spec::{Action, Register, Response};
use crate::models::{interface::LINEARIZABILITY, search::Indexed};

type Operation<'a> = Indexed<'a, Register>;

/// The number of unknown outcomes that the search gets as they are, so that its explanation is exact.
const FEW_UNKNOWN: usize = 3;

impl Operation<'_> {
    fn deadline(&self) -> u64 {
        self.entry.completion.map_or(u64::MAX, |(time, _)| time)
    }

    fn response(&self) -> Option<Response> {
        self.entry.completion.map(|(_, response)| *response)
    }

    /// Returns the value that it has certainly found.
    fn found(&self) -> Option<u64> {
        match (self.entry.request.action, self.response()?) {
            (_, Response::Value(value))
            | (Action::Swap { expected: value, .. }, Response::Written) => Some(value),
            _ => None,
        }
    }

    /// Returns the value that it may have written.
    fn written(&self) -> Option<u64> {
        self.entry.request.action.written().filter(|_| self.response() != Some(Response::Mismatch))
    }

    /// Returns the value that it has certainly left.
    fn left(&self) -> Option<u64> {
        self.response().and(self.written().or(self.found()))
    }
}

/// Checks that each value that was found has a write which is neither too late, nor certainly overwritten. The operations are in
/// the order of their invocations.
pub(super) fn check_reads(operations: &[Operation<'_>], initial: u64) -> Result<(), Anomaly> {
    let mut completed = Vec::from_iter(operations.iter().filter(|op| op.left().is_some()));
    completed.sort_by_key(|op| op.deadline());

    // For each prefix of the completions, the operation that was invoked last.
    let mut latest = Vec::<&Operation<'_>>::new();
    for &op in &completed {
        latest.push(
            latest.last().copied().filter(|it| it.entry.invoked > op.entry.invoked).unwrap_or(op),
        );
    }

    // For each value, the write so far that can take effect last.
    let mut writers = BTreeMap::<u64, &Operation<'_>>::new();
    let mut invocations = operations.iter().peekable();
    for reader in &completed {
        while let Some(op) = invocations.next_if(|op| op.entry.invoked <= reader.deadline()) {
            if let Some(value) = op.written()
                && writers.get(&value).is_none_or(|it| it.deadline() < op.deadline())
            {
                writers.insert(value, op);
            }
        }

        let Some(value) = reader.found() else { continue };
        let writer = writers.get(&value).copied();
        let predecessor = latest
            [..completed.partition_point(|op| op.deadline() < reader.entry.invoked)]
            .last()
            .copied();
        let overwriter = predecessor.filter(|it| {
            it.left() != Some(value)
                && writer.is_none_or(|writer| writer.deadline() < it.entry.invoked)
        });

        let (cause, witness) = match overwriter.and_then(|it| Some((it.index, it.left()?))) {
            _ if writer.is_none() && value != initial => (
                format!("nothing has written that by then, and the initial value is {initial}"),
                None,
            ),
            Some((op, other)) => (
                format!("the earlier op {op} left {other}, and nothing has written {value} since"),
                Some(op),
            ),
            None => continue,
        };
        let explanation =
            format!("op {}, {}, found {value}, but {cause}", reader.index, reader.entry.request);
        return Err(Anomaly::new(LINEARIZABILITY, explanation)
            .with_operations(witness)
            .with_operations(writer.map(|it| it.index))
            .with_operations([reader.index]));
    }
    Ok(())
}

/// The use of a value by all operations.
#[derive(Default)]
struct Usage {
    writers: usize,
    /// The first completion of an operation that has found it.
    found_by: Option<u64>,
    is_expected: bool,
}

/// Copies the operations, with fewer unknown outcomes and the same verdict. A write whose value nothing can have observed need
/// not take effect. The only write of a value has taken effect by the time that it was found.
pub(super) fn resolve_unknown_writes<'a>(
    operations: &[Operation<'a>],
    initial: u64,
    resolved: &mut Vec<Operation<'a>>,
) {
    let unknown =
        || operations.iter().filter(|op| op.response().is_none()).filter_map(Operation::written);
    let has_many = unknown().count() > FEW_UNKNOWN;
    let mut values =
        BTreeMap::from_iter(unknown().filter(|_| has_many).map(|value| (value, Usage::default())));

    for op in operations {
        if let Some(usage) = op.written().and_then(|value| values.get_mut(&value)) {
            usage.writers += 1;
        }
        if let Some(usage) = op.found().and_then(|value| values.get_mut(&value)) {
            usage.found_by = Some(op.deadline().min(usage.found_by.unwrap_or(u64::MAX)));
        }
        if let Action::Swap { expected, .. } = op.entry.request.action {
            values.entry(expected).and_modify(|usage| usage.is_expected = true);
        }
    }

    // A mismatch observes any other value.
    let has_mismatch = operations.iter().any(|op| op.response() == Some(Response::Mismatch));
    for op in operations {
        let mut entry = op.entry;
        match op
            .written()
            .filter(|_| op.response().is_none())
            .and_then(|value| values.get_key_value(&value))
        {
            Some((_, Usage { found_by: None, is_expected: false, .. })) if !has_mismatch => {
                continue;
            }
            Some((&value, &Usage { writers: 1, found_by: Some(time), .. })) if value != initial => {
                entry.completion = Some((time, &Response::Written))
            }
            _ => {}
        }
        resolved.push(Indexed { index: op.index, entry });
    }
}
