//! The search and its experiments, on commands that count as one test.

use std::path::Path;

use programs::flaky::{Cause, Search, Verdict};
use serde_json::Value;

use super::{assert_failures_repeat, findings};
use crate::front::command::{Directory, can_run};

const SLEEPER: &str = "echo > done & sleep 0.7; test -e done";

/// Searches a script, checks that it has one finding with this cause, which repeats, and returns that.
fn only_finding(script: &str, flags: &str, cause: &str) -> Value {
    let directory = Directory::new();
    directory.write("test.sh", script);
    let report = directory.run(&format!("flaky --json {flags} -- sh test.sh")).exits_with(1).json();

    assert_eq!(findings(&report), [format!("sh test.sh: {cause}")], "{report:#}");
    assert_failures_repeat(&directory, &report);
    report["tests"][0]["findings"][0].clone()
}

#[test]
fn flaky_wait_has_its_margin() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let finding = only_finding(SLEEPER, "--seeds 60", "wait");

    let margin_us = finding["margin_us"].as_u64().unwrap();
    assert!((690_000..720_000).contains(&margin_us), "{finding:#}");
}

#[test]
fn flaky_leaves_a_wait_beyond_the_limit_or_the_causes() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("test.sh", SLEEPER);

    for flags in ["--max-delay 600ms", "--causes race,clock"] {
        let report = directory
            .run(&format!("flaky --json --seeds 60 {flags} -- sh test.sh"))
            .exits_with(0)
            .json();
        assert_eq!(report["tests"][0]["verdict"], "passed");
    }
}

#[test]
fn flaky_slow_machine_reaches_a_lone_thread() {
    if !can_run(&["bash"]) {
        return;
    }
    let script = "exec bash -c 'read a _ < /proc/uptime; read b _ < /proc/uptime; ((${b/./} - ${a/./} < 20))'";
    only_finding(script, "--seeds 100 --causes wait", "wait");
}

#[test]
fn flaky_clock_names_its_boundary() {
    if !can_run(&["sh", "date"]) {
        return;
    }
    let same = |format| format!("test $(date +{format}) = $(date +{format})");
    for (script, summary) in [
        (same("%s"), "fails across the end of a second"),
        (same("%M"), "fails across the end of a minute"),
        (same("%F"), "fails across midnight"),
        (same("%m"), "fails across the end of a month"),
        ("test $(date +%d) != 31".into(), "fails on some days, such as 2026-03-31"),
    ] {
        assert_eq!(only_finding(&script, "--seeds 20 --causes clock", "clock")["summary"], summary);
    }
}

#[test]
fn flaky_summer_time_and_a_zone_are_causes() {
    if !can_run(&["sh", "date"]) || !Path::new("/usr/share/zoneinfo/Europe/Berlin").exists() {
        return;
    }
    let flags = "--seeds 20 --causes clock";
    let finding = only_finding("test $(date +%z) = $(date +%z)", flags, "clock");
    assert_eq!(finding["summary"], "fails around the change to summer time, as in Europe/Berlin");

    let in_utc = "test $(date +%z) = +0000";
    let finding = only_finding(in_utc, flags, "clock");
    assert_eq!(finding["summary"], "fails in another time zone, such as Europe/Berlin");

    let directory = Directory::new();
    directory.write("test.sh", in_utc);
    directory.run(&format!("flaky {flags} -- sh test.sh")).exits_with(1);
    directory.run(&format!("flaky {flags} --env TZ=UTC -- sh test.sh")).exits_with(0);
}

#[test]
fn flaky_separates_random_numbers_from_races() {
    if !can_run(&["sh", "od"]) {
        return;
    }
    only_finding("test $(od -An -N1 -tu1 /dev/urandom) -gt 40", "--seeds 40", "random");
    only_finding(
        "echo a > last & echo b > last & wait; read last < last; test $last = b",
        "--seeds 40",
        "race",
    );
}

#[test]
fn flaky_seeds_give_one_report_with_any_number_of_jobs() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let report = |jobs| {
        let directory = Directory::new();
        directory.write("test.sh", SLEEPER);
        let output = directory.run(&format!("flaky --json --seeds 60 --jobs {jobs} -- sh test.sh"));
        output.exits_with(1).json()["tests"].clone()
    };
    assert_eq!(report(1), report(4));
}

#[test]
fn flaky_replays_a_saved_failure_first_and_notes_its_fix() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("test.sh", SLEEPER);
    let first = directory.run("flaky --json --seeds 60 -- sh test.sh").exits_with(1).json();

    let without_search = "flaky --json --time 0s -- sh test.sh";
    let second = directory.run(without_search).exits_with(1).json();
    assert_eq!(second["tests"][0]["saved_rate"], first["tests"][0]["rate"]);

    directory.write("test.sh", "echo > done & wait; test -e done");
    let third = directory.run(without_search).exits_with(2).json();
    assert_eq!(third["tests"][0]["saved_rate"], first["tests"][0]["rate"]);

    let file = first["tests"][0]["findings"][0]["file"].as_str().unwrap();
    directory.run(&format!("flaky --replay {file}")).exits_with(0);
}

#[test]
fn flaky_opens_the_stored_sample_of_format_1() {
    if !can_run(&["sh", "date"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("saved.toml", include_str!("format-1.toml"));
    directory.run("flaky --replay saved.toml").exits_with(1);

    directory.edit("saved.toml", "format = 1", "format = 2");
    directory.run("flaky --replay saved.toml").assert_error("upgrade orrery-sim");
}

#[test]
fn flaky_fails_for_a_command_that_always_fails() {
    if !can_run(&["sh", "flock"]) {
        return;
    }
    let directory = Directory::new();
    let report =
        directory.run("flaky --json --seeds 5 -- flock lock flock lock true").exits_with(1).json();

    assert_eq!(findings(&report), ["flock lock flock lock true: broken"]);
    assert!(
        report["tests"][0]["findings"][0]["message"].as_str().unwrap().contains("waits forever")
    );
}

#[test]
fn flaky_has_no_verdict_without_a_disturbed_run() {
    if !can_run(&["true"]) {
        return;
    }
    let output = Directory::new().run("flaky --time 0s -- true").exits_with(2);
    assert!(output.stdout.contains("1 test had no run with a disturbance"), "{}", output.stdout);
}

#[test]
fn flaky_retries_a_test_before_it_calls_that_broken() {
    if !can_run(&["sh", "date"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("test.sh", "test $(date +%H) != 12");

    let report = directory.run("flaky --json --time 0s -- sh test.sh").exits_with(1).json();
    assert_eq!(findings(&report), ["sh test.sh: clock"]);
}

#[test]
fn flaky_message_is_bounded_for_any_output() {
    if !can_run(&["sh", "head"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("test.sh", "head -c 5000000 /dev/urandom; exit 1");
    let report = directory.run("flaky --json --time 0s -- sh test.sh").exits_with(1).json();

    assert!(report["tests"][0]["findings"][0]["message"].as_str().unwrap().len() <= 4 << 10);
}

#[test]
fn flaky_search_from_rust_returns_its_report() {
    if !can_run(&["sh", "od"]) {
        return;
    }
    let script = "test $(od -An -N1 -tu1 /dev/urandom) -gt 40";
    let report = Search::new(["sh", "-c", script]).seeds(40).run().unwrap();

    assert!(!report.has_passed());
    assert_eq!(report.tests[0].verdict, Verdict::Flaky);
    assert_eq!(report.tests[0].findings[0].cause, Cause::Random);
}

#[test]
fn exec_finds_a_wait_beyond_the_short_stalls() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("test.sh", "echo > done & sleep 1.5; test -e done");

    let output = directory.run("exec --seeds 200 -- sh test.sh").exits_with(1);
    assert!(output.stderr.contains("the failure needs 1 stall"), "{}", output.stderr);
    directory.run("exec --seeds 100 --max-delay 0 -- sh test.sh").exits_with(0);
}
