//! A linearizability checker for any sequential specification.
//!
//! A history is linearizable if its operations can be put in an order that respects real time, and in which the
//! [`Spec`] gives every recorded response (Herlihy and Wing, 1990). The problem is NP-complete, so [`check`] searches
//! each key separately and within a budget.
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

mod entry;
mod search;
mod window;

use std::collections::BTreeMap;

pub use self::entry::Entry;
pub(crate) use self::entry::{Operation, StateMachine};
use self::search::{Outcome, Search};
use crate::check::spec::Spec;

/// The default budget of [`check`], in search steps for each key.
pub const DEFAULT_BUDGET: u64 = 2_000_000;

/// The result of [`check`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Verdict {
    /// Every key has a legal order.
    Linearizable,
    /// A key has no legal order.
    Violation {
        /// The first such key, in sorted order.
        key: String,
        /// Ascending indices into the history: operations whose responses contradict each other whatever the other
        /// operations returned, and the operations whose effects they saw. It is minimal unless the budget ran out.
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
    let operations: Vec<_> = history
        .iter()
        .map(|&Entry { request, invoked, completion }| Operation { request, invoked, completion })
        .collect();
    check_from(&S::default(), &operations, budget)
}

/// Like [`check`], for a history that begins in the `initial` state.
pub(crate) fn check_from<S: StateMachine>(
    initial: &S,
    history: &[Operation<'_, S>],
    budget: u64,
) -> Verdict {
    let mut keys: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (index, entry) in history.iter().enumerate() {
        keys.entry(S::key(entry.request)).or_default().push(index);
    }
    let mut undecided = None;
    for (key, mut indices) in keys {
        indices
            .sort_by_key(|&index| (history[index].completion.is_none(), history[index].deadline()));
        let entries: Vec<_> = indices.iter().map(|&index| history[index]).collect();
        match Search::new(&entries, budget).run(initial) {
            Outcome::Legal(_) => {}
            Outcome::Exhausted => undecided = undecided.or(Some(key)),
            Outcome::Illegal { stuck } => {
                let (window, explanation) = window::explain(initial, &entries, stuck, budget);
                let mut window: Vec<usize> =
                    window.into_iter().map(|position| indices[position]).collect();
                window.sort_unstable();
                window.dedup();
                return Verdict::Violation { key: key.to_owned(), window, explanation };
            }
        }
    }
    undecided.map_or(Verdict::Linearizable, |key| Verdict::Undecided { key: key.to_owned() })
}
