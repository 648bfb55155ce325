//! Each call that the supervisor emulates is made by a probe.

use std::{collections::BTreeSet, process::Command};

use super::{
    calls, network,
    probe::{executable, require_support},
};

/// The page that a unit test generates from the table.
const REFERENCE: &str = include_str!("../../../../docs/orrery-sim/system-calls.md");

/// The cases with a test of their own that make further calls.
const OTHER_CASES: [&str; 3] =
    ["extended_attributes", "missing_effects", "renamed_directory_has_its_files"];

fn calls_of(case: &str) -> Vec<String> {
    let directory = tempfile::tempdir().unwrap();
    let mut exec = Command::new(env!("CARGO_BIN_EXE_orrery-sim"));
    exec.args(["exec", "--calls", "--"]).arg(executable()).arg(case).current_dir(&directory);
    let output = exec.output().unwrap();
    assert!(output.status.success(), "{case}: {}", String::from_utf8_lossy(&output.stdout));

    let name = |line: &str| Some(line.split_once('(')?.0.rsplit(' ').next()?.to_owned());
    String::from_utf8_lossy(&output.stderr).lines().filter_map(name).collect()
}

#[test]
fn probes_reach_each_emulated_call() {
    require_support!();
    let cases = calls::CASES.iter().chain(network::CASES).chain(&OTHER_CASES);
    let reached: BTreeSet<String> = cases.flat_map(|case| calls_of(case)).collect();

    let mut emulated = Vec::new();
    for line in REFERENCE.lines() {
        if let ["", names, " Emulated " | " Partial ", ..] = Vec::from_iter(line.split('|'))[..] {
            emulated.extend(names.split(',').map(str::trim));
        }
    }
    assert!(emulated.contains(&"read"));

    emulated.retain(|name| !reached.contains(*name));
    assert!(emulated.is_empty(), "no probe makes {emulated:?}");
}
