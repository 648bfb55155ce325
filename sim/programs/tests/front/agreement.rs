//! Generated suites, under their native runners and under `flaky`. The generator is the package `tests/agreement`.

use std::{num::NonZero, process::Command, thread};

use super::command::can_run;
use crate::skip;

const PACKAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests");
/// The directory in which the generator installs Mocha, Jest and Vitest.
const TOOLS: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/agreement");
/// The generator's exit code if a tool is missing.
const UNAVAILABLE: i32 = 2;

const CHEAP_RUNNERS: [&str; 8] =
    ["cargo", "nextest", "go", "pytest", "unittest", "node", "mocha", "ctest"];
const COSTLY_RUNNERS: [&str; 3] = ["jest", "vitest", "junit"];

/// Compares `count` suites of each runner, and returns the reports of those that differ.
///
/// Each runner has its own process, so that a missing tool skips only that runner.
fn differences(runners: &[&str], count: u32) -> String {
    let jobs = thread::available_parallelism().map_or(1, NonZero::get);
    let mut differences = String::new();

    for runner in runners {
        let output = Command::new("python3")
            .args(["-B", "-m", "agreement", env!("CARGO_BIN_EXE_orrery-sim"), runner])
            .args(["--count", &count.to_string(), "--jobs", &jobs.to_string(), "--tools", TOOLS])
            .current_dir(PACKAGES)
            .output()
            .unwrap();
        let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();

        if output.status.code() == Some(UNAVAILABLE) {
            skip(report.trim());
        } else if !output.status.success() {
            differences.push_str(&report);
        }
    }
    differences
}

#[test]
#[ignore = "installs Mocha, Jest and Vitest; run by `cargo verify --all`"]
fn few_suites_agree_with_their_native_runs() {
    if !can_run(&["python3"]) {
        return;
    }
    let report = [differences(&CHEAP_RUNNERS, 2), differences(&COSTLY_RUNNERS, 1)].concat();
    assert!(report.is_empty(), "{report}");
}

#[test]
#[ignore = "runs 2,200 suites twice; run by `cargo verify --long`"]
fn all_suites_agree_with_their_native_runs() {
    if !can_run(&["python3"]) {
        return;
    }
    let report = [differences(&CHEAP_RUNNERS, 200), differences(&COSTLY_RUNNERS, 200)].concat();
    assert!(report.is_empty(), "{report}");
}
