//! Vitest.

use super::common::{self, Unwanted, plug_in, start_of};
use crate::exec::runner::{
    interface::{Abilities, Instrumentation, Invocation, Runner, Selection},
    report::Mention,
};

const PLUG_INS: [(&str, &str); 2] = [
    ("vitest.mjs", include_str!("vitest.mjs")),
    ("vitest_runner.mjs", include_str!("vitest_runner.mjs")),
];

const UNWANTED: Unwanted = Unwanted {
    switches: &["--coverage", "--run", "--ui", "--watch", "-w"],
    with_value: &["--bail", "--reporter", "--shard"],
};
const PARALLELISM: Unwanted = Unwanted { switches: &["--fileParallelism"], with_value: &[] };
/// The subcommands that run no tests.
const OTHER_COMMANDS: [&str; 3] = ["bench", "init", "list"];

pub(in crate::exec::runner) struct Vitest;

pub(in crate::exec::runner) fn matches(name: &str, arguments: &[String]) -> bool {
    start_of("vitest", name, arguments).is_some()
}

/// Reads the heading of a failure, such as `FAIL  a.test.js > suite > name`. Jest has such a line for a file, with a time.
pub(super) fn failure_in(line: &str) -> Option<String> {
    line.strip_prefix("FAIL  ")
        .filter(|name| name.contains(" > ") || name.ends_with(']'))
        .map(String::from)
}

/// Returns the index of its first argument, if the command runs tests.
fn start_of_tests(invocation: &Invocation) -> Option<usize> {
    let start = start_of("vitest", &invocation.program, &invocation.arguments)?;
    let is_other =
        invocation.arguments.get(start).is_some_and(|word| OTHER_COMMANDS.contains(&word.as_str()));
    (!is_other).then_some(start)
}

impl Runner for Vitest {
    fn name(&self) -> &'static str {
        "vitest"
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        common::variables()
    }

    fn mention_in(&self, line: &str) -> Option<Mention> {
        common::mention_in(line, &[failure_in])
    }

    fn abilities(&self, invocation: &Invocation) -> Abilities {
        start_of_tests(invocation).map(|_| common::abilities(true)).unwrap_or_default()
    }

    fn instrument(
        &self,
        invocation: &Invocation,
        selection: &Selection,
    ) -> Option<Instrumentation> {
        let start = start_of_tests(invocation)?;

        // These override the user's configuration file.
        let mut additions = Vec::from(["--run", "--coverage.enabled=false"].map(String::from));
        additions.push(plug_in("--reporter", "vitest.mjs"));

        let mut arguments = UNWANTED.replace(&invocation.arguments, start, additions);
        if !selection.side_by_side {
            arguments =
                PARALLELISM.replace(&arguments, start, vec!["--no-file-parallelism".into()]);
        }
        Some(common::instrumentation(arguments, &PLUG_INS, selection.to_json()))
    }
}
