//! Small random single-key histories of an atomic register, and mutations of them.

use std::collections::BTreeMap;

use kv::core::{
    quorum::Level,
    record::{Record, Version},
    time::Timestamp,
    types::{self, NodeId},
};
use proptest::prelude::*;
use sim::{
    scenario::Action,
    system::{Answer, Done, Outcome, found_at, version},
};

/// The outcome of a planned operation, as its client sees it.
#[derive(Clone, Copy, Debug)]
pub enum End {
    Ok,
    Failed,
    /// The operation took effect, possibly long after the client timed out.
    UnknownDone,
    UnknownNever,
}

#[derive(Clone, Debug)]
pub struct Plan {
    kind: u8,
    node: u32,
    end: End,
    begins: u64,
    /// Time until the operation takes effect, and from then until it returns.
    lasts: (u64, u64),
}

/// A mutation of a valid history. Indices wrap around.
#[derive(Clone, Debug)]
pub enum Change {
    /// A read returns a given write's record, regardless of that write's outcome, or returns nothing.
    Reread(usize, Option<usize>),
    /// Two versions are swapped throughout the history.
    SwapVersions(usize, usize),
    /// A read reports a different version.
    SetVersion(usize, u64),
    /// A write reports a different outcome.
    SetOutcome(usize, End),
    /// An operation is shifted later in time.
    Delay(usize, u64),
}

pub fn plan() -> impl Strategy<Value = Plan> {
    let end = prop_oneof![
        6 => Just(End::Ok),
        1 => Just(End::Failed),
        2 => Just(End::UnknownDone),
        1 => Just(End::UnknownNever),
    ];
    (0u8..9, 1u32..3, end, 0u64..24, (1u64..6, 1u64..6))
        .prop_map(|(kind, node, end, begins, lasts)| Plan { kind, node, end, begins, lasts })
}

pub fn change() -> impl Strategy<Value = Change> {
    let end = prop_oneof![Just(End::Ok), Just(End::Failed), Just(End::UnknownNever)];
    prop_oneof![
        3 => (0usize..8, prop::option::weighted(0.8, 0usize..8)).prop_map(|(a, b)| Change::Reread(a, b)),
        2 => (0usize..8, 0usize..8).prop_map(|(a, b)| Change::SwapVersions(a, b)),
        1 => (0usize..8, 0u64..20).prop_map(|(a, b)| Change::SetVersion(a, b)),
        2 => (0usize..8, end).prop_map(|(a, b)| Change::SetOutcome(a, b)),
        2 => (0usize..8, 1u64..9).prop_map(|(a, b)| Change::Delay(a, b)),
    ]
}

/// Runs plans on an atomic register: each takes effect at a single instant after its invocation.
pub fn true_history(plans: &[Plan]) -> Vec<Done> {
    // All instants are distinct.
    let instant = |at: u64, part: u64, index: usize| at * 64 + part * 16 + index as u64;
    let mut order: Vec<(u64, usize)> = plans
        .iter()
        .enumerate()
        .map(|(index, plan)| (instant(plan.begins + plan.lasts.0, 1, index), index))
        .collect();
    order.sort_unstable();
    let mut register: Option<Record> = None;
    let mut history = BTreeMap::new();
    for (rank, (_, index)) in order.into_iter().enumerate() {
        let plan = &plans[index];
        let node = NodeId(plan.node);
        let version = Version { timestamp: Timestamp(2 * rank as u64 + 2), node };
        let key = String::from("k");
        let level = Level::Linearizable;
        let (action, wrote) = match plan.kind {
            0..=2 => {
                (Action::Put(key, format!("v{index}"), level), Some(Some(format!("v{index}"))))
            }
            3 => (Action::Delete(key, level), Some(None)),
            _ => (Action::Get(key, level), None),
        };
        if let (Some(value), End::Ok | End::UnknownDone) = (&wrote, plan.end) {
            register = Some(Record { version, value: value.as_deref().map(types::Value::trusted) });
        }
        let outcome = match (plan.end, &wrote) {
            (End::Ok, Some(_)) => Outcome::Ok(Answer::Written(version)),
            (End::Ok | End::UnknownDone, None) => Outcome::Ok(Answer::Found(register.clone())),
            (End::Failed, _) => Outcome::Failed("busy"),
            (End::UnknownDone | End::UnknownNever, _) => Outcome::Unknown("timeout"),
        };
        // A client with an unknown outcome timed out, possibly before the operation took effect.
        let ends = match outcome {
            Outcome::Unknown(_) => plan.begins + 1,
            _ => plan.begins + plan.lasts.0 + plan.lasts.1,
        };
        let invoked = instant(plan.begins, 0, index);
        let returned = instant(ends, 2, index);
        history.insert(
            index,
            Done {
                client: index as u32,
                node: plan.node,
                action,
                invoked,
                invoked_us: invoked,
                returned: Some(returned),
                returned_us: Some(returned),
                outcome,
            },
        );
    }
    history.into_values().collect()
}

pub fn indices_where(history: &[Done], predicate: impl Fn(&Done) -> bool) -> Vec<usize> {
    (0..history.len()).filter(|index| predicate(&history[*index])).collect()
}

fn pick(indices: &[usize], choice: usize) -> Option<usize> {
    (!indices.is_empty()).then(|| indices[choice % indices.len()])
}

pub fn apply(history: &mut [Done], change: &Change) {
    let ok_reads = indices_where(history, |done| found_at(done).is_some());
    let writes = indices_where(history, |done| done.action.is_write());
    match change {
        Change::Reread(read, write) => {
            let Some(read) = pick(&ok_reads, *read) else { return };
            let found = write.and_then(|write| pick(&writes, write));
            history[read].outcome =
                Outcome::Ok(Answer::Found(found.map(|write| written_by(history, write))));
        }
        Change::SwapVersions(one, other) => {
            let versioned: Vec<usize> = indices_where(history, |done| version(done).is_some());
            let (Some(one), Some(other)) = (pick(&versioned, *one), pick(&versioned, *other))
            else {
                return;
            };
            let (Some(one), Some(other)) = (version(&history[one]), version(&history[other]))
            else {
                return;
            };
            map_versions(history, |version| match version {
                version if version == one => Version { timestamp: other.timestamp, ..version },
                version if version == other => Version { timestamp: one.timestamp, ..version },
                version => version,
            });
        }
        Change::SetVersion(read, time) => {
            let Some(read) = pick(&ok_reads, *read) else { return };
            let timestamp = Timestamp(*time);
            map_versions(&mut history[read..=read], |version| Version { timestamp, ..version });
        }
        Change::SetOutcome(write, end) => {
            let Some(write) = pick(&writes, *write) else { return };
            let version = written_by(history, write).version;
            history[write].outcome = match end {
                End::Ok => Outcome::Ok(Answer::Written(version)),
                End::Failed => Outcome::Failed("busy"),
                End::UnknownDone | End::UnknownNever => Outcome::Unknown("timeout"),
            };
        }
        Change::Delay(index, by) => {
            let index = index % history.len();
            history[index].invoked += by * 64;
            history[index].returned = history[index].returned.map(|at| at + by * 64);
        }
    }
}

/// Returns a write's record, with its observed version if any, or else an unused one.
fn written_by(history: &[Done], write: usize) -> Record {
    let value = match &history[write].action {
        Action::Put(_, value, _) => Some(types::Value::trusted(value)),
        _ => None,
    };
    let read = history.iter().find_map(|done| {
        let (_, record) = found_at(done)?;
        record.filter(|record| value.is_some() && record.value == value)
    });
    let known = version(&history[write]).or(read.map(|record| record.version));
    let timestamp = Timestamp(2 * write as u64 + 1);
    let version = known.unwrap_or(Version { timestamp, node: NodeId(history[write].node) });
    Record { version, value }
}

fn map_versions(history: &mut [Done], map: impl Fn(Version) -> Version) {
    for done in history {
        match &mut done.outcome {
            Outcome::Ok(Answer::Written(version)) => *version = map(*version),
            Outcome::Ok(Answer::Found(Some(record))) => record.version = map(record.version),
            Outcome::Ok(Answer::Found(None) | Answer::Listed(_))
            | Outcome::Failed(_)
            | Outcome::Unknown(_) => {}
        }
    }
}
