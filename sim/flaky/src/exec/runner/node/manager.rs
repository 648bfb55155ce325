//! A package manager whose runner is not known. Its command counts as one test.

use super::{builtin, common, jest, mocha, vitest};
use crate::exec::runner::{interface::Runner, report::Mention};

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

    fn mention_in(&self, line: &str) -> Option<Mention> {
        let failure_readers =
            [builtin::failure_in, jest::failure_in, mocha::failure_in, vitest::failure_in];
        common::mention_in(line, &failure_readers)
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
            let expected = failure.map(|test| Mention::FailedTest(test.into()));
            assert_eq!(Manager.mention_in(line), expected, "{line}");
        }
    }
}
