//! The failures that a test names, so that its search goes on past them.

use super::violation::Violation;

/// The prefix under which a tally counts the runs that have had one.
pub const KNOWN_FAILURE: &str = "known failure ";

#[derive(Clone, Debug)]
pub struct KnownFailure {
    pub property: String,
    /// A part of its message.
    pub text: String,
}

impl KnownFailure {
    pub fn matches(&self, violation: &Violation) -> bool {
        violation.property == self.property && violation.what.contains(&self.text)
    }

    pub fn counter(&self) -> String {
        let text =
            if self.text.is_empty() { String::new() } else { format!(" with {:?}", self.text) };
        format!("{KNOWN_FAILURE}{:?}{text}", self.property)
    }
}
