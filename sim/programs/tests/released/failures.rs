//! The failures that release a3a5e919 has saved.

use super::sample;
use crate::front::command::can_run;

const RELEASE: &str = "a3a5e919";

#[test]
fn scenario_of_revision_5_keeps_its_verdict() {
    if can_run(&["/usr/bin/python3"]) {
        let replay = sample(RELEASE).run("replay tool.toml lost-item.ron --json");
        let failure = replay.exits_with(1).json();
        assert_eq!(failure["violation"]["property"], "every saved item is listed");
    }
}

#[test]
fn saved_flaky_test_keeps_its_verdict() {
    if can_run(&["/usr/bin/python3"]) {
        let replay = "flaky --replay flaky-race.toml -- /usr/bin/python3 -m unittest test_tickets";
        let failure = sample(RELEASE).run(replay).exits_with(1);
        assert!(failure.stdout.contains("[1, 1] != [1, 2]"), "{}", failure.stdout);
    }
}
