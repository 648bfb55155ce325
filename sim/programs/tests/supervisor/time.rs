//! The passing of time, and loops that make no system call.

use std::time::Duration;

use programs::exec::{Command, Output};

use super::probe::{Test, executable, probe, require_support};

fn run(case: &str) -> Output {
    let output = Command::new(executable()).arg(case).input("ab").run(0).unwrap();
    assert!(output.ending.is_success(), "{output:?}");
    output
}

/// Returns the lines that a case has printed.
fn lines(output: &Output) -> Vec<&str> {
    let text = str::from_utf8(&output.stdout).unwrap();
    text.strip_suffix("done\n").unwrap().lines().collect()
}

#[test]
fn timers_fire_a_little_late() {
    require_support!();
    let output = run("lateness");
    assert_eq!(lines(&output).len(), 3);
    for line in lines(&output) {
        assert!((1_000..1_200).contains(&line.parse().unwrap()), "{line} µs late");
    }
}

/// Returns whether a sweep reports that a kind of wait has missed a jump of the wall clock.
fn misses_jump(kind: &str, has_jumps: bool) -> bool {
    let test = Test::new(|sim| {
        let role = probe("long_wait").env("WAIT", kind).role("node", 1..=1);
        sim.role(role).clock_jumps(has_jumps).without_crashes().seeds(8).aimed_runs(1)
    });
    let summary = test.sim.run().unwrap_or_else(|failure| panic!("{failure}"));
    summary.not_checked.concat().contains("a jump of that clock")
}

#[test]
fn jump_of_the_wall_clock_is_reported_if_a_wait_should_follow_it() {
    require_support!();
    for kind in ["sleep", "timer"] {
        assert!(misses_jump(kind, true), "{kind}");
    }

    assert!(!misses_jump("relative", true));
    assert!(!misses_jump("sleep", false));
}

#[test]
fn cancel_on_set_is_reported_only_where_the_clock_can_jump() {
    require_support!();
    let gaps = Test::of(probe("watch_for_a_jump")).repeats().concat();
    assert!(gaps.contains("does not cancel"), "{gaps}");

    assert_eq!(run("watch_for_a_jump").not_checked, [""; 0]);
}

/// Libraries take a time of zero for a broken file system.
#[test]
fn directory_of_the_host_has_the_time_of_its_files() {
    require_support!();
    let output = Command::new("stat").args(["-c", "%Y", "/usr", "/usr/bin/env"]).run(0).unwrap();
    assert_eq!(str::from_utf8(&output.stdout).unwrap(), "1600000000\n1600000000\n");
}

#[test]
fn retries_until_a_timeout_take_few_calls() {
    require_support!();
    let tries: u32 = lines(&run("retries"))[0].parse().unwrap();
    assert!((500..2_000).contains(&tries), "{tries}");
}

#[test]
fn wait_that_counts_is_learned_and_the_streams_do_not_show_it() {
    require_support!();
    let output = run("counting_wait");
    let ["a", rounds, "b"] = lines(&output)[..] else { panic!("{output:?}") };
    assert!(rounds.parse::<u64>().unwrap() < 1_000, "{rounds} rounds");
    assert!(!output.not_checked.concat().contains("computed"), "{output:?}");
}

#[test]
fn wait_loop_repeats_in_a_cluster_and_is_kept_in_its_scenario() {
    require_support!();

    // A failure is reported only if its run repeats.
    let test = Test::new(|sim| {
        let role = probe("counting_wait_and_late_failure").role("node", 1..=1);
        sim.role(role).duration(Duration::from_secs(8)).shrink_runs(0)
    });
    let failure = test.failure();
    assert_eq!(failure.violation.property, "exit", "{failure}");
    let scenario = std::fs::read_to_string(failure.scenario.unwrap()).unwrap();
    assert_eq!(scenario.matches("\"address=0x").count(), 1, "{scenario}");
}
