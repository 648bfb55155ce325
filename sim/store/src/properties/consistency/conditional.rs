//! P19 conditional-writes: conditional commands, quorum reads and plain writes of a key are linearizable together.
//!
//! The general checker may give up on a history with many unknown outcomes. Counters and locks therefore also have direct
//! checks, whose messages are easier to read.

use std::collections::BTreeMap;

use kv::core::{quorum::Level, record::Version};
use sim_engine::{
    Violation,
    linearizability::{Entry, Verdict, check as search},
};

use super::key_spec::{KeySpec, Response};
use crate::{
    properties::{catalog::Guarantee, observations::Anomaly},
    scenario::{
        Action,
        conditional::{ConditionalOp, Op},
    },
    system::{Answer, Done, Outcome, version},
};

const P19: &str = "P19";
/// The number of steps after which the search for an order gives up.
const BUDGET: u64 = 100_000;

/// An operation that may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Call {
    /// Its index in the history, by which messages refer to it.
    pub index: usize,
    pub op: Op,
    /// The time at which it started.
    pub invoked: u64,
    /// The time and the answer, unless the outcome is unknown.
    pub completion: Option<(u64, Response)>,
}

/// An operation at QUORUM or above, with the version that it left.
struct Versioned<'a> {
    index: usize,
    op: &'a Done,
    version: Version,
}

/// Checks the operations on the keys of conditional commands in the history of a node simulation.
pub(crate) fn check_history(history: &[Done]) -> Result<(), Violation> {
    let mut keys: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (index, op) in history.iter().enumerate() {
        if op.action.is_conditional() {
            keys.entry(op.action.key()).or_default().push(index);
        }
    }

    for (key, indices) in keys {
        if let Some(calls) = calls_of(history, &indices) {
            check(key, &calls)?;
        }
        check_version_order(key, history, &indices)?;
    }
    Ok(())
}

/// Checks that the order of versions respects real time. Unlike the search, this covers expiry, and never gives up.
fn check_version_order(key: &str, history: &[Done], indices: &[usize]) -> Result<(), Violation> {
    let mut ops = Vec::new();
    for &index in indices {
        let op = &history[index];
        if op.action.level().is_majority()
            && let Some(version) = version(op)
        {
            ops.push(Versioned { index, op, version });
        }
    }

    // An operation leaves at least the version of each one that completed before it, and a higher one if it
    // writes.
    for &Versioned { index, op, version } in &ops {
        let must_write = must_write(op);
        let conflicts = |other: &&Versioned<'_>| {
            let precedes = other.op.returned.is_some_and(|at| at < op.invoked);
            let follows =
                if must_write { version > other.version } else { version >= other.version };
            precedes && !follows
        };

        if let Some(&Versioned { index: earlier, .. }) = ops.iter().find(conflicts) {
            let message = format!(
                "version went back: op {index} left {version}, which does not follow that of op {earlier}"
            );
            return Err(Violation::new(P19, message).shown_by(key, &[earlier, index]));
        }
    }
    Ok(())
}

/// Returns whether an operation must have left a new version.
fn must_write(op: &Done) -> bool {
    // A command that finds no live value leaves a tombstone, so that no slower clock can revive the value.
    let found_nothing =
        matches!(&op.outcome, Outcome::Ok(Answer::Found(Some(record))) if record.value.is_none());
    let Action::Conditional(_, command) = op.action else { return false };
    command == ConditionalOp::Increment || found_nothing
}

/// Returns the calls of a key, or `None` if the search does not apply: the key has a write to which the guarantee
/// does not extend, or a value that is not a number.
fn calls_of(history: &[Done], indices: &[usize]) -> Option<Vec<Call>> {
    let mut calls = Vec::new();
    let mut reissued = Vec::new();
    for &index in indices {
        let recorded = &history[index];
        let level = recorded.action.level();
        let op = match &recorded.action {
            Action::Get(..) if level.is_majority() => Op::Get,
            // Weak reads and scans promise no order, and change nothing.
            Action::Get(..) | Action::List(_) => continue,
            Action::Put(_, value, _) => Op::Set(value.parse().ok()?),
            Action::Conditional(_, command) => Op::from(*command),
            Action::PutFor(..) | Action::Delete(..) => return None,
        };
        let is_plain_write = matches!(op, Op::Set(_));
        if is_plain_write && !level.is_majority() {
            return None;
        }

        let response = match &recorded.outcome {
            Outcome::Failed(_) => continue,
            Outcome::Unknown(_) => None,
            Outcome::Ok(Answer::Found(record)) => {
                let value = record.as_ref().and_then(|record| record.value.as_ref());
                // The specification knows only numbers.
                let number = match value {
                    Some(value) => Some(value.text().parse().ok()?),
                    None => None,
                };
                Some(Response::of(op, number))
            }
            Outcome::Ok(Answer::Written(_) | Answer::Listed(_)) => Some(Response::Done),
        };

        let call = Call {
            index,
            op,
            invoked: recorded.invoked,
            completion: recorded.returned.zip(response),
        };
        calls.push(call);
        if is_plain_write && level != Level::Linearizable {
            reissued.push(Call { completion: None, ..call });
        }
    }

    // Below LINEARIZABLE, a plain write that races with another may take effect twice. Its second effect is modeled
    // as a copy of the call whose outcome is unknown.
    let plain_writes = calls.iter().filter(|call| matches!(call.op, Op::Set(_))).count();
    if plain_writes > 1 {
        calls.append(&mut reissued);
    }
    Some(calls)
}

/// Checks the calls of a key.
pub(crate) fn check(key: &str, calls: &[Call]) -> Result<(), Violation> {
    let violation = |anomaly: Anomaly| anomaly.into_violation(P19, key);
    check_counter(calls).map_err(violation)?;
    check_lock(calls).map_err(violation)?;

    let mut entries = Vec::new();
    for call in calls {
        let completion = call.completion.as_ref().map(|(time, response)| (*time, response));
        entries.push(Entry::<KeySpec> { request: &call.op, invoked: call.invoked, completion });
    }

    match search(&entries, BUDGET) {
        Verdict::Linearizable => Guarantee::ConditionalWrites.count_checks(calls.len()),
        Verdict::Undecided { .. } => {}
        Verdict::Violation { window, .. } => {
            let shown: Vec<usize> = window.iter().map(|at| calls[*at].index).collect();
            let message = format!("not linearizable: no order explains ops {shown:?}");
            return Err(Violation::new(P19, message).shown_by(key, &shown));
        }
    }
    Ok(())
}

/// Checks a key that is only incremented and read: no increment is lost or applied twice.
fn check_counter(calls: &[Call]) -> Result<(), Anomaly> {
    if !calls.iter().all(|call| matches!(call.op, Op::Get | Op::Increment)) {
        return Ok(());
    }

    let increments = || calls.iter().filter(|call| call.op == Op::Increment);
    let mut increment_by_value = BTreeMap::new();
    for call in calls {
        let Some((returned, Response::Value(value))) = call.completion else { continue };
        let value = value.unwrap_or(0);
        let is_increment = call.op == Op::Increment;
        let index = call.index;

        // The value includes every increment that had completed, and the call itself if it is one.
        let precedes = |other: &&Call| other.completion.is_some_and(|(at, _)| at < call.invoked);
        let completed = increments().filter(precedes).count() as i64;
        let min = if is_increment { completed + 1 } else { completed };
        if value < min {
            let message = format!(
                "lost increment: op {index} returned {value}, but at least {min} had taken effect"
            );
            return Err(Anomaly::new(message, &[index]));
        }

        // It includes no increment that started after the call returned.
        let max = increments().filter(|other| other.invoked < returned).count() as i64;
        if value > max {
            let message = format!(
                "doubled increment: op {index} returned {value}, but only {max} had been sent"
            );
            return Err(Anomaly::new(message, &[index]));
        }

        // No two increments return the same value.
        if !is_increment {
            continue;
        }
        let same_value = increment_by_value.insert(value, index);
        if let Some(other) = same_value {
            let message = format!("lost increment: ops {other} and {index} both returned {value}");
            return Err(Anomaly::new(message, &[other, index]));
        }
    }
    Ok(())
}

/// Checks a key that is only acquired, released and read: it has one holder at a time.
fn check_lock(calls: &[Call]) -> Result<(), Anomaly> {
    if !calls.iter().all(|call| matches!(call.op, Op::Get | Op::SetIfAbsent(_) | Op::Delete)) {
        return Ok(());
    }

    // The index of each call that acquired the lock, by its completion time.
    let mut acquired: BTreeMap<u64, usize> = BTreeMap::new();
    for call in calls {
        if let Op::SetIfAbsent(_) = call.op
            && let Some((at, Response::Applied(true))) = call.completion
        {
            acquired.insert(at, call.index);
        }
    }

    // Each earlier holder must have released the lock. A delete whose outcome is unknown may have done so.
    for (earlier_holders, (acquired_at, index)) in acquired.iter().enumerate() {
        let may_release = |call: &&Call| {
            call.op == Op::Delete
                && call.invoked < *acquired_at
                && call.completion.is_none_or(|(_, response)| response == Response::Applied(true))
        };
        let releases = calls.iter().filter(may_release).count();

        if releases < earlier_holders {
            let message = format!(
                "two holders: op {index} acquired the lock after {earlier_holders} others, but at most {releases} had released it"
            );
            let holders: Vec<usize> =
                acquired.values().take(earlier_holders + 1).copied().collect();
            return Err(Anomaly::new(message, &holders));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks calls that run one after another, and returns the start of the message.
    fn verdict(calls: &[(Op, Option<Response>)]) -> Option<String> {
        let call = |(index, (op, response)): (usize, &(Op, Option<Response>))| {
            let invoked = 2 * index as u64;
            Call {
                index,
                op: *op,
                invoked,
                completion: response.map(|response| (invoked + 1, response)),
            }
        };
        let violation =
            check("k", &calls.iter().enumerate().map(call).collect::<Vec<_>>()).err()?;
        violation.what.split(':').next().map(String::from)
    }

    fn sum(value: i64) -> (Op, Option<Response>) {
        (Op::Increment, Some(Response::Value(Some(value))))
    }

    #[test]
    fn counter_may_count_an_unknown_increment_once() {
        let unknown = (Op::Increment, None);
        assert_eq!(verdict(&[sum(1), unknown, sum(2), sum(4)]), None);
        assert_eq!(verdict(&[sum(1), unknown, sum(4)]).unwrap(), "doubled increment");
        assert_eq!(verdict(&[sum(1), unknown, sum(1)]).unwrap(), "lost increment");
    }

    #[test]
    fn lock_is_acquired_again_only_after_a_release() {
        let acquire = |holder| (Op::SetIfAbsent(holder), Some(Response::Applied(true)));
        assert_eq!(verdict(&[acquire(1), (Op::Delete, None), acquire(2)]), None);
        assert_eq!(verdict(&[acquire(1), acquire(2), (Op::Delete, None)]).unwrap(), "two holders");
    }

    #[test]
    fn increment_builds_on_an_acknowledged_plain_write() {
        let set = (Op::Set(10), Some(Response::Done));
        assert_eq!(verdict(&[sum(1), set, sum(11)]), None);
        assert_eq!(verdict(&[sum(1), set, sum(2)]).unwrap(), "not linearizable");
    }
}
