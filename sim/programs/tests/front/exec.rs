//! `orrery-sim exec`, and the same from Rust.
#![cfg(unix)]

use std::{
    fs::{self, File, Permissions},
    io::Write as _,
    os::unix::fs::{PermissionsExt as _, symlink},
    process::Stdio,
    time::Duration,
};

use programs::exec::{Command, Ending};

use super::command::{Directory, can_run};

fn shell(script: &str) -> Command {
    Command::new("sh").args(["-c", script])
}

#[test]
fn streams_stay_separate_and_exact() {
    if !can_run(&["sh", "cat"]) {
        return;
    }
    let input = Vec::from_iter((0..=255).cycle().take(3 << 20));

    let output = shell("cat; printf '{name}{{' >&2; exit 7").input(&*input).run(0).unwrap();
    assert_eq!(output.ending, Ending::Exited(7));
    assert!(output.stdout == input, "the output differs from the input");
    assert_eq!(output.stderr, b"{name}{{");
}

#[test]
fn seed_decides_the_run() {
    if !can_run(&["sh"]) {
        return;
    }
    let race = shell("echo a > last & echo b > last & wait; read last < last; test $last = b");

    let failure = race.find_failure(0..50).unwrap().expect("some order fails");
    assert_eq!(race.run(failure.seed).unwrap(), failure);
    assert!((0..50).any(|seed| race.run(seed).unwrap().ending.is_success()));
}

#[test]
fn every_command_ends() {
    if !can_run(&["sh", "sleep", "flock"]) {
        return;
    }
    let limit = Duration::from_secs(100);
    let ending = |script| shell(script).timeout(limit).run(0).unwrap().ending;

    assert_eq!(ending("sleep 99"), Ending::Exited(0));
    assert_eq!(ending("sleep 999 &"), Ending::Exited(0));
    assert_eq!(ending("kill $$").exit_code(), 143);
    assert_eq!(ending("while sleep 30; do :; done"), Ending::TimedOut(limit));
    assert_eq!(ending("flock lock flock lock true"), Ending::Deadlocked);
}

#[test]
fn copy_keeps_modes_and_links_and_leaves_the_original() {
    if !can_run(&["sh", "stat", "readlink", "cat"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("file", "old\n");
    fs::set_permissions(directory.path("file"), Permissions::from_mode(0o640)).unwrap();
    symlink("file", directory.path("link")).unwrap();
    directory.write("test", "stat -c %a file; readlink link; echo new >> link; cat file");

    assert_eq!(directory.run("exec -- sh test").exits_with(0).stdout, "640\nfile\nold\nnew\n");
    assert_eq!(directory.read("file"), "old\n");
}

#[test]
fn relative_script_runs_from_the_copy() {
    if !can_run(&["sh"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("script", "#!/bin/sh\necho $1 > $0.out && cat script.out");
    fs::set_permissions(directory.path("script"), Permissions::from_mode(0o755)).unwrap();

    assert_eq!(directory.run("exec -- ./script word").exits_with(0).stdout, "word\n");
}

#[test]
fn large_directory_is_read_in_place() {
    if !can_run(&["sh", "stat"]) {
        return;
    }
    let directory = Directory::new();
    fs::create_dir(directory.path("target")).unwrap();
    File::create(directory.path("target/big")).unwrap().set_len(1 << 30).unwrap();
    directory.write("test", "stat -c %s target/big; echo > target/new; exit 0");

    let in_place = directory.run("exec -- sh test").exits_with(0);
    assert_eq!(in_place.stdout, "1073741824\n");
    assert!(in_place.stderr.contains(r#"exceeds 128 MiB at "target/big""#), "{}", in_place.stderr);

    let named = directory.run("exec --read-only target -- sh test").exits_with(0);
    assert_eq!(named.stdout, "1073741824\n");
    assert!(!directory.path("target/new").exists());

    directory.write("target/CACHEDIR.TAG", "");
    assert_eq!(directory.run("exec -- sh test").exits_with(0).stdout, named.stdout);
    assert!(!directory.path("target/new").exists());
}

#[test]
fn sweep_prints_the_command_that_repeats_a_failure() {
    if !can_run(&["sh", "od"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("test", "test $(od -An -N1 -tu1 /dev/urandom) -gt 50 || exit 3");

    let sweep = directory.run("exec --seeds 100 --timeout 5s -- sh test").exits_with(3);
    let (_, command) = sweep.stderr.split_once("repeat it with: orrery-sim ").unwrap();
    directory.run(command.trim()).exits_with(3);

    let flags = command.strip_prefix("exec ").unwrap();
    let hint = format!("debug it with: orrery-sim exec --gdb {flags}");
    assert!(sweep.stderr.contains(&hint), "{}", sweep.stderr);
}

#[test]
fn sweep_gives_each_seed_the_input_without_waiting_for_its_end() {
    if !can_run(&["sh"]) {
        return;
    }
    let directory = Directory::new();
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_orrery-sim"));
    command.args(["exec", "--seeds", "2", "--env", "A=b", "sh", "-c", "read line; echo $line$A"]);
    command.current_dir(directory.path("")).stdin(Stdio::piped());

    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    input.write_all(b"a\n").unwrap();
    assert_eq!(child.wait_with_output().unwrap().stdout, b"ab\nab\n");
}

#[test]
fn bad_input_is_named() {
    if !can_run(&["sh"]) {
        return;
    }
    for (arguments, error) in [
        ("-- no-such-program", "in no directory of PATH"),
        ("-- ./missing", "failed to read the program"),
        ("--seeds 0 -- sh", "--seeds"),
        ("--seed 18446744073709551615 --seeds 2 -- sh", "the last seed"),
        ("--timeout 0 -- sh", "the timeout must be"),
        ("--env =1 -- sh", "not the name of a variable"),
        ("--read-only .. -- sh", "is not below"),
    ] {
        Directory::new().run(&format!("exec {arguments}")).assert_error(error);
    }
}

#[test]
fn truncated_executable_is_named() {
    if !can_run(&["sh"]) {
        return;
    }
    let directory = Directory::new();
    directory.write_script("program", "");
    directory.write("program", &fs::read("/bin/true").unwrap()[..5_000]);
    directory.run("exec -- ./program").assert_error("truncated or damaged");
}

#[test]
fn manual_commands_have_their_exit_codes() {
    if !can_run(&["sh", "grep", "true"]) {
        return;
    }
    for (page, code) in [("docs/orrery-sim/flaky.md", 1), ("docs/orrery-sim/start.md", 0)] {
        let text = source_checks::documents::read(page);
        let line = text.lines().find_map(|line| line.strip_prefix("orrery-sim ")).unwrap();

        let directory = Directory::new();
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_orrery-sim"));
        command.args(shlex::split(line).unwrap()).current_dir(directory.path(""));
        assert_eq!(command.output().unwrap().status.code(), Some(code), "{line}");
    }
}

#[test]
fn absolute_path_in_a_file_reaches_the_original() {
    if !can_run(&["sh"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("library", "echo found");
    directory.write("test", format!(". {:?}", directory.path("library")));

    assert_eq!(directory.run("exec -- sh test").exits_with(0).stdout, "found\n");
}
