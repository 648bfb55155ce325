//! Action coverage: every kind of action that a model enables must have an effect in some state. Otherwise the model
//! claims a fault or a mechanism that it never exercises.

use std::{
    fmt::Display,
    sync::atomic::{AtomicU64, Ordering},
};

/// The indices, below 64, of the kinds of action that have had an effect. The set belongs to the model and not to its
/// states, so it adds no states.
#[derive(Default)]
pub(crate) struct Reached(AtomicU64);

impl Reached {
    pub(crate) fn contains(&self, kind: usize) -> bool {
        self.0.load(Ordering::Relaxed) & (1 << kind) != 0
    }

    pub(crate) fn insert(&self, kind: usize) {
        self.0.fetch_or(1 << kind, Ordering::Relaxed);
    }
}

/// A copy of a model starts unexplored.
impl Clone for Reached {
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// Returns the name of an action's failed assertion. It is leaked, because results list it among the static names of
/// properties.
pub(crate) fn assertion_name(action: impl Display) -> &'static str {
    format!("action with an effect: {action}").leak()
}
