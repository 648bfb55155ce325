//! Jest, with its default runner jest-circus.

use std::thread;

use serde_json::json;

use super::common::{self, Unwanted, has_option, plug_in, start_of};
use crate::exec::runner::{
    interface::{Abilities, Instrumentation, Invocation, Runner, Selection, Tests},
    report::Mention,
};

const PLUG_INS: [(&str, &str); 3] = [
    ("jest.cjs", include_str!("jest.cjs")),
    ("jest_files.cjs", include_str!("jest_files.cjs")),
    ("jest_workers.cjs", include_str!("jest_workers.cjs")),
];

const UNWANTED: Unwanted = Unwanted {
    switches: &[
        "--bail",
        "--collectCoverage",
        "--coverage",
        "--onlyFailures",
        "--watch",
        "--watchAll",
        "--watchman",
        "-b",
        "-f",
    ],
    with_value: &["--shard", "--testRunner", "--testSequencer"],
};
const WORKERS: Unwanted =
    Unwanted { switches: &["--runInBand", "-i"], with_value: &["--maxWorkers", "-w"] };

pub(in crate::exec::runner) struct Jest;

pub(in crate::exec::runner) fn matches(name: &str, arguments: &[String]) -> bool {
    start_of("jest", name, arguments).is_some()
}

/// Reads the heading of a failure, such as `● suite › name`.
pub(super) fn failure_in(line: &str) -> Option<String> {
    line.strip_prefix("● ").filter(|name| *name != "Console").map(String::from)
}

impl Runner for Jest {
    fn name(&self) -> &'static str {
        "jest"
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        common::variables()
    }

    fn mention_in(&self, line: &str) -> Option<Mention> {
        common::mention_in(line, &[failure_in])
    }

    fn abilities(&self, invocation: &Invocation) -> Abilities {
        common::abilities(!has_option(invocation, WORKERS.switches))
    }

    fn instrument(
        &self,
        invocation: &Invocation,
        selection: &Selection,
    ) -> Option<Instrumentation> {
        let start = start_of("jest", &invocation.program, &invocation.arguments)?;

        // These override the user's configuration file.
        let mut additions =
            Vec::from(["--bail=0", "--coverage=false", "--watchman=false"].map(String::from));
        additions.push(plug_in("--testRunner", "jest.cjs"));
        additions.push(plug_in("--testSequencer", "jest_files.cjs"));

        let mut arguments = UNWANTED.replace(&invocation.arguments, start, additions);
        if selection.tests == Tests::List {
            // With workers, a file that crashes as it loads does not cut the list short.
            arguments = WORKERS.replace(&arguments, start, vec!["--maxWorkers=2".into()]);
        } else if !selection.side_by_side {
            arguments = WORKERS.replace(&arguments, start, vec!["--runInBand".into()]);
        }

        // From these, the plug-in learns whether the user's own command has workers.
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let command = json!({"arguments": invocation.arguments[start..], "cores": cores});

        let mut instrumentation =
            common::instrumentation(arguments, &PLUG_INS, selection.to_json());
        instrumentation.files.push(("command.json", command.to_string().into_bytes()));
        Some(instrumentation)
    }
}
