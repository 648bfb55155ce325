//! Each case prints values from one source of nondeterminism. They differ between real runs, and repeat under the supervisor,
//! whose hash covers all output.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use programs::exec::Command;

use super::probe::{Test, executable, probe, require_support, run_for_real};

macro_rules! sources {
    ($($case:ident),+ $(,)?) => {$(
        #[test]
        fn $case() {
            require_support!();
            let first = run_for_real(stringify!($case));
            assert!((0..50).any(|_| run_for_real(stringify!($case)) != first), "it always prints {first}");
            Test::of(probe(stringify!($case))).repeats();
        }
    )+};
}

sources!(
    clock_in_the_vdso,
    clock_by_system_call,
    timestamp_counter,
    getrandom_call,
    random_device,
    auxiliary_vector,
    addresses,
    process_ids,
    file_metadata,
    ephemeral_ports,
    resource_usage,
    proc_files,
    thread_order,
    signal_arrival,
);

/// These are constant on one machine, so the case compares them with the simulated values.
#[test]
fn identity_of_the_machine() {
    require_support!();
    Test::of(probe("identity")).repeats();
}

#[test]
fn rdrand_is_hidden() {
    require_support!();
    assert_eq!(Test::of(probe("processor_features")).repeats(), [""; 0]);
}

#[test]
fn nodes_that_start_at_one_instant_read_different_clocks() {
    require_support!();
    // Each node logs its clock, and an expected failure shows the logs.
    let test = Test::new(|sim| {
        let program = probe("clock_in_the_vdso");
        sim.role(program.role("node", 2..=2)).role(probe("late_failure").role("last", 1..=1))
    });
    let what = test.failure().violation.what;

    let lines = what.lines().filter_map(|line| line.split_once(": 17"));
    let clocks: BTreeSet<_> = lines.map(|(_, clock)| clock).collect();
    assert_eq!(clocks.len(), 2, "{what}");
}

#[test]
fn spin_without_a_call_is_preempted_at_the_same_place() {
    require_support!();
    assert_eq!(Test::of(probe("spin_lock")).repeats(), [""; 0]);
    assert_eq!(Test::of(probe("long_spin")).repeats(), [""; 0]);
}

#[test]
fn loop_that_counts_in_memory_is_not_a_spin() {
    require_support!();
    assert_eq!(Test::of(probe("count_in_memory")).repeats(), [""; 0]);
}

#[test]
fn loop_that_counts_in_a_vector_register_is_not_a_spin() {
    require_support!();
    assert_eq!(Test::of(probe("count_in_a_vector_register")).repeats(), [""; 0]);
}

#[test]
fn stepping_is_invisible_to_a_thread() {
    require_support!();
    Test::of(probe("trap_flag")).repeats();
}

#[test]
fn lazily_freed_page_is_emptied_at_once() {
    require_support!();
    Test::of(probe("lazily_freed_page")).repeats();
}

#[test]
fn uncontrolled_source_fails_and_names_the_first_call_that_differs() {
    require_support!();
    // The host's files are not simulated, and this one grows between the runs.
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("changing");
    std::fs::write(&path, "").unwrap();
    let test = Test::of(probe("host_file").env("TARGET", path.to_str().unwrap()));

    let is_done = AtomicBool::new(false);
    let failure = std::thread::scope(|scope| {
        scope.spawn(|| {
            let file = std::fs::File::create(&path).unwrap();
            for length in (0..).take_while(|_| !is_done.load(Relaxed)) {
                file.set_len(length).unwrap();
            }
        });

        let result = test.sim.run();
        is_done.store(true, Relaxed);
        result.expect_err("the runs differ")
    });

    assert_eq!(failure.violation.property, "determinism");
    assert!(failure.violation.what.contains("changing\""), "{failure}");
}

#[test]
fn seeds_find_a_race_between_calls() {
    require_support!();
    let failure = Test::of(probe("lost_update")).failure();
    assert!(failure.to_string().contains("counter == 2"), "{failure}");
}

#[test]
fn time_of_a_host_file_does_not_change_a_run() {
    require_support!();
    let file = tempfile::NamedTempFile::new().unwrap();
    let command =
        Command::new(executable()).arg("host_file").env("TARGET", file.path().to_str().unwrap());

    let before = command.run(0).unwrap();
    file.as_file().set_modified(std::time::UNIX_EPOCH).unwrap();
    assert!(before.ending.is_success());
    assert_eq!(command.run(0).unwrap().hash, before.hash);
}

#[test]
fn further_calls_at_the_start_leave_the_order_of_threads() {
    require_support!();
    let order = |seed, calls: &str| {
        let command =
            Command::new(executable()).arg("thread_order_after_calls").env("CALLS", calls);
        command.run(seed).unwrap().stdout
    };

    assert_ne!(order(0, "0"), order(1, "0"));
    for seed in 0..3 {
        assert_eq!(order(seed, "0"), order(seed, "7"));
    }
}
