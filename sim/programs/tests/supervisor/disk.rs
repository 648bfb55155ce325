//! The state in which a crash or a full disk leaves a node, and random sequences of calls on its files.

use std::{collections::BTreeSet, fs, ops::Range, process::Command};

use tempfile::TempDir;

use super::probe::{executable, require_support};

const POWER_FAILURE: &[&str] = &["Basic(Crash([1]))"];
const KILL: &[&str] = &["ProcessCrash(1)", "Basic(Crash([1]))"];
const FULL_DISK: &[&str] = &["Basic(FullDisk(1))"];

const ALWAYS: &[bool] = &[true];
const SOMETIMES: &[bool] = &[false, true];
const NEVER: &[bool] = &[false];

/// The number of sequences in one run. Their files fit on one disk.
const SEQUENCES_PER_RUN: u64 = 50;

/// A case of the probe that meets one fault.
#[derive(Clone, Copy)]
struct Experiment {
    case: &'static str,
    fault: &'static [&'static str],
    at_seconds: u64,
    is_strict: bool,
}

impl Experiment {
    fn of(case: &'static str) -> Self {
        Self { case, fault: POWER_FAILURE, at_seconds: 2, is_strict: false }
    }

    fn scenario(self, seed: u64) -> String {
        let Self { at_seconds, .. } = self;
        let is_ordered = !self.is_strict;
        let fault = |(at_us, kind)| format!("(at_us: {at_us}, for_us: 2000000, kind: {kind}),");
        let faults: String = (at_seconds * 1_000_000..).zip(self.fault).map(fault).collect();

        format!(
            r#"(version: 2, scenario: (version: 1, seed: {seed},
              cluster: (nodes: 1, roles: [(name: "node", nodes: 1, spares: 0)], revision: 5,
                ordered_disks: {is_ordered}, sync_us: (100, 1000), client_timeout_us: 1000000),
              network: (usual: (latency_us: (100, 500), loss: 0, duplicate: 0, reorder: 0), links: []),
              operations: [], faults: [], heal_at_ms: 100000, converge_within_ms: 1000),
              extension: (faults: [{faults}]))"#
        )
    }

    /// Returns the case's conclusion, and a directory whose `files/node` is the node's disk.
    fn run(self, seed: u64) -> (bool, TempDir) {
        let test = format!(
            r#"workload.name = "register"
            client.resp = {{ port = 1, requests = {{ read = ["R"], write = ["W", "{{value}}"] }} }}
            [[role]]
            name = "node"
            command = [{:?}, "{}", "simulated"]
            environment = {{ FIRST = "{seed}", COUNT = "{SEQUENCES_PER_RUN}" }}"#,
            executable(),
            self.case
        );
        let directory = TempDir::new().unwrap();
        fs::write(directory.path().join("test.toml"), test).unwrap();
        fs::write(directory.path().join("run.ron"), self.scenario(seed)).unwrap();

        // The exit of the program ends the run, and the violation has its last output.
        let mut replay = Command::new(env!("CARGO_BIN_EXE_orrery-sim"));
        replay.args(["replay", "test.toml", "run.ron", "--json", "--files", "files"]);
        let output = replay.current_dir(&directory).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("result: "), "{output:?}");
        (text.contains("result: yes"), directory)
    }

    /// Returns the distinct conclusions of several seeds.
    fn holds(self) -> Vec<bool> {
        let mut conclusions = BTreeSet::new();
        for seed in 0..16 {
            conclusions.insert(self.run(seed).0);
            if conclusions.len() == SOMETIMES.len() {
                break;
            }
        }
        Vec::from_iter(conclusions)
    }
}

#[test]
fn write_back_makes_an_old_write_durable() {
    require_support!();
    for case in ["write_survives", "store_to_a_mapping_survives"] {
        let late = Experiment { at_seconds: 38, ..Experiment::of(case) };
        assert_eq!(late.holds(), ALWAYS, "{case}");
        assert_eq!(Experiment { at_seconds: 30, ..late }.holds(), SOMETIMES, "{case}");
    }
}

#[test]
fn write_back_is_absent_from_strict_disks() {
    require_support!();
    let late = Experiment { at_seconds: 90, ..Experiment::of("write_survives") };
    assert!(Experiment { is_strict: true, ..late }.holds().contains(&false));
}

#[test]
fn sync_of_a_range_covers_that_and_no_more() {
    require_support!();
    assert_eq!(Experiment::of("msync_of_a_moved_mapping_survives").holds(), ALWAYS);
    assert_eq!(Experiment::of("page_beside_an_msync_survives").holds(), SOMETIMES);
    assert_eq!(Experiment::of("page_beside_a_synchronous_write_survives").holds(), SOMETIMES);
}

#[test]
fn rename_over_a_file_is_atomic_unless_the_disk_is_strict() {
    require_support!();
    let replacement = Experiment::of("replaced_file_is_old_or_new");
    assert_eq!(replacement.holds(), ALWAYS);
    assert_eq!(Experiment { is_strict: true, ..replacement }.holds(), SOMETIMES);
}

#[test]
fn lost_rename_leaves_a_directory_its_files() {
    require_support!();
    assert_eq!(Experiment::of("renamed_directory_has_its_files").holds(), ALWAYS);
}

#[test]
fn kill_is_not_a_reboot() {
    require_support!();
    let reboot = Experiment::of("state_of_the_kernel_survives");
    assert_eq!(reboot.holds(), NEVER);
    assert_eq!(Experiment { fault: KILL, ..reboot }.holds(), ALWAYS);
}

#[test]
fn full_disk_looks_full_and_keeps_reserved_space() {
    require_support!();
    assert!(
        Experiment { fault: FULL_DISK, ..Experiment::of("reserved_space_takes_writes") }.run(0).0
    );
}

fn compare_file_sequences(seeds: Range<u64>) {
    for first in seeds.step_by(SEQUENCES_PER_RUN as usize) {
        let (_, simulated) = Experiment::of("simulated_file_sequences").run(first);
        let disk = simulated.path().join("files/node");

        let real = TempDir::new().unwrap();
        let mut probe = Command::new(executable());
        probe.arg("real_file_sequences").current_dir(&real).env("TREES", disk.join("trees"));
        probe.env("FIRST", first.to_string()).env("COUNT", SEQUENCES_PER_RUN.to_string());
        let output = probe.output().unwrap();
        assert!(output.status.success(), "{output:?}");

        let [ours, linux] =
            [&disk, real.path()].map(|it| fs::read_to_string(it.join("results")).unwrap());
        assert_eq!(ours.matches("seed").count() as u64, 2 * SEQUENCES_PER_RUN);
        for (ours, linux) in ours.split("seed").zip(linux.split("seed")) {
            let difference = ours.lines().zip(linux.lines()).find(|(ours, linux)| ours != linux);
            assert!(
                ours == linux,
                "ours and Linux: {difference:#?}\nin the sequence of seed{linux}"
            );
        }
    }
}

#[test]
fn file_sequences_match_linux() {
    require_support!();
    compare_file_sequences(0..150);
}

#[test]
#[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
fn long_file_sequences_match_linux() {
    require_support!();
    compare_file_sequences(1_000..11_000);
}
