//! A linearizability checker for any sequential specification.
//!
//! A history is linearizable if its operations can be put in an order that respects real time, and in which the
//! [`Spec`] gives every recorded response (Herlihy and Wing, 1990). The problem is NP-complete, so [`check`] searches
//! each key separately and within a budget.
//!
//! # Example
//!
//! A write times out, so it may or may not take effect. One read sees it, and then a later read does not:
//!
//! ```
//! use harness::linearizability::{DEFAULT_BUDGET, Entry, Verdict, check};
//! use harness::specs::{Register, RegisterRequest::{Read, Write}};
//!
//! let history = [
//!     Entry::<Register> { request: &Write(7), invoked: 1, completion: None },
//!     Entry { request: &Read, invoked: 2, completion: Some((3, &7)) },
//!     Entry { request: &Read, invoked: 4, completion: Some((5, &0)) },
//! ];
//! let Verdict::Violation { window, .. } = check(&history, DEFAULT_BUDGET) else { panic!("the last read is stale") };
//! assert_eq!(window, [0, 1, 2]);
//! ```
//!
//! # Method
//!
//! 1. The history is split by [key](Spec::key). It is linearizable if the operations of each key are.
//! 2. A depth-first search builds an order for each key, one operation at a time. It backtracks when no operation that
//!    could come next gets its recorded response, and it never explores the same situation twice.
//! 3. If a key has no legal order, further searches reduce its operations to a few that contradict each other.

pub(crate) mod entry;
pub mod search;
mod window;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use self::search::{Outcome, Search};
pub use self::{
    entry::{Entry, Operation, StateMachine, Wording, Words},
    search::Limits,
};
use crate::{check::spec::Spec, util::sort};

/// The default budget of [`check`], in search steps for each key.
pub const DEFAULT_BUDGET: u64 = 2_000_000;

/// The length up to which a history is searched one key after another, so that the first illegal key is reported.
const SMALL_HISTORY: usize = 500;

/// The steps that a key of a longer history takes before the next key has its turn.
const TURN: u64 = 256;

/// The result of [`check`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Verdict {
    /// Every key has a legal order.
    Linearizable,
    /// A key has no legal order.
    Violation {
        /// The first such key, in sorted order. In a history of more than 500 operations the keys take turns, and it is
        /// the first whose search ends.
        key: String,
        /// Ascending indices into the history: operations whose responses contradict each other whatever the other
        /// operations returned, and the operations whose effects they saw. It is minimal unless the search for it
        /// ran out of steps.
        window: Vec<usize>,
        /// One sentence that names the operation that cannot be placed, and the responses that were allowed.
        explanation: String,
    },
    /// No violation was found, but the budget ran out for a key. This is not a pass.
    Undecided {
        /// The first such key, in sorted order.
        key: String,
    },
}

/// Checks whether `history`, which may be in any order, is linearizable with respect to `S`.
///
/// `budget` is the number of search steps for each key; see [`DEFAULT_BUDGET`]. A step applies one request and stores at
/// most one state, so the budget bounds both time and memory, and the verdict is the same on every machine. Explaining
/// a violation takes at most three more budgets.
pub fn check<S: Spec>(history: &[Entry<'_, S>], budget: u64) -> Verdict {
    let words = Words {
        request: |request| format!("{request:?}"),
        response: |_, response| format!("{response:?}"),
    };
    check_within(&S::default(), history, Limits::of_steps(budget), &words)
}

/// Like [`check`], with the options that a recorded history needs.
pub fn check_within<S: Spec>(
    initial: &S,
    history: &[Entry<'_, S>],
    limits: Limits,
    words: &Words<S>,
) -> Verdict {
    let operations: Vec<_> = history
        .iter()
        .map(|&Entry { request, invoked, completion }| Operation { request, invoked, completion })
        .collect();
    check_from(initial, &operations, limits, words)
}

/// Like [`check`], for a history that begins in the `initial` state.
pub fn check_from<S: StateMachine>(
    initial: &S,
    history: &[Operation<'_, S>],
    limits: Limits,
    wording: &dyn Wording<S>,
) -> Verdict {
    let budget = limits.steps;
    let partitions = partition(history);
    let mut queue: VecDeque<_> = partitions
        .iter()
        .map(|partition| (partition, Search::new(&partition.entries, limits)))
        .collect();

    // One violation settles the verdict, and it is often cheap to find on one key and costly on another. So keys take turns.
    let mut paused_steps = 0;
    let mut undecided = BTreeSet::new();
    while let Some((partition, mut search)) = queue.pop_front() {
        paused_steps -= search.steps;
        // Paused searches hold memory, so together they get about one budget.
        let takes_turns = history.len() > SMALL_HISTORY && paused_steps < budget;
        let pause = if takes_turns { search.steps.saturating_add(TURN) } else { budget };

        match search.run_until(initial, pause) {
            None => {
                paused_steps += search.steps;
                queue.push_back((partition, search));
            }
            Some(Outcome::Legal(_)) => {}
            // Another key may still have a violation, which takes precedence.
            Some(Outcome::Exhausted) => {
                undecided.insert(partition.key);
            }
            Some(Outcome::Illegal { stuck }) => {
                // The explanation runs searches of its own, so free the memory of these first.
                let steps = search.steps;
                drop(search);
                drop(queue);
                return partition.violation(initial, stuck, steps, limits, wording);
            }
        }
    }

    undecided.first().map_or(Verdict::Linearizable, |&key| Verdict::Undecided { key: key.into() })
}

/// The operations of one key: the completed ones in the order of their completion, and then the others.
struct Partition<'a, S: StateMachine> {
    key: &'a str,
    entries: Vec<Operation<'a, S>>,
    /// The index of each entry in the history.
    indices: Vec<usize>,
}

/// Splits a history by key, in sorted order.
fn partition<'a, S: StateMachine>(history: &[Operation<'a, S>]) -> Vec<Partition<'a, S>> {
    let mut keys: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (index, entry) in history.iter().enumerate() {
        keys.entry(S::key(entry.request)).or_default().push(index);
    }

    let mut partitions = Vec::new();
    for (key, mut indices) in keys {
        sort::by_key(&mut indices, |&index| {
            (history[index].completion.is_none(), history[index].deadline())
        });
        let entries = indices.iter().map(|&index| history[index]).collect();
        partitions.push(Partition { key, entries, indices });
    }
    partitions
}

impl<S: StateMachine> Partition<'_, S> {
    /// Explains a search that ended at `stuck` after this many `steps`.
    fn violation(
        &self,
        initial: &S,
        stuck: usize,
        steps: u64,
        limits: Limits,
        wording: &dyn Wording<S>,
    ) -> Verdict {
        let (window, explanation) =
            window::explain(initial, &self.entries, stuck, steps, limits, wording);

        let mut window: Vec<usize> =
            window.into_iter().map(|position| self.indices[position]).collect();
        sort::ascending(&mut window);
        window.dedup();
        Verdict::Violation { key: self.key.to_owned(), window, explanation }
    }
}
