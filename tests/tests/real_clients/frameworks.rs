//! Framework compatibility: which features of each framework work against a node, and which need an unsupported
//! command.

use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader},
};

use serde::Deserialize;
use tests::cluster::Cluster;

use super::{installed::INSTALLED, page};

/// The results for one framework, as its test program prints them.
#[derive(Deserialize)]
struct FrameworkResult {
    version: String,
    /// A short description of the framework.
    is: String,
    /// The outcome of each step by name: `ok`, or the error.
    steps: BTreeMap<String, String>,
}

/// Extracts the rejected command from an error. Returns any other error unchanged.
fn rejected_command(error: &str) -> String {
    let command =
        error.split_once("unknown command '").and_then(|(_, rest)| rest.split('\'').next());
    command.map_or_else(|| error.to_string(), str::to_uppercase)
}

#[test]
fn frameworks_table_matches_observed_behavior() {
    // Session keys exceed 50 characters, and cached pages are large.
    let extra_args = ["--max-key", "512", "--max-value", "1048576", "--allow-flush"];
    let cluster = Cluster::start(1, &extra_args);
    let mut rows = Vec::new();
    // No Rust session or cache framework is tested.
    for runtime in INSTALLED.runtimes().iter().filter(|runtime| **runtime != "rust") {
        let mut running = INSTALLED.run(runtime, "frameworks", &[], cluster.address(0));
        let lines = BufReader::new(running.0.stdout.take().expect("an output")).lines();
        let report = lines.map_while(Result::ok).last().expect("a line");
        let report: BTreeMap<String, FrameworkResult> =
            serde_json::from_str(&report).expect("results by framework");
        for (name, FrameworkResult { version, is, steps }) in report {
            let (works, fails): (Vec<_>, Vec<_>) =
                steps.iter().partition(|(_, outcome)| *outcome == "ok");
            let works: Vec<&str> = works.into_iter().map(|(step, _)| step.as_str()).collect();
            let fails = fails
                .into_iter()
                .map(|(step, error)| format!("{step}: {}", rejected_command(error)));
            let fails: Vec<String> = fails.collect();
            let (works, fails) = (works.join(", "), fails.join(", "));
            rows.push(format!("| {name} {version} | {is} | {works} | {fails} |"));
        }
    }
    if INSTALLED.is_complete() {
        let header =
            "| framework | what it is | what works | what asks for something that is refused |";
        page::compare("frameworks", header, &rows);
    }
}
