//! A saved failure of programs must not pass silently.

use std::fs;

use super::command::{Directory, can_run};

const REPLAY: &str = "replay race.toml saved/race.ron";

fn race() -> Directory {
    let directory = Directory::new();
    directory.write("race.toml", include_str!("regressions/race.toml"));
    directory.write("race.sh", include_str!("regressions/race.sh"));
    fs::create_dir(directory.path("saved")).unwrap();
    directory
}

fn save_failure(directory: &Directory) {
    let failure = directory.run("run race.toml --jobs 1 --json").exits_with(1).json();
    fs::rename(failure["scenario"].as_str().unwrap(), directory.path("saved/race.ron")).unwrap();
}

fn fix(directory: &Directory) {
    directory.edit("race.sh", "echo 7 > step &", "echo 7 > step");
}

fn differences(directory: &Directory) -> String {
    directory.run(&format!("{REPLAY} --json")).exits_with(0).json()["differences"].to_string()
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    let unwrapped = Vec::from_iter(text.split_whitespace()).join(" ");
    assert!(unwrapped.contains(part), "expected {part:?} in: {text}");
}

#[test]
fn replay_names_the_changed_file_of_the_host() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let directory = race();
    save_failure(&directory);

    let replay = directory.run(&format!("{REPLAY} --json")).exits_with(1).json();
    assert_contains(&directory.read("saved/race.ron"), replay["log_hash"].as_str().unwrap());
    assert_eq!(replay["differences"].to_string(), "[]");

    fix(&directory);
    directory.write("new.sh", "");
    directory.edit("race.sh", "wait", "wait; . ${0%/*}/new.sh");
    let story = directory.run(REPLAY).exits_with(0).stdout;
    assert_contains(&story, "and failed linearizability");
    assert_contains(&story, "race.sh has changed");
    assert_contains(&story, "new.sh was not read by the saved run");

    let pass = directory.run("run race.toml --seeds 1").exits_with(0);
    assert_contains(&pass.stdout, "passes with 65 orders of threads");
}

#[test]
fn story_ends_with_three_lines_on_many_differences() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let directory = race();
    save_failure(&directory);

    fix(&directory);
    directory.edit("race.sh", "wait", "wait; for part in a b c; do . ${0%/*}/$part.sh; done");
    for part in ["a.sh", "b.sh", "c.sh"] {
        directory.write(part, "");
    }

    let story = directory.run(REPLAY).exits_with(0).stdout;
    let lines: Vec<_> = story.lines().skip_while(|line| !line.starts_with("This run")).collect();
    let starts = lines.iter().filter(|line| !line.starts_with(' '));
    assert_eq!(starts.count(), 3, "{story}");
    assert_contains(&story, "race.sh has changed. There are further differences");
    assert_contains(&differences(&directory), "c.sh was not read");
}

#[test]
fn test_without_a_workload_refuses_a_scenario_with_requests() {
    let test = "role = [{ name = 'node' }]\ncheck = [{ name = 'true', role = 'node', command = ['true'] }]";
    let Some(directory) = Directory::with_test(test) else { return };

    let network = "(usual: (latency_us: (100, 500), loss: 0, duplicate: 0, reorder: 0), links: [])";
    let scenario = |operations| {
        format!(
            "(seed: 0, network: {network}, operations: [{operations}], faults: [], heal_at_ms: 100, converge_within_ms: 1000, \
             cluster: (nodes: 1, roles: [(name: \"node\", nodes: 1, spares: 0)], sync_us: (1, 2), client_timeout_us: 1000))"
        )
    };
    directory.write("saved.ron", scenario(""));
    directory.run("replay test.toml saved.ron").exits_with(0);

    directory.write("saved.ron", scenario("(client: 1, after_us: 0, node: 1, action: ())"));
    directory.run("replay test.toml saved.ron").assert_error("this test has no workload");
}

#[test]
fn run_finds_a_lost_race_with_another_order() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let directory = race();
    save_failure(&directory);

    // The bug remains, but now needs the opposite order.
    directory.edit("race.sh", "7 > step &\necho 1", "1 > step &\necho 7");
    directory.run(REPLAY).exits_with(0);

    let failure = directory.run("run race.toml").exits_with(1).stdout;
    assert_contains(&failure, "saved/race.ron passes, but is not fixed");
    let (_, command) = failure.rsplit_once("orrery-sim ").unwrap();
    directory.run(command.trim()).exits_with(1);
}

#[test]
fn stored_sample_opens_with_and_without_its_record() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let sample = include_str!("regressions/race.ron");
    let directory = race();
    fix(&directory);

    directory.write("saved/race.ron", sample);
    let recorded = differences(&directory);
    assert_contains(&recorded, "and failed linearizability");
    assert_contains(&recorded, "race.sh is gone");

    let (plan, _) = sample.split_once("saved_run").unwrap();
    directory.write("saved/race.ron", format!("{plan}))"));
    assert_contains(&differences(&directory), "does not record its run");
}
