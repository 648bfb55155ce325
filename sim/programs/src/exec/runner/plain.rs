//! A command that is not a known runner.

use super::interface::Runner;

pub(crate) struct Plain {
    /// The JUnit file that it writes. Without one, it counts as one test.
    pub(crate) junit_path: Option<String>,
}

impl Runner for Plain {
    fn name(&self) -> &'static str {
        "command"
    }
}
