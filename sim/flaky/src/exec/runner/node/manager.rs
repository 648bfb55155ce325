//! A package manager whose runner is not known. Its command counts as one test.

use super::{builtin, common, jest, mocha, vitest};
use crate::exec::runner::interface::Runner;

pub(in crate::exec::runner) struct Manager;

pub(in crate::exec::runner) fn matches(name: &str, _arguments: &[String]) -> bool {
    matches!(name, "npm" | "npx" | "pnpm" | "yarn")
}

impl Runner for Manager {
    fn name(&self) -> &'static str {
        "package script"
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        common::variables()
    }

    fn tests_in(&self, line: &str) -> Option<i64> {
        common::tests_in(line)
    }

    fn failure_in(&self, line: &str) -> Option<String> {
        let readers =
            [builtin::failure_in, jest::failure_in, mocha::failure_in, vitest::failure_in];
        readers.iter().find_map(|failure_in| failure_in(line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_has_no_time_or_count() {
        for (line, failure) in [
            ("not ok 12 - adds (twice)", Some("adds (twice)")),
            ("not ok 3 - later # TODO", None),
            ("✖ adds (twice) (1.25ms)", Some("adds (twice)")),
            ("✖ failing tests:", None),
            ("2) adds:", Some("adds")),
            ("at f (a.js:1:2) x", None),
            ("● sum › adds", Some("sum › adds")),
            ("● Console", None),
            ("FAIL  a.test.js > sum > adds", Some("a.test.js > sum > adds")),
            ("FAIL  a.test.js (5.1 s)", None),
        ] {
            assert_eq!(Manager.failure_in(line).as_deref(), failure, "{line}");
        }
    }
}
