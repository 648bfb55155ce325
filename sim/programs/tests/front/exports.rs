//! The logs, the capture and the core files of a replay, in the tools that read them.
#![cfg(unix)]

use super::{
    command::Directory,
    debugging::{assert_contains, shell},
    stories::{REPLAY, store},
};

/// Replays the scenario, and returns what gdb prints of its only core.
fn stacks(directory: &Directory, flags: &str) -> String {
    let replay = directory.run(&format!("{REPLAY} --json --cores cores {flags}")).json();
    let [gdb] = &replay["cores"].as_array().unwrap()[..] else { panic!("{replay:#}") };
    shell(directory, &format!("{} -nx -batch -ex 'thread apply all bt'", gdb.as_str().unwrap()))
}

#[test]
fn exports_leave_the_story_unchanged() {
    let Some(directory) = store(&[]) else { return };
    let plain = directory.run(REPLAY).exits_with(1).stdout;
    let flags =
        "--calls db --logs out --files out --cores out --pcap out/pcap --stop-before-fault 1";
    let exported = directory.run(&format!("{REPLAY} {flags}")).exits_with(1).stdout;

    assert_contains(&exported, &[&plain, "stopped   before 1100.000 ms", "/b>, \"33\", 2) = 2\n"]);
    assert_eq!(directory.read("out/db/b"), "33");
    assert!(
        directory.read("out/db.log").ends_with("module 49\n\x1b[32msaving\x1b[0m n1 <img src=x>\n")
    );
}

#[test]
fn tshark_decodes_the_requests_on_loopback_and_between_nodes() {
    let Some(directory) = store(&["tshark"]) else { return };
    directory.run(&format!("{REPLAY} --pcap run.pcap")).exits_with(1);

    let fields =
        "-T fields -e ip.dst -e http.request.uri -e http.response.code -e tcp.checksum.status";
    let decoded = shell(
        &directory,
        &format!("tshark -n -o tcp.check_checksum:true -r run.pcap -Y http {fields}"),
    );
    assert_contains(&decoded, &["10.0.0.2\t/b/33\t\t1\n10.0.0.1\t/b/33\t\t1\n", "\t200\t1"]);
}

#[test]
fn gdb_prints_the_faulting_line_of_a_server() {
    let Some(directory) = store(&["gdb"]) else { return };
    directory.edit("scenario.ron", r#""b""#, r#""segfault""#);
    assert_contains(
        &stacks(&directory, "--logs logs"),
        &["SIGSEGV", "*(volatile int *) 8 = 1;", " in main ("],
    );
}

#[test]
fn gdb_prints_the_stacks_of_a_deadlock_at_a_chosen_time() {
    let Some(directory) = store(&["gdb"]) else { return };
    directory.edit("scenario.ron", r#""b""#, r#""deadlock""#);
    assert_contains(
        &stacks(&directory, "--node db --stop-at 1050.5"),
        &[" in lock_forward (", " in lock_backward ("],
    );
}

#[test]
fn core_before_a_crash_within_a_step_has_the_stack_of_its_write() {
    let Some(directory) = store(&["gdb"]) else { return };
    directory.edit(
        "scenario.ron",
        "HotSpot(2)",
        "FileCrashPoint(node: 1, operations: 1, is_kill: true)",
    );

    assert_contains(
        &directory.run(REPLAY).stdout,
        &["fault 1  kill of db before it writes 2 bytes"],
    );
    assert_contains(&stacks(&directory, "--node db --stop-before-fault 1"), &[" in save ("]);
}

#[test]
fn mistake_in_a_flag_is_reported() {
    let Some(directory) = store(&[]) else { return };
    for (flags, error) in [
        ("--pcap scenario.ron", "each need their own file"),
        ("--pcap test.toml", "only replaces a file that ends in .pcap"),
        ("--logs .", "--logs needs a new directory"),
        ("--cores new --node dc", "the hosts are db, web"),
        ("--cores new --node db --stop-at 1105", "there is no core file"),
        ("--logs new --stop-before-fault 2", "the story has 1 fault"),
        ("--logs new --stop-at 1h", "the run ends at"),
        ("--logs new --stop-before-operation 9999", "there is no op 9999"),
        ("--stop-at 5", "--cores"),
        ("--stop-before-operation 0", "--gdb"),
        ("--logs new --node db", "--gdb"),
        ("--process db", "--gdb"),
        ("--logs new --process db", "cannot be used with"),
        ("--gdb --json", "cannot be used with"),
        ("--gdb --logs new", "cannot be used with"),
        ("--gdb --cores new", "cannot be used with"),
        ("--gdb --stop-at 5 --stop-before-operation 0", "cannot be used with"),
        ("--gdb=65536", "invalid value"),
        ("--gdb=0 --node dc", "the hosts are db, web"),
        ("--gdb=0 --stop-at 1h", "the run ends at"),
        ("--gdb=0 --stop-before-fault 2", "the story has 1 fault"),
    ] {
        directory.run(&format!("{REPLAY} {flags}")).assert_error(error);
    }
    directory.run("run test.toml --html test.toml").assert_error("ends in .html");
}

#[test]
fn stop_before_an_operation_precedes_its_write() {
    let Some(directory) = store(&[]) else { return };
    directory.run(&format!("{REPLAY} --files out --stop-before-operation 0")).exits_with(1);
    assert!(!directory.path("out/db/b").exists());
}

#[test]
fn mistake_in_a_flag_of_a_command_debugger_is_reported() {
    let directory = Directory::new();
    for (arguments, error) in [
        ("exec --stop-at 5 -- true", "--gdb"),
        ("exec --process true -- true", "--gdb"),
        ("exec --gdb=port -- true", "invalid value"),
        ("exec --gdb --stop-at soon -- true", "expected milliseconds"),
        ("flaky --gdb", "--gdb needs --replay"),
        ("flaky --gdb -- true", "--gdb needs --replay"),
        ("flaky --replay saved.toml --stop-at 5", "--gdb"),
        ("flaky --replay saved.toml --gdb --json", "cannot be used with"),
    ] {
        directory.run(arguments).assert_error(error);
    }
}

#[test]
fn failed_copy_of_a_disk_is_an_error() {
    let Some(directory) = store(&[]) else { return };

    // This directory fits in PATH_MAX, but that of a node does not.
    let deep = vec!["d".repeat(255); 16].join("/");
    let output = directory.run(&format!("{REPLAY} --files {deep}")).exits_with(2);
    assert_contains(&output.stderr, &["failed to write"]);
}
