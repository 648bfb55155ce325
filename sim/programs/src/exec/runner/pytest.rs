//! pytest.

use super::{
    interface::{NO_TEST, Runner, number_of, words_of},
    python,
};
use crate::exec::outcome::Ending;

pub(super) struct Pytest;

pub(super) fn matches(name: &str, arguments: &[String]) -> bool {
    matches!(name, "pytest" | "pytest-3" | "py.test")
        || python::runs_module(name, arguments, "pytest")
}

impl Runner for Pytest {
    fn name(&self) -> &'static str {
        "pytest"
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        python::variables()
    }

    fn tests_in(&self, line: &str) -> Option<i64> {
        let words = words_of(line);
        let has = |outcomes: &[&str]| words.iter().any(|word| outcomes.contains(word));
        number_of(words.first()?).filter(|_| has(&["in"]))?;

        if has(&["passed", "xfailed", "xpassed"]) {
            Some(1)
        } else {
            has(&["collected", "skipped"]).then_some(0)
        }
    }

    fn obstacle(&self, ending: &Ending) -> Option<&'static str> {
        match ending {
            Ending::Exited(2) => Some("pytest could not collect its tests, or was interrupted"),
            Ending::Exited(4) => Some("pytest has rejected its arguments or its configuration"),
            Ending::Exited(5) => Some(NO_TEST),
            _ => None,
        }
    }
}
