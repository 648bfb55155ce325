//! `flaky`: prints the verdict on every test of a suite.

mod arguments;

use std::process::ExitCode;

use harness::interrupt;

pub(super) use self::arguments::Flaky;
use super::exec::printer::remark;
use crate::{
    flaky::{
        Verdict,
        options::Meter,
        replay::{Replayed, replay},
        search::search,
    },
    text::print,
};

pub(super) fn run(arguments: &Flaky) -> Result<ExitCode, String> {
    let _signals = interrupt::catch_signals();
    if let Some(path) = &arguments.replay {
        let replay = replay(path, &remark)?;
        let (Replayed::Repeats(finding) | Replayed::FailsOtherwise(finding)) = replay.result else {
            return print(&format!("{} passes", replay.name)).map(|()| ExitCode::SUCCESS);
        };
        print(&format!("FLAKY {} {}\n{}", replay.name, finding.cause, finding.message))?;
        return Ok(ExitCode::FAILURE);
    }

    let report = search(&arguments.options(), &remark, &Meter::default())?;
    if arguments.json {
        print(&serde_json::to_string(&report).expect("a report is plain data"))?;
    } else {
        let focused = report.tests.iter().filter(|test| test.is_focused).count();
        print(&format!(
            "{} tests, {focused} focused; {} runs {:?} {:?}",
            report.tests.len(),
            report.runs,
            report.errors,
            report.not_checked
        ))?;
        for test in &report.tests {
            for finding in &test.findings {
                let first = finding.message.lines().next().unwrap_or_default();
                print(&format!(
                    "{:?} {} {} {:?} {}",
                    test.verdict, test.name, finding.cause, test.rate, finding.summary
                ))?;
                print(&format!(
                    "{}\n  {first} {:?} {:?}",
                    finding.details.join("\n"),
                    finding.place,
                    finding.file
                ))?;
            }
        }
    }

    let has = |verdict| report.tests.iter().any(|test| test.verdict == verdict);
    Ok(if has(Verdict::Flaky) {
        1
    } else if has(Verdict::Passed) {
        0
    } else {
        2
    }
    .into())
}
