//! Each case checks what Linux does. It runs on the real kernel, and under the supervisor.

use super::probe::{Test, probe, require_support, run_for_real};

macro_rules! cases {
    ($($case:ident),+ $(,)?) => {$(
        #[test]
        fn $case() {
            require_support!();
            run_for_real(stringify!($case));
            assert_eq!(Test::of(probe(stringify!($case))).repeats(), [""; 0]);
        }
    )+};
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
    let outside = tempfile::tempdir().unwrap();
    let target = outside.path().join("file");
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();

    let port = listener.local_addr().unwrap().port().to_string();
    let program = probe("refusals").env("TARGET", target.to_str().unwrap()).env("PORT", port);
    let gaps = Test::of(program).repeats().join("\n");

    for expected in
        ["file, which is outside /data", "io_uring_setup", "10.0.0.99:1, which is outside"]
    {
        assert!(gaps.contains(expected), "{gaps}");
    }
    assert!(!target.exists());
    assert!(listener.accept().is_err());
}
