//! A short run of each verification engine, so that plain `cargo test` covers them.
//!
//! The engines need their own compiler flags, so each test runs a cargo alias. The first run builds it, which takes a few
//! minutes.

use std::process::Stdio;

use serde_json::Value;

/// Runs a cargo alias, asserts that it succeeds, and returns its standard output and standard error.
fn cargo(args: &[&str]) -> (String, String) {
    let output = tests::process::cargo()
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        // These would override the flags of the alias.
        .env_remove("RUSTFLAGS")
        .env_remove("CARGO_ENCODED_RUSTFLAGS")
        .args(args)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    assert!(output.status.success(), "{stdout}\n{stderr}");
    (stdout, stderr)
}

#[test]
fn engine_simulation_passes_twenty_seeds() {
    let sweep: Value = serde_json::from_str(&cargo(&["sim", "--seeds", "20", "--json"]).0).unwrap();
    assert_eq!(sweep["seeds"], 20);
    assert!(sweep["checks"]["P3"].as_u64() > Some(0), "{sweep}");
}

#[test]
fn engine_simulation_summary_fits_one_screen() {
    let (summary, _) = cargo(&["sim", "--seeds", "20"]);
    assert!(summary.lines().count() < 30, "{summary}");
    assert!(summary.lines().all(|line| line.len() <= 80), "{summary}");
    assert!(summary.contains("P3  quorum-visibility"), "{summary}");
    assert!(summary.ends_with("verdict: all properties held\n"), "{summary}");
}

#[test]
fn engine_model_checker_explores_the_smallest_model() {
    let result: Value = serde_json::from_str(&cargo(&["model", "session", "--json"]).0).unwrap();
    assert_eq!((&result["holds"], &result["models"][0]["complete"]), (&true.into(), &true.into()));
}

/// `cargo verify` skips this test, because it runs loom as a step of its own.
#[test]
fn engine_loom_explores_all_interleavings() {
    let (stdout, stderr) = cargo(&["loom"]);
    assert!((stdout + &stderr).contains(" interleavings in "), "loom explored nothing");
}
