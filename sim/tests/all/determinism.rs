//! Determinism: a seed yields a byte-identical event log when rerun on the same thread, on a new thread, in a new
//! process, and as part of a sweep.

use std::{fs, process::Command, thread};

use harness::log::first_difference;
use sim::{
    generate::{self, Fixed},
    runner::nodes::run,
};

const SEEDS: u64 = 50;

fn log(seed: u64) -> String {
    run(&generate::scenario(seed, &Fixed::default()), true).text.unwrap()
}

/// Asserts that two logs are equal, reporting the first event that differs.
pub fn same(one: &str, other: &str, context: &str) {
    if let Some(difference) = first_difference(one, other) {
        panic!("{context}: {difference}");
    }
}

#[test]
fn logs_are_identical_across_threads_and_processes() {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["--seeds", &SEEDS.to_string(), "--jobs", "3", "--logs"])
        .arg(dir.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    for seed in 0..SEEDS {
        let first = log(seed);
        assert!(first.lines().count() > 20, "the log of seed {seed} is nearly empty");
        same(&first, &log(seed), &format!("seed {seed}, rerun on the same thread"));
        let fresh = thread::spawn(move || log(seed)).join().unwrap();
        same(&first, &fresh, &format!("seed {seed}, on a fresh thread"));
        let other = fs::read_to_string(dir.path().join(format!("seed-{seed}.log"))).unwrap();
        same(&first, &other, &format!("seed {seed}, in a sweep in another process"));
    }
}

#[test]
fn different_seeds_give_different_logs_and_hashes() {
    let verdict = |seed| run(&generate::scenario(seed, &Fixed::default()), true);
    let (one, other) = (verdict(1), verdict(2));
    assert_ne!(one.text, other.text);
    assert_ne!(one.hash, other.hash);
    // The hash covers the same events whether or not the text is kept.
    let without_text = run(&generate::scenario(1, &Fixed::default()), false);
    assert_eq!(without_text.hash, one.hash);
    assert_eq!(without_text.events, one.events);
}

#[test]
fn replay_log_matches_sweep_log() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.log");
    let replayed = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["replay", "--seed", "7", "--log"])
        .arg(&path)
        .output()
        .unwrap();
    assert!(replayed.status.success(), "{}", String::from_utf8_lossy(&replayed.stdout));
    same(&fs::read_to_string(&path).unwrap(), &log(7), "seed 7, in a replay");
}
