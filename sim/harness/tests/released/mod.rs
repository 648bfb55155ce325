//! Scenario files that a release has written keep their verdicts. Never edit these files.

use std::{fs, path::PathBuf};

use harness::Sim;
use tempfile::tempdir;

use crate::raft_bugs::textbook::Raft;

/// Commit c9aa626 shrank this failure of an aimed run, with `RAFT_BUG=commit-old-term` and the example `raft`.
#[test]
#[ignore = "prints an expected failure; run by `cargo verify --all`"]
fn format_2_scenario_of_c9aa626_keeps_its_verdict_and_its_event_log() {
    let stored = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/released/c9aa626");
    let scenario = stored.join("commit-old-term.ron");
    let dir = tempdir().unwrap();
    let sim = || Sim::<Raft>::new().directory(dir.path());

    let failure = sim().flag("commit-old-term").replay(&scenario).unwrap_err();
    assert_eq!(failure.violation.property, "linearizability", "{failure}");
    sim().replay(&scenario).expect("the correct node passes");

    let log = dir.path().join("log");
    let arguments = ["raft".into(), "replay".into(), scenario, "--log".into(), log.clone()];
    let _ = sim().flag("commit-old-term").main_with(arguments);
    let expected = fs::read_to_string(stored.join("commit-old-term.log")).unwrap();
    let actual = fs::read_to_string(log).unwrap();
    assert_eq!(harness::low_level::log::first_difference(&expected, &actual), None);
}
