//! `flaky --replay`: prints the result of one saved failure.

use std::path::Path;

use harness::interrupt::{self, Signal};
use serde::Serialize;

use super::phrases;
use crate::{
    cli::{debugger::Debugger, exec::printer::remark},
    flaky::{
        Finding,
        replay::{Replay, Replayed, replay},
    },
    text::{print, shell_word},
};

#[derive(Serialize)]
struct Document<'a> {
    name: &'a str,
    result: &'a str,
    finding: Option<&'a Finding>,
}

/// Returns the exit code.
pub(super) fn run(path: &Path, is_json: bool, debugger: &Debugger) -> Result<u8, String> {
    if is_json && debugger.is_wanted() {
        return Err("--gdb cannot be used with --json".into());
    }
    debugger.check()?;

    let mut replay = replay(path, debugger.is_wanted(), &remark)?;
    let (result, finding, code) = match &replay.result {
        Replayed::Repeats(finding) => ("repeats", Some(finding), 1),
        Replayed::FailsOtherwise(finding) => ("fails_otherwise", Some(finding), 1),
        Replayed::Passes => ("passes", None, 0),
        Replayed::Interrupted => {
            ("interrupted", None, interrupt::received().map_or(2, Signal::exit_code))
        }
    };

    let output = if is_json {
        serde_json::to_string_pretty(&Document { name: &replay.name, result, finding })
            .map_err(|error| format!("cannot write JSON: {error}"))?
    } else {
        text(&replay)
    };
    print(&output)?;

    if let Some(recorded) = replay.recorded.take() {
        recorded.debug(debugger.request())?;
    }
    Ok(code)
}

fn text(replay: &Replay) -> String {
    let name = phrases::name(&replay.name);
    let with_evidence = |heading: String, finding| {
        [vec![heading], phrases::evidence(finding)].concat().join("\n  ")
    };

    match &replay.result {
        Replayed::Repeats(finding) => {
            let summary = phrases::line(&finding.summary);
            with_evidence(format!("FLAKY  {name}  {}  {summary}", finding.cause), finding)
        }
        Replayed::FailsOtherwise(finding) => {
            with_evidence(format!("FAILED  {name}  but not as it was saved"), finding)
        }
        Replayed::Passes => format!(
            "PASSED  {name}  passes the saved run\n\
             Any edit can change a run. To check a fix, add this to the command that found it: --test {}",
            shell_word(name.as_ref())
        ),
        Replayed::Interrupted => "INTERRUPTED, so there is no verdict".into(),
    }
}
