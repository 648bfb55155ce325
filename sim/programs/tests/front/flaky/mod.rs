//! `orrery-sim flaky`.
#![cfg(unix)]

mod causes;
mod compiled;
mod ctest;
mod doc_tests;
mod junit;
mod node;
mod outputs;
mod package_scripts;
mod python;
mod starts;
mod verdicts;

use serde_json::Value;

use super::command::{Directory, Output};

/// Returns `NAME: CAUSE` for each finding of a flaky test in a report, and `NAME: broken` for each broken test, sorted.
fn findings(report: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    for test in report["tests"].as_array().unwrap() {
        for finding in test["findings"].as_array().unwrap() {
            let kind =
                if test["verdict"] == "flaky" { &finding["cause"] } else { &test["verdict"] };
            lines.push(format!("{}: {}", test["name"].as_str().unwrap(), kind.as_str().unwrap()));
        }
    }
    lines.sort();
    lines
}

/// Returns `NAME: VERDICT` for each single test in a report, sorted.
fn verdicts(report: &Value) -> Vec<String> {
    let tests = report["tests"].as_array().unwrap().iter();
    let mut lines: Vec<_> = tests
        .map(|test| (test["name"].as_str().unwrap(), test["verdict"].as_str().unwrap()))
        .filter(|(name, _)| !name.contains("(outside any test)"))
        .map(|(name, verdict)| format!("{name}: {verdict}"))
        .collect();
    lines.sort();
    lines
}

/// Returns the entry of a test in a report.
#[track_caller]
fn test_named<'a>(report: &'a Value, name: &str) -> &'a Value {
    let mut tests = report["tests"].as_array().unwrap().iter();
    tests.find(|test| test["name"] == name).unwrap_or_else(|| panic!("no {name} in {report:#}"))
}

/// Checks that each saved failure of a report repeats.
fn assert_failures_repeat(directory: &Directory, report: &Value) {
    let tests = report["tests"].as_array().unwrap().iter();
    for test in tests.filter(|test| test["verdict"] == "flaky") {
        for finding in test["findings"].as_array().unwrap() {
            let mut replay = directory.command("flaky --replay");
            let output = Output::of(replay.arg(finding["file"].as_str().unwrap())).exits_with(1);

            let cause = finding["cause"].as_str().unwrap();
            assert!(output.stdout.contains(cause), "{}", output.stdout);
        }
    }
}
