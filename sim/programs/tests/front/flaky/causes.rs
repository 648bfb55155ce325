//! The search and its experiments, on commands that count as one test.

use serde_json::Value;

use super::{assert_failures_repeat, findings};
use crate::front::command::{Directory, can_run};

/// Searches a script, checks that it has one finding with this cause, which repeats, and returns that.
fn only_finding(script: &str, flags: &str, cause: &str) -> Value {
    let directory = Directory::new();
    directory.write("test.sh", script);
    let report = directory.run(&format!("flaky --json {flags} -- sh test.sh")).exits_with(1).json();

    assert_eq!(findings(&report), [format!("sh test.sh: {cause}")], "{report:#}");
    assert_failures_repeat(&directory, &report);
    report["tests"][0]["findings"][0].clone()
}

#[test]
fn flaky_wait_has_its_margin() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let finding = only_finding("echo > done & sleep 0.7; test -e done", "--seeds 60", "wait");

    let margin_us = finding["margin_us"].as_u64().unwrap();
    assert!((690_000..720_000).contains(&margin_us), "{finding:#}");
}
