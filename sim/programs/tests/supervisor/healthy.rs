//! A limit of the simulation or of the host never makes a healthy program fail.

use std::{
    path::{Path, PathBuf},
    process,
};

use harness::Date;
use programs::exec::{Command, Ending, Output};

use super::probe::require_support;
use crate::front::{
    command::{self, Directory},
    images::{built, succeed},
};

pub(crate) fn executable() -> PathBuf {
    let sources = [Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/supervisor/healthy.c")];
    built("healthy", &sources, |path| {
        succeed(
            process::Command::new("cc").args(["-O1", "-pthread", "-o"]).arg(path).arg(&sources[0]),
        );
    })
}

fn case(arguments: &str) -> Command {
    Command::new(executable()).args(arguments.split(' '))
}

/// Returns the simulated time that a case has printed.
#[track_caller]
fn milliseconds(output: &Output) -> u64 {
    assert_eq!(output.ending, Ending::Exited(0), "{output:?}");
    str::from_utf8(&output.stdout).unwrap().trim().parse().unwrap()
}

#[track_caller]
fn assert_exceeds(ending: &Ending, limit: &str) {
    assert!(matches!(ending, Ending::Exceeded(what) if what.contains(limit)), "{ending:?}");
}

/// Runs `orrery-sim` on a program that keeps 1,100 files of the host open, under a flag of `ulimit`.
fn open_files(limit: &str, arguments: &str) -> command::Output {
    let directory = Directory::new();
    let mut shell = process::Command::new("sh");
    shell.args([
        "-c",
        &format!(r#"ulimit {limit} && exec "$0" {arguments} -- "$1" open_files 1100"#),
    ]);
    shell.arg(env!("CARGO_BIN_EXE_orrery-sim")).arg(executable());
    shell.current_dir(directory.path("")).env("ORRERY_SIM_CACHE", directory.path("cache"));
    command::Output::of(&mut shell)
}

#[test]
fn soft_limit_on_descriptors_restricts_no_job() {
    require_support!();
    let report = open_files("-Sn 1024", "flaky --json --seeds 8 --jobs 8").exits_with(0).json();
    assert_eq!(report["tests"][0]["verdict"], "passed", "{report:#}");
}

#[test]
fn hard_limit_on_descriptors_is_no_error_of_the_program() {
    require_support!();
    for arguments in ["exec", "flaky --seeds 2"] {
        open_files("-n 1024", arguments).assert_error("the host has run out of descriptors");
    }
}

#[test]
fn full_node_waits_for_short_threads_only() {
    require_support!();
    let directory = Directory::new();
    directory.write("stalls.toml", "seed = 0\nstalls = ['call=getppid us=200000']");

    // All later threads wait for the lock of the first.
    let output = case("short_threads").run_with_stalls(directory.path("stalls.toml")).unwrap();
    assert_eq!(output.ending, Ending::Exited(0));
    assert_exceeds(&case("long_threads").run(0).unwrap().ending, "512 threads");
}

#[test]
fn hang_after_a_limit_is_no_verdict() {
    require_support!();
    assert_exceeds(&case("hang_without_inotify").run(0).unwrap().ending, "128 instances");
}

#[test]
fn spins_that_hand_over_a_turn_end_soon_and_repeat() {
    require_support!();
    let command = case("take_turns 40");
    let output = command.run(0).unwrap();
    assert!(milliseconds(&output) < 100, "{output:?}");
    assert_eq!(command.run(0).unwrap().hash, output.hash);
}

#[test]
fn spin_fails_only_if_nothing_can_end_it() {
    require_support!();
    assert_eq!(case("spin 9000000").run(0).unwrap().ending, Ending::Exited(0));

    let ending = case("spin 0").run(0).unwrap().ending;
    assert!(
        matches!(&ending, Ending::Spinning(what) if what.contains("thread 1000")),
        "{ending:?}"
    );
}

#[test]
fn holds_of_a_late_thread_stay_below_the_limit_together() {
    require_support!();
    let command = case("wait_in_three_ways").date("2030-01-01".parse::<Date>().unwrap());

    // Each sixteenth seed has a late thread. The default limit is 2 s, of which 5% stay free.
    let times = (15..512).step_by(16).map(|seed| milliseconds(&command.run(seed).unwrap()));
    let longest = times.max().unwrap();
    assert!((1_800..1_910).contains(&longest), "{longest} ms");
}

#[test]
fn stall_at_a_place_that_cannot_exist_is_an_error() {
    require_support!();
    let directory = Directory::new();
    for (place, cause) in [
        ("call=fsnyc", r#""fsnyc" is neither a system call nor `start`"#),
        ("module=/bin/true offset=1", "without its directory"),
        ("file= line=1", "`file` must be a name"),
    ] {
        directory.write("stalls.toml", format!("seed = 1\nstalls = ['{place} us=1']"));
        directory.run("exec --stalls stalls.toml -- true").assert_error(cause);
    }
}
