//! Each case checks what Linux does. It runs on the real kernel, and under the supervisor.

use super::probe::{Test, executable, probe, require_support, run_for_real};

macro_rules! cases {
    ($($case:ident),+ $(,)?) => {
        pub const CASES: &[&str] = &[$(stringify!($case)),+];
        $(cases!(@test $case);)+
    };
    (@test $case:ident) => {
        #[test]
        fn $case() {
            require_support!();
            run_for_real(stringify!($case));
            assert_eq!(Test::of(probe(stringify!($case))).repeats(), [""; 0]);
        }
    };
}

cases!(
    files,
    links,
    directories,
    locks,
    mappings,
    pipes,
    epoll,
    tcp,
    tcp_on_ipv6,
    udp,
    unix_sockets,
    host_names,
    threads,
    processes,
    signals,
    timers,
    file_times,
    file_modes,
    flags_of_names,
    vectors_and_descriptors,
    fifos,
    two_upgrades_of_a_lock,
    lock_on_a_file_of_the_host,
    private_memory,
    many_mappings_in_turn,
    realtime_signals,
    handler_of_a_fault,
    cancellation,
    spin_of_a_thread_that_blocks_all_signals,
    calibration_ends,
    clock_of_calls_follows_the_vdso,
    interrupted_sleep_ends,
    close_does_not_wake_a_reader,
    robust_mutexes,
    posix_timers,
    timers_check_their_flags_and_clocks,
    clocks,
    system_v_segments,
    system_v_semaphores,
    execution,
    descriptor_limit,
    users_and_sessions,
    scheduling,
    process_files,
    shadow_memory,
    inotify_reports_the_use_of_a_file,
    inotify_reports_names,
    inotify_follows_an_open_file,
    inotify_checks_its_watches,
    inotify_wakes_its_readers,
    inotify_merges_and_drops_events,
    pidfd_follows_a_process,
    pidfd_checks_its_arguments,
    clone_returns_a_pidfd,
    subreaper_adopts_orphans,
    thread_names,
    capabilities,
    deadlock_of_locks_is_an_error,
    longest_cycle_of_locks_is_found,
    other_waits_for_locks_are_not_deadlocks,
    names_are_any_bytes,
    terminal_has_a_name_and_two_ends,
    terminal_read_follows_its_minimum_and_time,
    terminal_bounds_its_buffers,
    terminal_signals_its_foreground,
    terminal_stops_its_background,
    signals_stop_and_continue_a_process,
    proc_agrees_with_the_clocks,
    proc_shows_init_and_zombies,
    proc_follows_memory_and_waits,
    proc_lists_numbers_in_order,
    proc_lists_the_files_of_the_machine,
    proc_links_every_descriptor,
    proc_lists_the_children_of_each_thread,
    processor_flags_agree_with_cpuid,
    limits_read_back_and_apply,
    priorities_and_options_read_back,
    flags_have_their_effect_or_fail,
    missing_directory_is_the_first_error,
);

#[test]
fn nodes_reach_each_other_by_name_on_both_protocols() {
    require_support!();
    let test = Test::new(|sim| {
        sim.role(probe("echo_server").role("server", 1..=1))
            .role(probe("echo_client").role("client", 2..=2))
    });
    assert_eq!(test.repeats(), [""; 0]);
}

#[test]
fn wrapper_script_runs_other_programs() {
    require_support!();
    let script = "set -e; echo {name} > a; cp a b; test \"$(cat b | tr a-z A-Z)\" = NODE; echo done; exec sleep 1000";
    let shell = programs::Program::new("sh").arg("run.sh").template("run.sh", script);
    assert_eq!(Test::of(shell.ready_when_logged("done")).repeats(), [""; 0]);
}

#[test]
fn refusals_are_reported_and_reach_nothing_real() {
    require_support!();
    let target = std::path::Path::new("/usr/no-such-file");
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();

    let port = listener.local_addr().unwrap().port().to_string();
    let program = probe("refusals").env("TARGET", target.to_str().unwrap()).env("PORT", port);
    let gaps = Test::of(program).repeats().join("\n");

    for expected in ["file, which is outside /data", "io_setup", "10.0.0.99:1, which is outside"] {
        assert!(gaps.contains(expected), "{gaps}");
    }
    assert!(listener.accept().is_err());
}

#[test]
fn probes_for_optional_features_are_not_reported() {
    require_support!();
    assert_eq!(Test::of(probe("harmless_probes")).repeats(), [""; 0]);
}

#[test]
fn options_without_their_effect_are_reported() {
    require_support!();
    let gaps = Test::of(probe("options_without_effect")).repeats().join("\n");
    for expected in ["limit on address space", "0x5420 on a terminal"] {
        assert!(gaps.contains(expected), "{gaps}");
    }
}

#[test]
fn refused_netlink_socket_is_named() {
    require_support!();
    let expected = "node: was refused a netlink socket of the type 3 and the protocol 15";
    assert_eq!(Test::of(probe("socket_for_device_events")).repeats(), [expected]);
}

fn compare_terminal_sequences(count: u32) {
    let mut real = std::process::Command::new(executable());
    let real = real.arg("terminal_sequences").env("SEQUENCES", count.to_string()).output().unwrap();
    assert!(real.status.success(), "{real:?}");

    let command = programs::exec::Command::new(executable()).args(["terminal_sequences"]);
    let simulated = command.env("SEQUENCES", count.to_string()).run(0).unwrap();

    let [real, simulated] =
        [real.stdout, simulated.stdout].map(|text| String::from_utf8(text).unwrap());
    for (real, simulated) in real.lines().zip(simulated.lines()) {
        assert_eq!(simulated, real);
    }
    assert_eq!(simulated.len(), real.len());
}

#[test]
fn line_discipline_matches_the_real_kernel() {
    require_support!();
    compare_terminal_sequences(40);
}

#[test]
#[ignore = "repeats `line_discipline_matches_the_real_kernel` at a larger size"]
fn line_discipline_campaign() {
    require_support!();
    compare_terminal_sequences(2_000);
}

#[test]
fn extended_attributes_are_reported_except_for_access_control_lists() {
    require_support!();
    let expected = ["descriptor", "link", "path"]
        .map(|way| format!("node: was refused the extended attribute \"user.by_{way}\""));
    assert_eq!(Test::of(probe("extended_attributes")).repeats(), expected);
}

#[test]
fn changes_to_a_temporary_directory_of_the_host_reach_only_a_copy() {
    require_support!();
    let host = tempfile::tempdir_in("/tmp").unwrap();
    for name in ["changed", "removed"] {
        std::fs::write(host.path().join(name), "old\n").unwrap();
    }

    let script = "cd $0; echo new >> changed; rm removed; mkdir added; ls; cat changed";
    let command =
        programs::exec::Command::new("sh").args(["-ec", script, host.path().to_str().unwrap()]);
    let output = command.run(0).unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "added\nchanged\nold\nnew\n");

    for name in ["changed", "removed"] {
        assert_eq!(std::fs::read_to_string(host.path().join(name)).unwrap(), "old\n");
    }
    assert!(!host.path().join("added").exists());
}
