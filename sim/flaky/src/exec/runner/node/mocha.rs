//! Mocha.
//!
//! Every run loads all files, since any of them may declare hooks for all tests. Its parallel mode is turned off.

use super::common::{self, Unwanted, plug_in, start_of};
use crate::exec::runner::{
    interface::{Abilities, Instrumentation, Invocation, Runner, Selection, number_of},
    report::Mention,
};

const PLUG_INS: [(&str, &str); 1] = [("mocha.cjs", include_str!("mocha.cjs"))];

const UNWANTED: Unwanted = Unwanted {
    switches: &["--bail", "--parallel", "--watch", "-b", "-p", "-w"],
    with_value: &["--jobs", "--reporter", "-R", "-j"],
};

pub(in crate::exec::runner) struct Mocha;

pub(in crate::exec::runner) fn matches(name: &str, arguments: &[String]) -> bool {
    start_of("mocha", name, arguments).is_some()
}

/// Reads a line such as `1) name`, or one of TAP.
pub(super) fn failure_in(line: &str) -> Option<String> {
    match line.split_once(") ") {
        Some((number, name)) if number_of(number).is_some() => {
            Some(name.trim_end_matches(':').into())
        }
        _ => common::tap_failure_in(line),
    }
}

impl Runner for Mocha {
    fn name(&self) -> &'static str {
        "mocha"
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        common::variables()
    }

    fn mention_in(&self, line: &str) -> Option<Mention> {
        common::mention_in(line, &[failure_in])
    }

    fn abilities(&self, _invocation: &Invocation) -> Abilities {
        common::abilities(false)
    }

    fn instrument(
        &self,
        invocation: &Invocation,
        selection: &Selection,
    ) -> Option<Instrumentation> {
        let start = start_of("mocha", &invocation.program, &invocation.arguments)?;

        // These override the user's configuration file.
        let mut additions =
            Vec::from(["--no-bail", "--no-parallel", "--no-watch"].map(String::from));
        additions.push(plug_in("--reporter", "mocha.cjs"));

        // Mocha ends its workers, whatever their tests have left open.
        if invocation.arguments[start..].iter().any(|word| word == "--parallel" || word == "-p") {
            additions.push("--exit".into());
        }

        let arguments = UNWANTED.replace(&invocation.arguments, start, additions);
        Some(common::instrumentation(arguments, &PLUG_INS, selection.to_json()))
    }
}
