//! What the check of a history finds.

use std::fmt;

use crate::util::sort;

/// A flaw in a history, with the few operations that show it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Anomaly {
    /// The name, such as `"G1a"`. It is the property of the failure, and shrinking keeps it.
    pub name: &'static str,
    /// The explanation, which refers to an operation as `op` and its index.
    pub explanation: String,
    /// The operations at fault, as ascending indices into the history.
    pub operations: Vec<usize>,
    /// The cycle of dependencies among them, in order, if the anomaly is one. A report draws it.
    pub cycle: Vec<Dependency>,
}

impl Anomaly {
    /// Creates an anomaly that names no operation.
    pub fn new(name: &'static str, explanation: impl Into<String>) -> Self {
        Self { name, explanation: explanation.into(), operations: Vec::new(), cycle: Vec::new() }
    }

    /// Adds operations at fault, by their indices in the history. A story marks them.
    #[must_use]
    pub fn with_operations(mut self, operations: impl IntoIterator<Item = usize>) -> Self {
        self.operations.extend(operations);
        sort::ascending(&mut self.operations);
        self.operations.dedup();
        self
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.explanation)
    }
}

impl std::error::Error for Anomaly {}

/// The need for one operation to precede another.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Dependency {
    /// The index of the operation that must come first.
    pub from: usize,
    /// The index of the operation that must follow.
    pub to: usize,
    /// The short name of the reason, such as `"wr"` for a read of the first one's write.
    pub kind: &'static str,
}
