//! A short run of each engine through its cargo alias, which builds it with optimization.

use std::{fs, process::Command};

use serde_json::Value;
use tests::{
    documents::root,
    engines::{output_of, run_cargo},
};

#[test]
fn engine_simulation_passes_twenty_seeds() {
    let sweep: Value =
        serde_json::from_str(&run_cargo(&["sim", "--seeds", "20", "--json"])).unwrap();
    assert_eq!(sweep["seeds"], 20);
    assert!(sweep["checks"]["P3"].as_u64() > Some(0), "{sweep}");
}

#[test]
fn engine_simulation_of_full_servers_passes_and_its_summary_fits_one_screen() {
    let summary = run_cargo(&["sim", "--world", "full", "--seeds", "4"]);
    assert!(summary.lines().count() < 30, "{summary}");
    assert!(summary.lines().all(|line| line.len() <= 80), "{summary}");
    assert!(summary.contains("P3  quorum-visibility"), "{summary}");
    assert!(summary.ends_with("verdict: all properties held\n"), "{summary}");
}

/// The simulator replays them, which saves the build of its own test program.
#[test]
fn engine_simulation_passes_the_stored_regressions() {
    run_cargo(&["sim", "--version"]);
    let sim = root().join("target/sim/release/sim");

    let files: Vec<_> = fs::read_dir(root().join("sim/store/regressions")).unwrap().collect();
    assert!(!files.is_empty(), "sim/store/regressions is empty");
    for file in files {
        output_of(Command::new(&sim).arg("replay").arg(file.unwrap().path()));
    }
}

#[test]
fn engine_model_checker_explores_the_smallest_model() {
    let result: Value = serde_json::from_str(&run_cargo(&["model", "session", "--json"])).unwrap();
    assert_eq!(result["holds"], true);
    assert_eq!(result["models"][0]["complete"], true);
}

#[test]
fn engine_loom_explores_the_interleavings_of_one_type() {
    let report = run_cargo(&["loom", "client_memory"]);
    assert!(report.contains(" interleavings in "), "loom explored nothing:\n{report}");
}
