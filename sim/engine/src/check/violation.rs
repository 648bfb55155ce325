//! Property violations.

use std::fmt;

/// A violation of a property or invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the property.
    pub property: &'static str,
    /// A description of the violation.
    pub what: String,
    /// The key involved, if any.
    pub key: Option<String>,
    /// The operations that demonstrate the violation, as indices into the history.
    pub operations: Vec<usize>,
    /// The names of other properties that the run violated.
    pub also: Vec<&'static str>,
}

impl Violation {
    /// Creates a violation of `property` with the description `what`.
    pub fn new(property: impl Into<&'static str>, what: impl Into<String>) -> Self {
        Self {
            property: property.into(),
            what: what.into(),
            key: None,
            operations: Vec::new(),
            also: Vec::new(),
        }
    }

    /// Sets the key involved.
    pub fn about(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets the key involved, and the operations that demonstrate the violation.
    pub fn shown_by(mut self, key: impl Into<String>, operations: &[usize]) -> Self {
        self.key = Some(key.into());
        self.operations = operations.to_vec();
        self
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.property, self.what)?;
        let key = self.key.as_ref().filter(|key| !key.is_empty());
        if let Some(key) = key {
            write!(f, " (key {key:?})")?;
        }
        if self.also.is_empty() {
            return Ok(());
        }

        let is_sentence = key.is_none() && self.what.ends_with('.');
        let also = if is_sentence { " Also" } else { "; also" };
        write!(f, "{also} violated: {}", self.also.join(", "))
    }
}
