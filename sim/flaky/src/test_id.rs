//! The owner of a result: one test, or the program that has it.

use serde::{Deserialize, Serialize};

/// The text of [`TestId::Whole`] in a file and in a report.
const WHOLE_TEXT: &str = "(outside any test)";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) enum TestId {
    /// The program itself, which has the failures that belong to no test. One without single tests has only this.
    Whole,
    /// The test that its runner knows by this name.
    Single(String),
}

impl TestId {
    pub(crate) fn single(name: &str) -> Self {
        Self::Single(name.into())
    }

    /// Returns the name by which its runner can select it.
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            Self::Whole => None,
            Self::Single(name) => Some(name),
        }
    }

    /// Returns the text that stands for it in a file, in a report, and in the derivation of a seed.
    pub(crate) fn text(&self) -> &str {
        self.name().unwrap_or(WHOLE_TEXT)
    }

    pub(crate) fn renamed(&self, rename: impl Fn(&str) -> String) -> Self {
        self.name().map_or(Self::Whole, |name| Self::Single(rename(name)))
    }
}

impl From<String> for TestId {
    fn from(text: String) -> Self {
        if text == WHOLE_TEXT { Self::Whole } else { Self::Single(text) }
    }
}

impl From<TestId> for String {
    fn from(test: TestId) -> Self {
        test.text().into()
    }
}
