//! Limits count what is used, and exceeding one is an error that names it.

use std::time::Duration;

use programs::{
    Program,
    exec::{Command, Ending},
};

use super::probe::{Test, executable, probe, require_support, run_for_real};

const MIB: u64 = 1 << 20;

fn command(case: &str) -> Command {
    Command::new(executable()).arg(case)
}

#[track_caller]
fn assert_succeeds(command: &Command) {
    let output = command.run(0).unwrap();
    assert_eq!(output.ending, Ending::Exited(0), "{}", String::from_utf8_lossy(&output.stdout));
}

#[track_caller]
fn assert_mentions(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "expected {part:?} in: {text}");
    }
}

#[track_caller]
fn assert_no_verdict(program: Program, parts: &[&str]) {
    let violation = Test::of(program).failure().violation;
    assert_eq!(violation.property, "configuration", "{violation}");
    assert!(violation.also.is_empty(), "{violation}");
    assert_mentions(&violation.what, parts);
}

#[test]
fn reservations_cost_nothing_as_on_linux() {
    require_support!();
    for case in ["sparse_file", "double_mapping", "untouched_memory", "mapping_made_writable"] {
        assert_eq!(run_for_real(case), "done\n");
        assert_succeeds(&command(case).disk(MIB).memory(16 * MIB));
    }
    assert_succeeds(&command("overcommitted_memory"));
}

#[test]
fn set_up_keeps_holes_and_stores_after_mprotect() {
    require_support!();
    let step = [executable().to_str().unwrap(), "mapping_made_writable"];
    Test::of(probe("stores_after_mprotect").setup(step).disk(MIB)).repeats();
}

#[test]
fn preallocated_logs_survive_many_restarts() {
    require_support!();
    let program = probe("preallocated_logs").disk(16 * MIB);
    let test = Test::new(|sim| {
        sim.role(program.role("node", 1..=1)).duration(Duration::from_secs(3)).seeds(6)
    });
    test.sim.check();
}

#[test]
fn disk_limit_names_the_file_and_the_key() {
    require_support!();
    assert_no_verdict(
        probe("fill_disk").disk(2 * MIB),
        &["a write to /data/large would exceed 2 MiB", "the role's `disk`"],
    );
    assert_no_verdict(
        probe("fill_disk_through_mapping").disk(MIB),
        &["a write to /data/mapped would exceed 1 MiB", "the role's `disk`"],
    );
    assert_succeeds(&command("fill_disk_through_mapping").disk(2 * MIB));
}

#[test]
fn disk_size_raises_the_number_of_files() {
    require_support!();
    let ending = command("many_files").run(0).unwrap().ending.to_string();
    assert_mentions(&ending, &["/data/4096 would exceed 4096 files", "--disk"]);
    assert_succeeds(&command("many_files").disk(1_024 * MIB));
}

#[test]
fn memory_limit_names_the_process_and_the_key() {
    require_support!();
    for case in ["touch_memory", "touch_memfd"] {
        assert_no_verdict(
            probe(case).memory(16 * MIB),
            &["the program of node uses more than 16 MiB", case, "the role's `memory`"],
        );
    }

    let ending = command("touch_memory").memory(16 * MIB).run(0).unwrap().ending;
    assert!(matches!(ending, Ending::Exceeded(_)), "{ending}");
    assert_mentions(&ending.to_string(), &["the command uses more than 16 MiB", "--memory"]);
}

#[test]
fn memory_limit_counts_shared_pages_once() {
    require_support!();
    assert_succeeds(&command("share_memory_by_forks").memory(64 * MIB));
}

#[test]
fn failure_after_a_refusal_at_a_limit_is_no_verdict() {
    require_support!();
    let limit = "was refused more than 16384 descriptors in a process of";
    assert_no_verdict(probe("crash_without_descriptors"), &[limit, "SIGABRT"]);

    let ending = command("crash_without_descriptors").run(0).unwrap().ending;
    assert!(matches!(ending, Ending::Exceeded(_)), "{ending}");
    assert_mentions(&ending.to_string(), &[limit, "SIGABRT"]);
}
