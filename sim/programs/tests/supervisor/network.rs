//! Sockets, pipes and polling. The real kernel runs each case in a network namespace that has only loopback.

use std::{ops::Range, process::Command, time::Duration};

use tempfile::TempDir;

use super::probe::{Test, executable, probe, require_support};

/// The exit code of a probe that cannot create a namespace.
const NO_NAMESPACE: i32 = 77;
const SEQUENCES_PER_PROCESS: u32 = 250;

/// Runs a case on the real kernel, and returns its output, unless this machine forbids the namespace.
fn run_isolated(case: &str, variables: &[(&str, &str)]) -> Option<Vec<u8>> {
    let directory = TempDir::new().unwrap();
    let mut command = Command::new(executable());
    command.arg(case).env("ISOLATE", "1").envs(variables.iter().copied()).current_dir(&directory);

    let output = command.output().unwrap();
    if output.status.code() == Some(NO_NAMESPACE) {
        crate::skip("the comparison with the real kernel needs a network namespace");
        return None;
    }
    assert!(output.status.success(), "{case}: {output:?}");
    Some(output.stdout)
}

macro_rules! cases {
    ($($case:ident),+ $(,)?) => {
        pub const CASES: &[&str] = &[$(stringify!($case)),+];
        $(cases!(@test $case);)+
    };
    (@test $case:ident) => {
        #[test]
        fn $case() {
            require_support!();
            run_isolated(stringify!($case), &[]);
            assert_eq!(Test::of(probe(stringify!($case))).repeats(), [""; 0]);
        }
    };
}

cases!(
    bind_reserves_its_address,
    closed_connection_holds_its_port,
    listener_serves_only_its_address,
    reuseport_spreads_connections,
    full_backlog_delays_a_client,
    buffers_widen_the_window,
    user_timeout_ends_a_blocked_writer,
    heavy_traffic,
    options_are_checked,
    credentials_name_the_peer,
    packet_info_names_the_target,
    named_datagrams,
    batches_of_messages,
    splice_moves_bytes,
    copy_file_range_moves_offsets,
    half_close_is_an_edge,
    epoll_checks_its_arguments,
    every_wait_times_out,
    loopback_is_immediate,
    loopback_wakes_other_processes,
    closed_listener_resets_its_queue,
    urgent_byte_leaves_the_stream,
    refused_datagram_joins_the_error_queue,
    unfragmented_datagram_must_fit_the_link,
    bind_can_leave_the_port_to_connect,
    free_bind_takes_an_own_address,
);

#[test]
fn calls_without_their_effect_are_reported() {
    require_support!();
    run_isolated("missing_effects", &[]);
    let gaps = Test::of(probe("missing_effects")).repeats().join("\n");

    let options = ["18 of level 1", "3 of level 6", "9 of level 6", "25 of level 6"];
    for expected in options.into_iter().chain(["SO_LINGER", "SIGURG", "MSG_OOB"]) {
        assert!(gaps.contains(expected), "{gaps}");
    }
}

#[test]
fn low_port_is_granted_to_a_command_and_reported() {
    require_support!();
    let command = programs::exec::Command::new(executable()).args(["low_port"]);
    let output = command.run(0).unwrap();

    assert_eq!(output.stdout, b"done\n");
    assert!(output.not_checked.join("\n").contains("below 1024"), "{:?}", output.not_checked);
}

#[test]
fn free_bind_of_a_foreign_address_is_refused_and_reported() {
    require_support!();
    let gaps = Test::of(probe("free_bind_of_a_foreign_address")).repeats().join("\n");
    assert!(gaps.contains("IP_FREEBIND"), "{gaps}");
}

#[test]
fn urgent_byte_reaches_another_node() {
    require_support!();
    let test = Test::new(|sim| {
        sim.role(probe("urgent_server").role("server", 1..=1))
            .role(probe("urgent_client").role("client", 1..=1))
    });
    assert_eq!(test.repeats(), [""; 0]);
}

#[test]
fn errors_come_in_the_order_of_the_real_kernel() {
    require_support!();
    let Some(expected) = run_isolated("socket_errors", &[]) else { return };
    let program = probe("socket_errors").file("expected", expected);
    assert_eq!(Test::of(program).repeats(), [""; 0]);
}

#[test]
fn port_lingers_across_a_kill() {
    require_support!();
    let failure = Test::of(probe("serve_after_restart")).failure();
    assert!(failure.violation.what.contains("Address already in use"), "{failure}");

    Test::of(probe("serve_after_restart").env("REUSE", "1")).sim.check();
}

/// Replays a run in which the server loses power after a second, and returns the story.
fn story_of_silent_server(without_keepalive: bool) -> String {
    let scenario = format!(
        r#"(version: 2, scenario: (version: 1, seed: 0,
            cluster: (nodes: 2, roles: [(name: "server", nodes: 1, spares: 0), (name: "client", nodes: 1, spares: 0)],
                revision: 5, without_keepalive: {without_keepalive}, sync_us: (100, 1000), client_timeout_us: 1000000),
            network: (usual: (latency_us: (100, 500), loss: 0, duplicate: 0, reorder: 0), links: []),
            operations: [], faults: [], heal_at_ms: 60000, converge_within_ms: 1000),
            extension: (faults: [(at_us: 1000000, for_us: 58000000, kind: Basic(Crash([1])))]))"#
    );
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("silence.ron");
    std::fs::write(&path, scenario).unwrap();

    let test = Test::new(|sim| {
        sim.role(probe("echo_server").role("server", 1..=1))
            .role(probe("own_timeouts").role("client", 1..=1))
    });
    test.sim.replay(path).unwrap_or_else(|failure| panic!("{failure}"))
}

#[test]
fn keepalive_and_user_timeout_are_those_of_the_program() {
    require_support!();
    for without_keepalive in [false, true] {
        let story = story_of_silent_server(without_keepalive);
        assert!(story.contains("timeouts at 4 26 28 48"), "{story}");
    }
}

/// Records some random sequences on the real kernel. Under the supervisor, the probe compares each result with that record.
fn compare_sequences(seeds: Range<u32>) {
    let seeds = format!("{seeds:?}");
    let record = || run_isolated("socket_sequences", &[("SEEDS", &seeds)]);
    let Some(mut expected) = record() else { return };

    // On a busy machine a real close is late, although rarely. If two records differ, a third takes their place.
    if record().as_ref() != Some(&expected) {
        expected = record().expect("the namespace is still allowed");
    }

    let program = probe("socket_sequences").env("SEEDS", seeds).file("expected", expected);
    assert_eq!(Test::of(program.ready_within(Duration::from_secs(60))).repeats(), [""; 0]);
}

#[test]
fn random_sequences_match_the_real_kernel() {
    require_support!();
    compare_sequences(0..120);
}

#[test]
#[ignore = "takes minutes; run by `cargo verify --long`"]
fn long_random_sequences_match_the_real_kernel() {
    require_support!();
    for first in (0..10_000).step_by(SEQUENCES_PER_PROCESS as usize) {
        compare_sequences(first..first + SEQUENCES_PER_PROCESS);
    }
}
