//! A short run of each verification engine, so that plain `cargo test` covers them.
//!
//! The engines need their own compiler flags, so each test runs a cargo alias, which builds its engine on first use.

use std::{
    fs,
    io::{self, Write as _},
    process::{Command, Stdio},
};

use serde_json::Value;
use tests::documents::root;

/// Runs a cargo alias, asserts that it succeeds, and returns its standard output.
fn alias(args: &[&str]) -> String {
    // The test runner captures `eprintln!`, but neither this nor cargo's progress.
    let notice = format!("running `cargo {}`; a first build takes minutes\n", args.join(" "));
    io::stderr().write_all(notice.as_bytes()).unwrap();

    let mut cargo = tests::process::cargo();
    // These would override the flags of the alias.
    cargo.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    output_of(cargo.args(args).stderr(Stdio::inherit()))
}

fn output_of(command: &mut Command) -> String {
    let output = command.current_dir(root()).stdin(Stdio::null()).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?} failed:\n{stdout}{stderr}");
    stdout
}

#[test]
fn engine_simulation_passes_twenty_seeds() {
    let sweep: Value = serde_json::from_str(&alias(&["sim", "--seeds", "20", "--json"])).unwrap();
    assert_eq!(sweep["seeds"], 20);
    assert!(sweep["checks"]["P3"].as_u64() > Some(0), "{sweep}");
}

#[test]
fn engine_simulation_of_full_servers_passes_and_its_summary_fits_one_screen() {
    let summary = alias(&["sim", "--world", "full", "--seeds", "4"]);
    assert!(summary.lines().count() < 30, "{summary}");
    assert!(summary.lines().all(|line| line.len() <= 80), "{summary}");
    assert!(summary.contains("P3  quorum-visibility"), "{summary}");
    assert!(summary.ends_with("verdict: all properties held\n"), "{summary}");
}

/// The simulator replays them, which saves the build of its own test program.
#[test]
fn engine_simulation_passes_the_stored_regressions() {
    alias(&["sim", "--version"]);
    let sim = root().join("target/sim/release/sim");

    let files: Vec<_> = fs::read_dir(root().join("sim/regressions")).unwrap().collect();
    assert!(!files.is_empty(), "sim/regressions is empty");
    for file in files {
        output_of(Command::new(&sim).arg("replay").arg(file.unwrap().path()));
    }
}

#[test]
fn engine_model_checker_explores_the_smallest_model() {
    let result: Value = serde_json::from_str(&alias(&["model", "session", "--json"])).unwrap();
    assert_eq!(result["holds"], true);
    assert_eq!(result["models"][0]["complete"], true);
}

#[test]
fn engine_loom_explores_the_interleavings_of_one_type() {
    let report = alias(&["loom", "client_memory"]);
    assert!(report.contains(" interleavings in "), "loom explored nothing:\n{report}");
}
