//! Edge cases, through the command line.

use std::{fs, path::Path, process::Command};

use crate::determinism::same;

/// Replays a scenario that must pass, and returns its story.
fn replay(arguments: &str, directory: &Path) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
    command.arg("replay").args(arguments.split(' ')).current_dir(directory);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{arguments}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Checks that a seed's saved scenario gives the seed's log, and returns the scenario and the story.
fn save_and_replay(seed: &str) -> (String, String) {
    let directory = tempfile::tempdir().unwrap();
    let read = |name| fs::read_to_string(directory.path().join(name)).unwrap();

    replay(
        &format!("--seed {seed} --edge-cases --save saved.ron --log seed.log"),
        directory.path(),
    );
    let story = replay("saved.ron --log file.log", directory.path());
    same(&read("seed.log"), &read("file.log"), seed);
    (read("saved.ron"), story)
}

#[test]
fn lost_messages_are_saved_and_narrated() {
    for seed in 0..4 {
        let (scenario, story) = save_and_replay(&format!("{seed} --focused"));
        assert!(scenario.contains("lost_messages: Some("), "{scenario}");
        assert!(story.contains(" messages from "), "{story}");
    }
}

#[cfg(madsim)]
#[test]
fn graceful_stops_are_saved() {
    // The script of this seed stops every member.
    let (scenario, story) = save_and_replay("22 --focused --world full");
    assert!(scenario.contains("graceful_stops: ["), "{scenario}");
    assert!(story.contains("receives SIGTERM"), "{story}");
}

/// This seed has values of 100,000 characters, and a transaction that exceeds its limit.
#[cfg(madsim)]
#[test]
fn oracle_allows_for_the_limits_and_the_story_abridges_values() {
    let story = replay("--seed 41000085 --focused --world full", Path::new("."));
    assert!(story.len() < 50_000, "{} bytes", story.len());
}

/// This scenario allows fewer requests in flight than one SCAN sends.
#[cfg(madsim)]
#[test]
fn scan_check_accepts_busy_under_a_low_request_limit() {
    let regressions = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions");
    replay("joiner_write_after_clock_correction.ron --world full", &regressions);
}
