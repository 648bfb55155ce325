//! The package managers and the test runners of Node.js.

use super::interface::{Runner, number_of, words_of};

pub(super) struct Node;

pub(super) fn matches(name: &str, arguments: &[String]) -> bool {
    match name {
        "npm" | "npx" | "pnpm" | "yarn" | "jest" | "mocha" | "vitest" => true,
        "node" => arguments.iter().any(|word| word == "--test"),
        _ => false,
    }
}

impl Runner for Node {
    fn name(&self) -> &'static str {
        "node"
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        vec![("npm_config_update_notifier", "false".into())]
    }

    fn tests_in(&self, line: &str) -> Option<i64> {
        let words = words_of(line);

        // These are the summaries of Node's own runner and of TAP, of Mocha, and of Jest and Vitest.
        match words[..] {
            ["#" | "ℹ", "pass", passed] | [passed, "passing", _] => number_of(passed),
            ["Tests:" | "Tests", ..] if words.contains(&"passed") => Some(1),
            ["Tests:" | "Tests", _, "skipped", ..] => Some(0),
            ["No", "tests", "found", ..] | ["No", "test", "files", "found", ..] => Some(0),
            _ => None,
        }
    }
}
