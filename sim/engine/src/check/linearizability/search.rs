//! The search for a legal order of one key's operations.
//!
//! It is the backtracking search of Wing and Gong ("Testing and Verifying Concurrent Objects", 1993), with Lowe's
//! memoization of visited configurations ("Testing for Linearizability", 2017).
//!
//! The search builds an order from its start, and *places* one operation at a time. A *configuration* is all that
//! matters about the order so far: which operations it has placed, and the state that they leave. An operation can come
//! next if no unplaced one completed before it was invoked, and if the state gives its recorded response. The history
//! is linearizable if some configuration has placed every completed operation.
//!
//! An operation with an unknown outcome stays concurrent with all later ones, and would double the search. Four rules
//! prevent that, and lose no legal order:
//!
//! - A read-only operation with an unknown outcome is ignored.
//! - A completed read-only operation is placed as soon as its response fits, and no alternative is tried.
//! - Equal requests with unknown outcomes are interchangeable, so they are placed in the order of their invocation.
//! - An unknown operation need never be placed, so a configuration is dropped if another differs from it only in having
//!   used a subset of its unknown operations.
//!
//! A search that reaches its limit on memory forgets the configurations that it has left far behind. It can then still find
//! a legal order, but not prove that there is none.
//!
//! No library does this work: `porcupine-rs` limits its search by real time, so its verdict would
//! depend on the machine, and the tester of stateright has neither memoization nor a budget.

use std::{cmp::Reverse, collections::BinaryHeap, rc::Rc};

use rustc_hash::FxHashMap;

use super::entry::{Operation, StateMachine};

/// The steps without progress after which the search first tries unknown operations.
const MAX_STALLED_STEPS: u64 = 64;

/// The steps spent on completed operations for each step spent on unknown ones, while both kinds remain.
const COMPLETED_SHARE: u64 = 16;

/// The memory of a configuration with its entries in the tables, apart from its lists, in bytes.
const CONFIGURATION_BYTES: usize = 400;

/// The number of operations before the furthest one whose configurations are never forgotten.
const RETAINED_OPERATIONS: usize = 1_000;

/// The limits of the search of one key.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Limits {
    /// The number of its steps.
    pub steps: u64,
    /// Its memory, if a state is small.
    pub bytes: usize,
}

impl Limits {
    /// Limits the steps and the bytes of memory.
    pub fn new(steps: u64, bytes: usize) -> Self {
        Self { steps, bytes }
    }

    #[doc(hidden)]
    pub fn of_steps(steps: u64) -> Self {
        Self { steps, bytes: usize::MAX }
    }
}

/// The result of a search. Operations are named by their index in the searched entries.
pub(super) enum Outcome {
    /// A legal order.
    Legal(Vec<usize>),
    /// There is no legal order. Some order places all operations that completed before `stuck`, but none places it too.
    Illegal { stuck: usize },
    /// The budget ran out.
    Exhausted,
}

/// The completed operations that are still to be placed.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Frontier {
    /// Those that can come next, in the order of their completion. Empty once all are placed.
    open: Vec<usize>,
    /// The rest, as the start of a suffix of [`Search::completed`].
    next: usize,
}

/// A set of indices into [`Search::unknown`]. Its last word is never zero.
#[derive(Clone, Default)]
struct Used(Vec<u64>);

impl Used {
    fn contains(&self, index: usize) -> bool {
        self.0.get(index / 64).is_some_and(|word| word & (1 << (index % 64)) != 0)
    }

    fn with(&self, index: usize) -> Self {
        let mut words = self.0.clone();
        words.resize(words.len().max(index / 64 + 1), 0);
        words[index / 64] |= 1 << (index % 64);
        Self(words)
    }

    fn is_subset(&self, other: &Self) -> bool {
        self.0.len() <= other.0.len()
            && self.0.iter().zip(&other.0).all(|(ours, theirs)| ours & !theirs == 0)
    }
}

/// The result of placing some operations.
struct Configuration<S> {
    frontier: Rc<Frontier>,
    state: Rc<S>,
    /// The unknown operations that have been placed.
    used: Used,
    /// How the search got here. `None` for the initial configuration.
    origin: Option<Origin>,
}

/// The last step on the way to a configuration.
#[derive(Clone, Copy)]
struct Origin {
    /// The previous configuration.
    parent: usize,
    /// The operation that was placed after it.
    entry: usize,
}

/// An operation with an unknown outcome.
struct Unknown {
    entry: usize,
    /// The previous unknown operation with an equal request.
    twin: Option<usize>,
}

/// A depth-first search with an explicit stack.
///
/// A dead end needs either another order of the completed operations or an unknown operation. Exhausting either kind
/// first is slow when the other is needed, so the search alternates between them.
pub(super) struct Search<'a, S: StateMachine> {
    entries: &'a [Operation<'a, S>],
    /// The completed operations, in the order of their invocation.
    completed: Vec<usize>,
    /// The unknown operations that may change the state, in the order of their invocation.
    unknown: Vec<Unknown>,
    /// Every configuration so far. The other fields refer to them by index.
    configurations: Vec<Configuration<S>>,
    /// For each frontier and state, the configurations whose used sets are minimal.
    visited: FxHashMap<(Rc<Frontier>, usize), Vec<usize>>,
    /// Every state so far, so that configurations share them. Its number spares `visited` the hash of a large state.
    states: FxHashMap<Rc<S>, usize>,
    /// The configurations to extend with completed operations.
    stack: Vec<usize>,
    /// The configurations to extend with unknown operations, by their first open operation: the furthest comes first.
    deferred: BinaryHeap<(usize, Reverse<usize>)>,
    /// The furthest operation that has been the first open one.
    stuck: usize,
    /// The step at which unknown operations get their next turn.
    next_unknown: u64,
    budget: u64,
    /// The estimated size of the configurations, and its limit.
    bytes: usize,
    max_bytes: usize,
    has_forgotten: bool,
    /// The steps taken so far.
    pub(super) steps: u64,
    /// An operation whose rejected responses are collected.
    pub(super) probe: Option<usize>,
    /// The responses that the specification gave to the probe instead of the recorded one, with repetitions.
    pub(super) rejected: Vec<S::Response>,
}

impl<'a, S: StateMachine> Search<'a, S> {
    /// Prepares a search. The completed operations among `entries` must be in the order of their completion.
    pub(super) fn new(entries: &'a [Operation<'a, S>], limits: Limits) -> Self {
        let mut invocations: Vec<usize> = (0..entries.len()).collect();
        invocations.sort_by_key(|&entry| entries[entry].invoked);

        let mut completed = Vec::new();
        let mut unknown = Vec::new();
        let mut latest_by_request = FxHashMap::default();
        for entry in invocations {
            let Operation { request, completion, .. } = entries[entry];
            if completion.is_some() {
                completed.push(entry);
            } else if !S::is_read_only(request) {
                let twin = latest_by_request.insert(request, unknown.len());
                unknown.push(Unknown { entry, twin });
            }
        }

        Self {
            entries,
            completed,
            unknown,
            configurations: Vec::new(),
            visited: FxHashMap::default(),
            states: FxHashMap::default(),
            stack: Vec::new(),
            deferred: BinaryHeap::new(),
            stuck: 0,
            next_unknown: MAX_STALLED_STEPS,
            budget: limits.steps,
            bytes: 0,
            max_bytes: limits.bytes,
            has_forgotten: false,
            steps: 0,
            probe: None,
            rejected: Vec::new(),
        }
    }

    /// Runs the search from the `initial` state.
    pub(super) fn run(&mut self, initial: &S) -> Outcome {
        self.run_until(initial, self.budget).unwrap_or(Outcome::Exhausted)
    }

    /// Starts or resumes the search, and returns `None` if it pauses after step `pause`. Pauses do not change the
    /// outcome.
    pub(super) fn run_until(&mut self, initial: &S, pause: u64) -> Option<Outcome> {
        if self.configurations.is_empty() {
            let start = self.admit(Frontier::default());
            self.visit(start, initial.clone(), Used::default(), None);
        }

        while self.steps <= self.budget {
            if self.steps > pause {
                return None;
            }

            if self.bytes > self.max_bytes && !self.forget_old_configurations() {
                break;
            }

            // Try unknown operations when the completed ones lead nowhere, or when their turn has come. The next turn
            // waits in proportion to the cost of this one.
            if (self.stack.is_empty() || self.steps >= self.next_unknown)
                && let Some((_, Reverse(id))) = self.deferred.pop()
            {
                let before = self.steps;
                self.place_unknown(id);
                self.next_unknown = self.steps + (self.steps - before) * COMPLETED_SHARE;
                continue;
            }

            // An empty stack means that nothing is deferred either, so every order has been tried.
            let Some(id) = self.stack.pop() else {
                return Some(if self.has_forgotten {
                    Outcome::Exhausted
                } else {
                    Outcome::Illegal { stuck: self.stuck }
                });
            };
            let Some(&first) = self.configurations[id].frontier.open.first() else {
                return Some(Outcome::Legal(self.order(id)));
            };

            // While the search gets further than ever before, the completed operations suffice, and the unknown ones
            // wait.
            if first > self.stuck {
                self.stuck = first;
                self.next_unknown = self.steps + MAX_STALLED_STEPS;
            }
            self.place_completed(id);
        }

        Some(Outcome::Exhausted)
    }

    /// Keeps only the recent configurations, and schedules them again. Returns false if that would not halve their number.
    fn forget_old_configurations(&mut self) -> bool {
        let horizon = self.stuck.saturating_sub(RETAINED_OPERATIONS);
        let is_recent =
            |it: &Configuration<S>| it.frontier.open.first().is_none_or(|first| *first >= horizon);
        if 2 * self.configurations.iter().filter(|it| is_recent(it)).count()
            > self.configurations.len()
        {
            return false;
        }

        let recent = Vec::from_iter(self.configurations.drain(..).filter(is_recent));
        self.visited.clear();
        self.states.clear();
        self.stack.clear();
        self.deferred.clear();
        self.bytes = 0;
        self.has_forgotten = true;

        for Configuration { frontier, state, used, .. } in recent {
            self.visit(frontier, S::clone(&state), used, None);
        }
        true
    }

    /// Opens every operation that no unplaced operation precedes.
    fn admit(&self, mut frontier: Frontier) -> Rc<Frontier> {
        // The candidates come in the order of their invocation, so all that follow one that is too late are too late.
        // `open` stays sorted by index, which is the order of completion.
        while let Some(&entry) = self.completed.get(frontier.next)
            && self.entries[entry].invoked <= self.deadline(&frontier)
        {
            frontier.open.insert(frontier.open.partition_point(|&open| open < entry), entry);
            frontier.next += 1;
        }
        Rc::new(frontier)
    }

    /// Returns the earliest completion among the open operations. No operation invoked after it can come next.
    fn deadline(&self, frontier: &Frontier) -> u64 {
        frontier.open.first().map_or(u64::MAX, |&entry| self.entries[entry].deadline())
    }

    /// Returns whether the budget is spent. One extension that far exceeds the memory spends it too.
    fn must_stop(&mut self) -> bool {
        if self.bytes.saturating_sub(self.max_bytes) > self.max_bytes / 4 {
            self.budget = 0;
        }
        self.steps > self.budget
    }

    /// Extends a configuration with each open operation whose response fits.
    fn place_completed(&mut self, id: usize) {
        let Configuration { frontier, state, .. } = &self.configurations[id];
        let frontier = Rc::clone(frontier);
        let state = Rc::clone(state);

        // Apply each open operation to a copy of the state, and keep those that give their recorded response.
        let mut fitting = Vec::new();
        let mut is_forced = false;
        // A read leaves its copy of the state unchanged, so the next operation can use that copy.
        let mut spare = None;
        for &entry in &frontier.open {
            let Operation { request, completion, .. } = self.entries[entry];
            let mut after = spare.take().unwrap_or_else(|| S::clone(&state));
            let fits = after.apply_and_compare(request, completion.map(|(_, recorded)| recorded));
            self.steps += 1;

            if fits {
                // A read that fits is the only choice worth trying. It changes nothing and no unplaced operation
                // precedes it, so it can move to this point in any legal order.
                is_forced = S::is_read_only(request);
                if is_forced {
                    fitting = vec![(entry, after)];
                    break;
                }
                fitting.push((entry, after));
                continue;
            }

            if self.probe == Some(entry) {
                self.rejected.push(S::clone(&state).apply(request));
            }
            spare = S::is_read_only(request).then_some(after);
        }

        // An unknown operation could come next as well. Most histories need few of them, so that is tried later.
        if !is_forced && !self.unknown.is_empty() {
            self.deferred.push((frontier.open[0], Reverse(id)));
        }

        // The likeliest operation goes on top of the stack: one that changes nothing, such as a failed compare-and-set, or
        // else the one that completed first.
        fitting.sort_by_key(|(_, after)| *after != *state);
        for (entry, after) in fitting.into_iter().rev() {
            if self.must_stop() {
                return;
            }

            let open = frontier.open.iter().copied().filter(|&open| open != entry).collect();
            let rest = self.admit(Frontier { open, next: frontier.next });
            let used = self.configurations[id].used.clone();
            self.visit(rest, after, used, Some(Origin { parent: id, entry }));
        }
    }

    /// Extends a configuration with each unknown operation that changes its state.
    fn place_unknown(&mut self, id: usize) {
        let Configuration { frontier, state, used, .. } = &self.configurations[id];
        let frontier = Rc::clone(frontier);
        let state = Rc::clone(state);
        let used = used.clone();
        let deadline = self.deadline(&frontier);

        for index in 0..self.unknown.len() {
            let Unknown { entry, twin } = self.unknown[index];
            // An operation that was invoked after an open one completed cannot come next, nor can any later one.
            if self.entries[entry].invoked > deadline || self.must_stop() {
                return;
            }
            // Of equal requests, only the earliest unused one is tried: it can go wherever a later one can.
            if used.contains(index) || twin.is_some_and(|twin| !used.contains(twin)) {
                continue;
            }

            // No response constrains the operation, so only its effect matters. If it has none, it is better left
            // unused. The frontier holds only completed operations, and stays as it is.
            let mut after = S::clone(&state);
            after.advance(self.entries[entry].request);
            self.steps += 1;
            if after != *state {
                let origin = Origin { parent: id, entry };
                self.visit(Rc::clone(&frontier), after, used.with(index), Some(origin));
            }
        }
    }

    /// Schedules a configuration, unless an earlier one can do all that it can.
    fn visit(&mut self, frontier: Rc<Frontier>, state: S, used: Used, origin: Option<Origin>) {
        let fresh = self.states.len();
        let shared = self.states.entry(Rc::new(state));
        let state = Rc::clone(shared.key());
        let number = *shared.or_insert(fresh);

        // Rivals have the same frontier and state, so they differ only in the unknown operations that they have used.
        let rivals = self.visited.entry((Rc::clone(&frontier), number)).or_default();
        // Long lists cost steps too, or the budget would bound neither time nor memory.
        let length = rivals.len() + frontier.open.len() + used.0.len() + self.unknown.len() / 64;
        self.steps += (length / 16) as u64;

        // Of two rivals, one that has used a subset of the other's unknown operations can continue in every way that
        // the other can. Without unknown operations, this is plain memoization.
        if rivals.iter().any(|&rival| self.configurations[rival].used.is_subset(&used)) {
            return;
        }
        rivals.retain(|&rival| !used.is_subset(&self.configurations[rival].used));

        rivals.push(self.configurations.len());
        self.stack.push(self.configurations.len());
        self.bytes +=
            CONFIGURATION_BYTES + size_of::<u64>() * (frontier.open.capacity() + used.0.capacity());
        self.configurations.push(Configuration { frontier, state, used, origin });
    }

    /// Returns the operations that led to a configuration, in order.
    fn order(&self, mut id: usize) -> Vec<usize> {
        let mut order = Vec::new();
        while let Some(Origin { parent, entry }) = self.configurations[id].origin {
            order.push(entry);
            id = parent;
        }
        order.reverse();
        order
    }
}
