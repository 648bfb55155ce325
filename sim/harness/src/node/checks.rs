//! The checks that both engines apply to a node: the user's invariants, and linearizability.

use std::sync::Arc;

use derive_where::derive_where;

use super::interface::Node;
use crate::check::{
    linearizability::{self, DEFAULT_BUDGET, Entry, Verdict},
    violation::Violation,
};

/// The property that a history violates if the specification cannot explain it.
pub(crate) const LINEARIZABILITY: &str = "linearizability";
/// Reported if the checker ran out of its budget, so that an unchecked history never counts as a pass.
const UNDECIDED: &str = "linearizability undecided";

/// A named predicate of the running nodes.
pub(crate) type Predicate<N> = (&'static str, Arc<dyn Fn(&[&N]) -> bool + Send + Sync>);

/// The configured checks, with the other options that belong to the test and not to a scenario file.
#[derive_where(Clone)]
pub(crate) struct Checks<N> {
    pub(crate) always: Vec<Predicate<N>>,
    pub(crate) sometimes: Vec<Predicate<N>>,
    /// The checker's budget. `None` turns the check off.
    pub(crate) linearizability: Option<u64>,
    /// The time limit for each final request, in microseconds. `None` turns the check off.
    pub(crate) liveness_us: Option<u64>,
    pub(crate) every_node_serves: bool,
    pub(crate) max_steps: u64,
    /// The smallest cluster that shrinking may try.
    pub(crate) min_nodes: u32,
    /// The flags that the nodes can read.
    pub(crate) flags: Vec<&'static str>,
}

impl<N> Default for Checks<N> {
    fn default() -> Self {
        Self {
            always: Vec::new(),
            sometimes: Vec::new(),
            linearizability: Some(DEFAULT_BUDGET),
            liveness_us: Some(30_000_000),
            every_node_serves: false,
            max_steps: 500_000,
            min_nodes: 3,
            flags: Vec::new(),
        }
    }
}

impl<N: Node> Checks<N> {
    /// Returns the name of the first invariant that the running nodes violate.
    pub(crate) fn violated_invariant(&self, nodes: &[&N]) -> Option<&'static str> {
        self.always.iter().find(|(_, holds)| !holds(nodes)).map(|(name, _)| *name)
    }

    /// Checks a history. `numbers` holds each entry's operation number, by which the violation refers to it.
    pub(crate) fn check_history(
        &self,
        history: &[Entry<'_, N::Spec>],
        numbers: &[usize],
    ) -> Result<(), Violation> {
        let Some(budget) = self.linearizability else { return Ok(()) };
        match linearizability::check(history, budget) {
            Verdict::Linearizable => Ok(()),
            Verdict::Violation { key, window, explanation } => {
                let operations: Vec<usize> = window.iter().map(|index| numbers[*index]).collect();
                Err(Violation::new(LINEARIZABILITY, explanation).shown_by(key, &operations))
            }
            Verdict::Undecided { key } => {
                let message = format!(
                    "the checker took {budget} steps without a verdict; use fewer clients or operations, or raise \
                     `linearizability_budget`"
                );
                Err(Violation::new(UNDECIDED, message).about(key))
            }
        }
    }
}
