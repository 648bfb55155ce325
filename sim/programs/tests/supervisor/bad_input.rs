//! A program that cannot run, or that exceeds a limit, gets an error with the cause.

use programs::Program;

use super::probe::{Test, probe, require_support};

#[track_caller]
fn assert_fails(program: Program, expected: &str) {
    let failure = Test::of(program).failure();
    assert!(failure.violation.what.contains(expected), "{failure}");
    assert!(failure.scenario.is_none(), "{failure}");
}

#[test]
fn executable_that_cannot_run() {
    require_support!();
    assert_fails(Program::new("no-such-program"), "is in no directory of PATH");
    assert_fails(Program::new("./missing"), "No such file");
    assert_fails(Program::new("/dev/zero"), "is not a regular file");
    assert_fails(Program::new("./Cargo.toml"), "neither a Linux program for x86-64 nor a script");
}

#[test]
fn mistake_in_the_description() {
    require_support!();
    assert_fails(probe("files").arg("{adress}"), "{adress} is not a placeholder");
    assert_fails(probe("files").file("../outside", ""), "within the node's directory");
    assert_fails(probe("files").arg("a\0b"), "zero byte");
}

#[test]
fn program_that_never_becomes_ready() {
    require_support!();
    assert_fails(
        probe("echo_server").ready_when_listening(1),
        "does not listen on port 1 (its ports are [7000])",
    );
    assert_fails(probe("echo_server").ready_when_logged("up"), "has not logged \"up\"");
}

#[test]
fn program_that_exits_at_once() {
    require_support!();
    let program = Program::new("sh").args(["-c", "printf 'bad \\033[2J\\007option' >&2; exit 2"]);
    assert_fails(program.clone(), "has exited with code 2");
    assert_fails(program.allows_exit(), "bad \\u{7}option");
    assert_fails(probe("segfault"), "was ended by SIGSEGV");
    assert_fails(
        Program::new("sh").args(["-c", "exec 2> /dev/null; : > /usr/file"]),
        "was refused a change to /usr/file",
    );
}

#[test]
fn program_that_spins() {
    require_support!();
    assert_fails(probe("spin"), "spins: a thread loops without a system call");
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn long_program_that_calls_without_end() {
    require_support!();
    assert_fails(probe("busy"), "system calls without waiting once");
}

#[test]
fn step_that_is_slow_in_real_time_is_no_finding() {
    require_support!();
    // A loop that counts stays in one step for seconds of CPU time, on any host.
    let counter = Program::new(super::healthy::executable()).args(["count"]);
    let role = counter.ready_when_logged("done").role("node", 1..=1);
    let timeout = std::time::Duration::from_millis(200);
    let failure = Test::new(|sim| sim.role(role).step_timeout(timeout)).failure();

    assert_eq!(failure.violation.property, "configuration", "{failure}");
    assert!(failure.violation.what.contains("there is no verdict"), "{failure}");
}

#[test]
fn program_that_exceeds_a_limit() {
    require_support!();
    assert_fails(probe("fork_without_end"), "look for a fork without end");
    assert_fails(probe("fill_disk").disk(8 << 20), "fills its disk");
    assert_fails(Program::new("sh").args(["-c", "while :; do (:); done"]), "a thousand processes");
    assert_fails(probe("fill_log"), "lower its log level");
    Test::of(probe("memory_and_descriptors")).repeats();
}

#[test]
fn machine_that_forbids_ptrace() {
    require_support!();

    // The probe installs a seccomp filter, and executes another test of this program.
    let mut command = std::process::Command::new(super::probe::executable());
    command.arg("without_ptrace").arg(std::env::current_exe().unwrap());
    let output = command
        .args(["--exact", "supervisor::nondeterminism::identity_of_the_machine"])
        .output()
        .unwrap();

    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("does not allow ptrace"), "{text}");
    assert!(text.contains("kernel.yama.ptrace_scope"), "{text}");
}

#[test]
fn no_process_outlives_a_test_that_is_killed() {
    require_support!();
    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    command.args([
        "--ignored",
        "--exact",
        "supervisor::bad_input::long_program_that_calls_without_end",
    ]);
    let mut test = command.stdout(std::process::Stdio::null()).spawn().unwrap();

    // The inner test runs its program as a child of one of its threads.
    let probe = loop {
        assert!(
            test.try_wait().unwrap().is_none(),
            "the test has ended before its program was seen"
        );

        let threads = std::fs::read_dir(format!("/proc/{}/task", test.id())).unwrap().flatten();
        let children: String = threads
            .filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok())
            .collect();
        let is_probe = |child: &&str| {
            std::fs::read(format!("/proc/{child}/cmdline"))
                .is_ok_and(|line| line.ends_with(b"busy\0simulated\0"))
        };
        if let Some(child) = children.split_whitespace().find(is_probe) {
            break child.to_owned();
        }
        std::thread::yield_now();
    };

    test.kill().and_then(|()| test.wait()).unwrap();

    // A process that has ended has no command line. One that stayed would loop until the deadline.
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    while std::fs::read(format!("/proc/{probe}/cmdline")).is_ok_and(|line| !line.is_empty()) {
        assert!(std::time::Instant::now() < deadline, "the program is still running");
        std::thread::yield_now();
    }
}
