//! P19 conditional-writes: conditional commands, quorum reads and plain writes of a key are linearizable together.
//!
//! The general checker may give up on a history with many unknown outcomes. Counters and locks therefore also have direct
//! checks, whose messages are easier to read.

use std::collections::BTreeMap;

use harness::{
    Violation,
    linearizability::{Entry, Verdict, check as search},
};
use kv::core::quorum::Level;

use super::key_spec::{KeySpec, Response};
use crate::{
    properties::catalog::Guarantee,
    scenario::{Action, conditional::Op},
    system::{Answer, Done, Outcome, version},
};

/// The number of steps after which the search for an order gives up.
const BUDGET: u64 = 100_000;

/// An operation that may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Call {
    /// Its number in the story.
    pub index: usize,
    pub op: Op,
    pub invoked: u64,
    /// The time and the answer, unless the outcome is unknown.
    pub completion: Option<(u64, Response)>,
}

/// Checks the operations on the keys of conditional commands in the history of a node simulation.
pub(crate) fn check_history(history: &[Done]) -> Result<(), Violation> {
    let mut keys: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (index, done) in history.iter().enumerate().filter(|(_, done)| done.action.is_conditional())
    {
        keys.entry(done.action.key()).or_default().push(index);
    }
    keys.into_iter().try_for_each(|(key, indices)| {
        calls_of(history, &indices).map_or(Ok(()), |calls| check(key, &calls))?;
        check_version_order(key, history, &indices)
    })
}

/// Checks that the order of versions respects real time. Unlike the search, this covers expiry, and never gives up.
fn check_version_order(key: &str, history: &[Done], indices: &[usize]) -> Result<(), Violation> {
    let versioned = |index: &usize| Some((*index, &history[*index], version(&history[*index])?));
    let mut ops = Vec::from_iter(indices.iter().filter_map(versioned));
    ops.retain(|(_, done, _)| done.action.level().is_majority());
    for (later, done, after) in &ops {
        let found_nothing =
            matches!(&done.outcome, Outcome::Ok(Answer::Found(Some(it))) if it.value.is_none());
        // A command that finds no live value leaves a tombstone, so that no slower clock can revive the value.
        let must_write =
            Op::of(&done.action).is_some_and(|op| op == Op::Increment || found_nothing);
        let precedes = |other: &Done| other.returned.is_some_and(|at| at < done.invoked);
        let is_above = |before| before > after || must_write && before == after;
        if let Some((earlier, ..)) =
            ops.iter().find(|(_, other, before)| precedes(other) && is_above(before))
        {
            let message = format!(
                "version went back: op {later} left {after}, which does not follow that of op {earlier}"
            );
            return Err(Violation::new("P19", message).shown_by(key, &[*earlier, *later]));
        }
    }
    Ok(())
}

/// Returns the calls of a key, or `None` if it has a write to which the guarantee does not extend.
fn calls_of(history: &[Done], indices: &[usize]) -> Option<Vec<Call>> {
    let mut calls = Vec::new();
    let mut reissued = Vec::new();
    for (index, done) in indices.iter().map(|index| (*index, &history[*index])) {
        let level = done.action.level();
        let op = match (&done.action, Op::of(&done.action)) {
            (Action::Get(..), _) if level.is_majority() => Op::Get,
            (Action::Get(..) | Action::List(_), _) => continue,
            (_, op) => op.filter(|op| level.is_majority() || !matches!(op, Op::Set(_)))?,
        };
        let response = match &done.outcome {
            Outcome::Failed(_) => continue,
            Outcome::Unknown(_) => None,
            Outcome::Ok(Answer::Found(record)) => {
                let value = record.as_ref().and_then(|record| record.value.as_ref());
                Some(Response::of(op, value.map(|value| value.text().parse()).transpose().ok()?))
            }
            Outcome::Ok(Answer::Written(_) | Answer::Listed(_)) => Some(Response::Done),
        };
        let call =
            Call { index, op, invoked: done.invoked, completion: done.returned.zip(response) };
        calls.push(call);
        if matches!(op, Op::Set(_)) && level != Level::Linearizable {
            reissued.push(Call { completion: None, ..call });
        }
    }
    // Below LINEARIZABLE, a plain write that races with another may take effect twice.
    if calls.iter().filter(|call| matches!(call.op, Op::Set(_))).count() > 1 {
        calls.append(&mut reissued);
    }
    Some(calls)
}

/// Checks the calls of a key.
pub(crate) fn check(key: &str, calls: &[Call]) -> Result<(), Violation> {
    let violation = |(message, shown): (String, Vec<usize>)| {
        Violation::new("P19", message).shown_by(key, &shown)
    };
    check_counter(calls).and_then(|()| check_lock(calls)).map_err(violation)?;
    let entry = |call| {
        let Call { op, invoked, completion, .. }: &Call = call;
        let completion = completion.as_ref().map(|(time, response)| (*time, response));
        Entry::<KeySpec> { request: op, invoked: *invoked, completion }
    };
    match search(&calls.iter().map(entry).collect::<Vec<_>>(), BUDGET) {
        Verdict::Linearizable => Guarantee::ConditionalWrites.count_checks(calls.len()),
        Verdict::Undecided { .. } => {}
        Verdict::Violation { window, .. } => {
            let shown: Vec<usize> = window.iter().map(|at| calls[*at].index).collect();
            return Err(violation((
                format!("not linearizable: no order explains ops {shown:?}"),
                shown,
            )));
        }
    }
    Ok(())
}

/// Checks a key that is only incremented and read: no increment is lost or applied twice.
fn check_counter(calls: &[Call]) -> Result<(), (String, Vec<usize>)> {
    if !calls.iter().all(|call| matches!(call.op, Op::Get | Op::Increment)) {
        return Ok(());
    }
    let increments = || calls.iter().filter(|call| call.op == Op::Increment);
    let mut sums = BTreeMap::new();
    for call in calls {
        let Some((returned, Response::Value(value))) = call.completion else { continue };
        let value = value.unwrap_or(0);
        let own = i64::from(call.op == Op::Increment);
        let index = call.index;
        let least = increments()
            .filter(|other| other.completion.is_some_and(|(at, _)| at < call.invoked))
            .count() as i64
            + own;
        let most = increments().filter(|other| other.invoked < returned).count() as i64;
        if value < least {
            return Err((
                format!(
                    "lost increment: op {index} returned {value}, but at least {least} had taken effect"
                ),
                vec![index],
            ));
        }
        if value > most {
            return Err((
                format!(
                    "doubled increment: op {index} returned {value}, but only {most} had been sent"
                ),
                vec![index],
            ));
        }
        if let Some(other) = (call.op == Op::Increment).then(|| sums.insert(value, index)).flatten()
        {
            return Err((
                format!("lost increment: ops {other} and {index} both returned {value}"),
                vec![other, index],
            ));
        }
    }
    Ok(())
}

/// Checks a key that is only acquired, released and read: it has one holder at a time.
fn check_lock(calls: &[Call]) -> Result<(), (String, Vec<usize>)> {
    if !calls.iter().all(|call| matches!(call.op, Op::Get | Op::SetIfAbsent(_) | Op::Delete)) {
        return Ok(());
    }
    let acquired = calls.iter().filter_map(|call| match (call.op, call.completion) {
        (Op::SetIfAbsent(_), Some((at, Response::Applied(true)))) => Some((at, call.index)),
        _ => None,
    });
    let acquired: BTreeMap<u64, usize> = acquired.collect();
    for (before, (at, index)) in acquired.iter().enumerate() {
        let may_release = |call: &&Call| {
            call.op == Op::Delete
                && call.invoked < *at
                && call.completion.is_none_or(|(_, response)| response == Response::Applied(true))
        };
        let releases = calls.iter().filter(may_release).count();
        if releases < before {
            let message = format!(
                "two holders: op {index} acquired the lock after {before} others, but at most {releases} had released it"
            );
            return Err((message, acquired.values().take(before + 1).copied().collect()));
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
