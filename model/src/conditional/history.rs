//! The history of a model's operations, and its check.
//!
//! A set of operations is a `u32`, in which bit `i` stands for the operation at index `i`. The linearizability
//! checker needs times, so the check derives them from the sets of operations that preceded each start.

use sim::{
    properties::consistency::key_spec::{KeySpec, Response},
    scenario::conditional::Op,
};
use sim_engine::linearizability::{DEFAULT_BUDGET, Entry, Verdict, check};

/// An operation that has started. It holds no times, so that states which differ only in the order of concurrent events
/// are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Started {
    pub op: Op,
    /// The operations that had been answered at its start, as a set of bits.
    preceded_by: u32,
    pub outcome: Outcome,
}

/// The outcome of an operation, as its client knows it.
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
pub struct History {
    /// `None` for an operation that has not started.
    pub operations: Vec<Option<Started>>,
}

impl History {
    /// Returns the answered operations, as a set of bits.
    fn answered(&self) -> u32 {
        let answered = (0..self.operations.len()).filter(|index| self.is_answered(*index));
        answered.map(|index| 1 << index).sum()
    }

    pub(super) fn is_answered(&self, index: usize) -> bool {
        matches!(self.outcome(index), Some(Outcome::Answered(_)))
    }

    pub fn outcome(&self, index: usize) -> Option<Outcome> {
        self.operations[index].map(|started| started.outcome)
    }

    pub fn start(&mut self, index: usize, op: Op) {
        self.operations[index] =
            Some(Started { op, preceded_by: self.answered(), outcome: Outcome::InFlight });
    }

    /// Records the outcome of an operation in flight.
    pub fn finish(&mut self, index: usize, outcome: Outcome) {
        match &mut self.operations[index] {
            Some(started) if started.outcome == Outcome::InFlight => started.outcome = outcome,
            _ => panic!("an operation is answered once, after its start"),
        }
    }

    /// Checks the history, which follows the `initial` write and may be followed by a read that finds `last`. A value with
    /// an expiry time may expire at any moment.
    ///
    /// If `last` is `None`, no read is added. `Some(None)` adds a read that finds no value.
    pub fn check(&self, initial: Option<Op>, last: Option<Option<i64>>) -> Result<(), String> {
        let last_read = last.map(|found| Started {
            op: Op::Get,
            preceded_by: self.answered(),
            outcome: Outcome::Answered(Response::Value(found)),
        });
        let all: Vec<_> = self.operations.iter().copied().chain([last_read]).collect();

        // The initial write takes place at time 0. The expiry starts at 1 and never completes, so it may take effect
        // at any later time, or not at all.
        let mut entries =
            vec![Entry::<KeySpec> { request: &Op::Expire, invoked: 1, completion: None }];
        if let Some(request) = &initial {
            let completed_at = 0;
            entries.push(Entry {
                request,
                invoked: 0,
                completion: Some((completed_at, &Response::Done)),
            });
        }

        for (index, started) in all.iter().enumerate() {
            let Some(Started { op, preceded_by, outcome }) = started else { continue };
            let completion = match outcome {
                Outcome::Answered(response) => Some((answered_at(&all, index), response)),
                // Without a completion, the operation may take effect at any later time, or not at all.
                Outcome::InFlight | Outcome::Unknown => None,
                // A rejected operation must have no effect, so it is left out.
                Outcome::Rejected => continue,
            };
            let invoked = time_after(*preceded_by) + 1;
            entries.push(Entry { request: op, invoked, completion });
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

/// Returns the time by which a set of operations has been answered. The sets only grow, so their sizes serve as a
/// clock. Answers get even times, which leaves the odd ones for starts. Times 0 and 1 belong to the initial write and
/// its expiry.
fn time_after(answered: u32) -> u64 {
    2 * u64::from(answered.count_ones()) + 2
}

/// Returns the time of an operation's answer: just before the first start that it precedes, or after all starts.
fn answered_at(operations: &[Option<Started>], index: usize) -> u64 {
    let after_all_starts = time_after(u32::MAX);
    let mut earliest = after_all_starts;
    for other in operations.iter().flatten() {
        let starts_after_answer = other.preceded_by & (1 << index) != 0;
        if starts_after_answer {
            earliest = earliest.min(time_after(other.preceded_by));
        }
    }
    earliest
}
