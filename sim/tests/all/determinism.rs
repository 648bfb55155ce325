//! A seed gives one event log, byte for byte: twice on one thread, on a fresh thread, in a fresh
//! process, alone and in the middle of a sweep.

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
pub fn same(one: &str, other: &str, what: &str) {
    if let Some(difference) = first_difference(one, other) {
        panic!("{what}: {difference}");
    }
}

#[test]
fn logs_are_identical_across_threads_and_processes() {
    let dir = tempfile::tempdir().unwrap();
    let swept = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["--seeds", &SEEDS.to_string(), "--jobs", "3", "--logs"])
        .arg(dir.path())
        .output()
        .unwrap();
    assert!(swept.status.success(), "{}", String::from_utf8_lossy(&swept.stdout));
    for seed in 0..SEEDS {
        let first = log(seed);
        assert!(first.lines().count() > 20, "the log of seed {seed} is nearly empty");
        same(&first, &log(seed), &format!("seed {seed}, a second time on one thread"));
        let fresh = thread::spawn(move || log(seed)).join().unwrap();
        same(&first, &fresh, &format!("seed {seed}, on a fresh thread"));
        let other = fs::read_to_string(dir.path().join(format!("seed-{seed}.log"))).unwrap();
        same(&first, &other, &format!("seed {seed}, within a sweep of another process"));
    }
}

#[test]
fn different_seeds_give_different_logs_and_hashes() {
    let verdict = |seed| run(&generate::scenario(seed, &Fixed::default()), true);
    let (one, other) = (verdict(1), verdict(2));
    assert_ne!(one.text, other.text);
    assert_ne!(one.hash, other.hash);
    // The hash covers the same events whether or not the text is kept.
    let silent = run(&generate::scenario(1, &Fixed::default()), false);
    assert_eq!(silent.hash, one.hash);
    assert_eq!(silent.events, one.events);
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
