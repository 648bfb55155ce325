//! Scenario files that a release has written still fail. Never edit these files.

mod dispenser;
mod issuer;

use std::path::PathBuf;

use harness::Sim;
use tempfile::tempdir;

use crate::raft_bugs::textbook::Raft;

fn stored(file: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(file)
}

/// Commit c9aa626 shrank this failure of an aimed run, with `RAFT_BUG=commit-old-term` and the example `raft`.
#[test]
#[ignore = "prints an expected failure; run by `cargo verify --all`"]
fn scenario_of_format_2_still_fails() {
    let scenario = stored("c9aa626/commit-old-term.ron");
    let dir = tempdir().unwrap();
    let sim = || Sim::<Raft>::new().directory(dir.path());

    let failure = sim().flag("commit-old-term").replay(&scenario).unwrap_err();
    assert_eq!(failure.violation.property, "linearizability", "{failure}");
    sim().replay(&scenario).expect("the correct node passes");
}
