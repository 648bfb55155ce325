//! Paths through models.

use crate::world::{Action, ModelState};

/// A path through a model.
pub struct ModelPath {
    /// The property of which the path is an example or counterexample.
    pub property: &'static str,
    /// The actions, in order.
    pub actions: Vec<Action>,
    /// The final state.
    pub last: ModelState,
}
