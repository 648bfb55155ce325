//! `flaky --replay`: prints the result of one saved failure.

use std::path::Path;

use harness::{Conclusion, interrupt, low_level::text::count};
use serde::Serialize;
use sim_image::text::{file_name, print};

use super::{outputs::Outputs, phrases, progress};
use crate::{
    Finding,
    cli::debugger::Debugger,
    options::Options,
    replay::{Replay, Replayed, replay},
};

#[derive(Serialize)]
struct ReplayDocument<'a> {
    verdict: &'static str,
    name: &'a str,
    result: &'a str,
    finding: Option<&'a Finding>,
    reason: Option<&'a str>,
}

pub(super) fn run(
    path: &Path,
    options: &Options,
    outputs: &Outputs,
    debugger: &Debugger,
) -> Result<Conclusion, String> {
    if outputs.is_json && debugger.is_wanted() {
        return Err("--gdb cannot be used with --json".into());
    }
    debugger.check()?;

    let mut replay = progress::show(outputs.is_json, |remarks, meter| {
        replay(path, options, debugger.is_wanted(), remarks, meter)
    })?;
    let (result, finding) = match &replay.result {
        Replayed::Repeats(finding) => ("repeats", Some(finding)),
        Replayed::FailsOtherwise(finding) => ("fails_otherwise", Some(finding)),
        Replayed::FoundAgain(finding) => ("found_again", Some(finding)),
        Replayed::Passes(_) => ("passes", None),
        Replayed::NoVerdict(_) => ("no_verdict", None),
        Replayed::Interrupted => ("interrupted", None),
    };
    let has_passed = matches!(replay.result, Replayed::Passes(_));
    let signal = interrupt::received().filter(|_| !has_passed);
    let conclusion = Conclusion::of(finding.is_some(), has_passed, signal);

    let output = if outputs.is_json {
        let reason = match &replay.result {
            Replayed::NoVerdict(reason) => Some(reason.as_str()),
            _ => None,
        };
        let document = ReplayDocument {
            verdict: conclusion.name(),
            name: &replay.name,
            result,
            finding,
            reason,
        };
        serde_json::to_string_pretty(&document)
            .map_err(|error| format!("cannot write JSON: {error}"))?
    } else {
        text(&replay)
    };
    print(&output)?;

    if let Some(recorded) = replay.recorded.take() {
        recorded.debug(debugger.request())?;
    }
    Ok(conclusion)
}

fn text(replay: &Replay) -> String {
    let name = phrases::name(&replay.name);
    let with_evidence = |heading: String, finding| {
        [vec![heading], phrases::evidence(finding)].concat().join("\n  ")
    };
    let flaky = |finding: &'_ Finding| {
        format!("FLAKY  {name}  {}  {}", finding.cause, phrases::summary(finding))
    };

    match &replay.result {
        Replayed::Repeats(finding) => with_evidence(flaky(finding), finding),
        Replayed::FailsOtherwise(finding) => {
            with_evidence(format!("FAILED  {name}  but not as it was saved"), finding)
        }
        Replayed::FoundAgain(finding) => {
            let file = finding.file.as_deref().map(|file| format!(", in {}", file_name(file)));
            let evidence = with_evidence(flaky(finding), finding);
            format!(
                "{evidence}\nThe saved run passes, but another fails{}",
                file.unwrap_or_default()
            )
        }
        Replayed::Passes(runs) => {
            format!("PASSED  {name}  passes the saved run, and {}", count(*runs, "more run"))
        }
        Replayed::NoVerdict(reason) => {
            format!("NO VERDICT  {name}  passes the saved run, but {reason}")
        }
        Replayed::Interrupted => "INTERRUPTED, so there is no verdict".into(),
    }
}
