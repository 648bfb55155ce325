//! A set, for eventually consistent systems.
//!
//! Each element is added once, so it has a simple life: it must be present from its first confirmation until a remove
//! begins, and absent after a remove that observed it. In between either answer is correct, which admits add-wins,
//! remove-wins and observed-remove sets (Shapiro and others, "Conflict-free Replicated Data Types", 2011).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    anomaly::Anomaly,
    interface::{OperationOf, Workload},
    validation::{acknowledged, check_origin, check_times, has_failed, malformed},
};
use crate::{
    record::history::AUDITOR,
    util::{random::Random, sort},
};

/// How many requests back a remove chooses its element. Recent elements are the ones still being replicated.
const REMOVE_DISTANCE: u64 = 6;

/// A request to a [`Set`]. The enum is exhaustive, because a node must serve every variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SetRequest {
    /// Adds an element that no other request adds.
    Add(u64),
    /// Removes an element, which may never have been added.
    Remove(u64),
    /// Reads all elements.
    Read,
}

/// The response to a [`SetRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SetResponse {
    /// The element was added.
    Added,
    /// The remove observed the element, and removed it.
    Removed,
    /// The remove did not observe the element. It may still cancel the add, as a tombstone does.
    Absent,
    /// The elements that a read found.
    Elements(BTreeSet<u64>),
}

/// A workload that adds, removes and reads the elements of one set.
///
/// Its anomalies are `"invented element"`, `"lost element"`, `"resurrected element"` and, if they are forbidden,
/// `"stale read"`.
#[derive(Clone, Debug)]
pub struct Set {
    allows_stale_reads: bool,
}

impl Default for Set {
    fn default() -> Self {
        Self { allows_stale_reads: true }
    }
}

impl Set {
    /// Sets whether reads before the final ones may miss completed adds and removes. By default they may.
    #[must_use]
    pub fn stale_reads(mut self, allowed: bool) -> Self {
        self.allows_stale_reads = allowed;
        self
    }
}

impl Workload for Set {
    type Request = SetRequest;
    type Response = SetResponse;

    fn next_request(&self, random: &mut Random, unique: u64) -> SetRequest {
        match random.random_range(0..4_u32) {
            0 => SetRequest::Read,
            1 => {
                let distance = random.random_range(1..=REMOVE_DISTANCE);
                SetRequest::Remove(unique.saturating_sub(distance).max(1))
            }
            _ => SetRequest::Add(unique),
        }
    }

    fn final_requests(&self) -> Vec<SetRequest> {
        vec![SetRequest::Read]
    }

    fn check_history(&self, history: &[OperationOf<Self>]) -> Result<(), Anomaly> {
        check_times(history)?;

        // First, work out the life of each element: from when it must be present, and from when absent.
        let mut lives = collect_adds(history)?;
        let mut reads = collect_reads(history)?;
        record_removes(history, &mut lives)?;
        record_sightings(history, &reads, &mut lives)?;

        // Then compare the reads with those lives. The final reads follow convergence, so they may never be stale.
        sort::by_key(&mut reads, |read| read.invoked);
        let (finals, others): (Vec<_>, Vec<_>) =
            reads.into_iter().partition(|read| history[read.op].client == AUDITOR);
        check_present(&finals, &lives, "lost element")?;
        check_absent(&finals, &lives, "resurrected element")?;

        if !self.allows_stale_reads {
            check_present(&others, &lives, "stale read")?;
            check_absent(&others, &lives, "stale read")?;
        }
        Ok(())
    }
}

/// A successful read.
struct Read<'a> {
    op: usize,
    invoked: u64,
    returned: u64,
    elements: &'a BTreeSet<u64>,
}

/// The completion of an operation. The earliest is the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Completion {
    time: u64,
    op: usize,
}

/// A history's evidence about an element.
struct Life {
    add: usize,
    /// The first success that proves the add: its own, or that of a read.
    confirmed: Option<Completion>,
    /// The first invocation of a remove that may have taken effect.
    removable_from: Option<u64>,
    /// The first remove that followed the add and observed it.
    removed: Option<Completion>,
}

fn keep_earliest<T: Copy + Ord>(earliest: &mut Option<T>, candidate: T) {
    *earliest = Some(earliest.map_or(candidate, |earliest| earliest.min(candidate)));
}

/// Begins the life of each element that an operation adds, whatever the outcome.
fn collect_adds(history: &[OperationOf<Set>]) -> Result<BTreeMap<u64, Life>, Anomaly> {
    let mut lives = BTreeMap::new();
    for (op, operation) in history.iter().enumerate() {
        let SetRequest::Add(element) = operation.action else { continue };
        let confirmed = acknowledged(operation).map(|time| Completion { time, op });
        let life = Life { add: op, confirmed, removable_from: None, removed: None };

        if let Some(Life { add, .. }) = lives.insert(element, life) {
            return Err(malformed(format!("op {add} and op {op} both add {element}"), [add, op]));
        }
    }
    Ok(lives)
}

/// Returns the successful reads, and checks that every response fits its request.
fn collect_reads(history: &[OperationOf<Set>]) -> Result<Vec<Read<'_>>, Anomaly> {
    let mut reads = Vec::new();
    for (op, operation) in history.iter().enumerate() {
        let Some((response, returned)) = operation.outcome.answer().zip(operation.returned) else {
            continue;
        };

        match (operation.action, response) {
            (SetRequest::Add(_), SetResponse::Added)
            | (SetRequest::Remove(_), SetResponse::Removed | SetResponse::Absent) => {}
            (SetRequest::Read, SetResponse::Elements(elements)) => {
                reads.push(Read { op, invoked: operation.invoked, returned, elements });
            }
            (request, _) => {
                let cause = format!("op {op} is {request:?}, but has another request's response");
                return Err(malformed(cause, [op]));
            }
        }
    }
    Ok(reads)
}

/// Records from when each element may be absent, and from when it must be.
fn record_removes(
    history: &[OperationOf<Set>],
    lives: &mut BTreeMap<u64, Life>,
) -> Result<(), Anomaly> {
    for (op, operation) in history.iter().enumerate() {
        let SetRequest::Remove(element) = operation.action else { continue };
        let has_observed = operation.outcome.answer() == Some(&SetResponse::Removed);
        if has_observed {
            let add = lives.get(&element).map(|life| life.add);
            check_origin(history, op, add, "invented element", || format!("removed {element}"))?;
        }

        let Some(life) = lives.get_mut(&element) else { continue };
        // A remove excuses a missing element even if it timed out or found nothing, because it may still take effect.
        if !has_failed(operation) {
            keep_earliest(&mut life.removable_from, operation.invoked);
        }

        // An add that is still in flight may win against the remove.
        let follows_add =
            acknowledged(&history[life.add]).is_some_and(|added| added < operation.invoked);
        if has_observed
            && follows_add
            && let Some(time) = operation.returned
        {
            keep_earliest(&mut life.removed, Completion { time, op });
        }
    }
    Ok(())
}

/// Checks that each element that was read has an add. The read confirms that add, even if its outcome is unknown.
fn record_sightings(
    history: &[OperationOf<Set>],
    reads: &[Read<'_>],
    lives: &mut BTreeMap<u64, Life>,
) -> Result<(), Anomaly> {
    for read in reads {
        for element in read.elements {
            let life = lives.get_mut(element);
            let add = life.as_ref().map(|life| life.add);
            check_origin(history, read.op, add, "invented element", || format!("read {element}"))?;

            if let Some(life) = life {
                keep_earliest(&mut life.confirmed, Completion { time: read.returned, op: read.op });
            }
        }
    }
    Ok(())
}

/// Checks that `reads`, which are in the order of their invocations, have every element that they must have.
fn check_present(
    reads: &[Read<'_>],
    lives: &BTreeMap<u64, Life>,
    name: &'static str,
) -> Result<(), Anomaly> {
    for (element, life) in lives {
        let Some(confirmed) = life.confirmed else { continue };
        let precedes_removes = |time| life.removable_from.is_none_or(|remove| time < remove);

        // The element is required in the reads that begin after its confirmation, and complete before any remove
        // begins.
        let first = reads.partition_point(|read| read.invoked <= confirmed.time);
        let lacking = reads[first..]
            .iter()
            .take_while(|read| precedes_removes(read.invoked))
            .find(|read| precedes_removes(read.returned) && !read.elements.contains(element));
        let Some(read) = lacking else { continue };

        let verb = if confirmed.op == life.add { "added" } else { "read" };
        let explanation = format!(
            "op {} {verb} {element} and nothing removed it, but the later read op {} lacks it",
            confirmed.op, read.op
        );
        let operations = [life.add, confirmed.op, read.op];
        return Err(Anomaly::new(name, explanation).with_operations(operations));
    }
    Ok(())
}

/// Checks that `reads` have no element that was removed before they began.
fn check_absent(
    reads: &[Read<'_>],
    lives: &BTreeMap<u64, Life>,
    name: &'static str,
) -> Result<(), Anomaly> {
    for read in reads {
        for element in read.elements {
            if let Some(&Life { add, removed: Some(removed), .. }) = lives.get(element)
                && removed.time < read.invoked
            {
                let explanation = format!(
                    "op {add} added {element} and op {} removed it, but the later read op {} has it",
                    removed.op, read.op
                );
                let operations = [add, removed.op, read.op];
                return Err(Anomaly::new(name, explanation).with_operations(operations));
            }
        }
    }
    Ok(())
}
