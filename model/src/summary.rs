//! The result of exploring a model of any kind, as `cargo model` prints it.

/// A path to a violation.
pub struct Counterexample {
    /// The violated property.
    pub property: &'static str,
    /// The number of actions.
    pub steps: usize,
    /// The name of the scenario file that `--write` gives it.
    pub file: Option<String>,
    /// The reason why it has none.
    pub no_file: Option<String>,
    /// The actions as text, followed by any explanation of the violation.
    pub story: Vec<String>,
}

/// The result of an exploration.
pub struct Summary {
    /// The model's name.
    pub name: &'static str,
    /// Its description.
    pub about: &'static str,
    /// Distinct states.
    pub states: usize,
    /// The expected number of states.
    pub pinned: usize,
    /// Maximum depth reached.
    pub depth: usize,
    /// Elapsed wall-clock time.
    pub seconds: f64,
    /// Whether every state was visited.
    pub is_complete: bool,
    /// The violated properties.
    pub violated: Vec<Counterexample>,
    /// Reachability properties that were satisfied.
    pub seen: Vec<&'static str>,
    /// Reachability properties that were never satisfied, and enabled actions that never had an effect.
    pub impossible: Vec<&'static str>,
}

impl Summary {
    /// Returns whether exploration completed with the expected state count, no property was violated, and every
    /// reachability property was satisfied.
    pub fn holds(&self) -> bool {
        self.is_complete
            && self.states == self.pinned
            && self.violated.is_empty()
            && self.impossible.is_empty()
    }
}
