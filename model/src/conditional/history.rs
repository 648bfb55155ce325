//! The history of a model's operations, and its check.

use harness::linearizability::{DEFAULT_BUDGET, Entry, Verdict, check};
use sim::{
    properties::consistency::key_spec::{KeySpec, Response},
    scenario::conditional::Op,
};

/// An operation that has started. It holds no times, so that states which differ only in the order of concurrent events
/// are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Started {
    pub op: Op,
    /// The operations that had been answered at its start, as a set of bits.
    preceded_by: u32,
    pub outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    InFlight,
    Answered(Response),
    /// A timeout, or a crash of the coordinator.
    Unknown,
    /// An error that promises that nothing was applied.
    Rejected,
}

/// The operations, at the index of their plan.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct History(pub Vec<Option<Started>>);

impl History {
    fn answered(&self) -> u32 {
        let is_answered =
            |index: &usize| matches!(self.outcome(*index), Some(Outcome::Answered(_)));
        (0..self.0.len()).filter(is_answered).map(|index| 1 << index).sum()
    }

    pub fn outcome(&self, index: usize) -> Option<Outcome> {
        self.0[index].map(|started| started.outcome)
    }

    pub fn start(&mut self, index: usize, op: Op) {
        self.0[index] =
            Some(Started { op, preceded_by: self.answered(), outcome: Outcome::InFlight });
    }

    /// Records the outcome of an operation in flight.
    pub fn finish(&mut self, index: usize, outcome: Outcome) {
        let started = self.0[index].as_mut().filter(|started| started.outcome == Outcome::InFlight);
        started.expect("an operation is answered once, after its start").outcome = outcome;
    }

    /// Checks the history, which follows the `initial` write and may be followed by a read that finds `last`. A value with
    /// an expiry time may expire at any moment.
    pub fn check(&self, initial: Option<Op>, last: Option<Option<i64>>) -> Result<(), String> {
        let outcome = last.map(|found| Outcome::Answered(Response::Value(found)));
        let read =
            outcome.map(|outcome| Started { op: Op::Get, preceded_by: self.answered(), outcome });
        let all: Vec<Option<Started>> = self.0.iter().copied().chain([read]).collect();
        // The sets of predecessors grow over time, so their sizes serve as a clock.
        let time = |predecessors: u32| 2 * u64::from(predecessors.count_ones()) + 2;
        let answered_at = |index: usize| {
            let later = all.iter().flatten().filter(|it| it.preceded_by & (1 << index) != 0);
            later.map(|it| time(it.preceded_by)).min().unwrap_or(time(u32::MAX))
        };
        let mut entries =
            vec![Entry::<KeySpec> { request: &Op::Expire, invoked: 1, completion: None }];
        let done = Some((0, &Response::Done));
        entries.extend(initial.iter().map(|request| Entry {
            request,
            invoked: 0,
            completion: done,
        }));
        for (index, started) in all.iter().enumerate() {
            let Some(Started { op, preceded_by, outcome }) = started else { continue };
            let completion = match outcome {
                Outcome::Answered(response) => Some((answered_at(index), response)),
                Outcome::InFlight | Outcome::Unknown => None,
                Outcome::Rejected => continue,
            };
            entries.push(Entry { request: op, invoked: time(*preceded_by) + 1, completion });
        }
        match check(&entries, DEFAULT_BUDGET) {
            Verdict::Linearizable => Ok(()),
            Verdict::Violation { .. } | Verdict::Undecided { .. } => {
                let outcomes: Vec<_> = all.iter().flatten().map(|it| (it.op, it.outcome)).collect();
                Err(format!("no order explains {outcomes:?}"))
            }
        }
    }
}
