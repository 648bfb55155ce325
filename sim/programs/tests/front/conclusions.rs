//! The verdict of a search of a cluster in all its forms, its flags, and the files that it leaves.
#![cfg(unix)]

use std::fs;

use harness::Date;

use super::{
    command::{Directory, Output},
    scenario::Scenario,
    stories::REPLAY,
};

const TEST: &str = r#"
check = [{ name = "holds", within = "1ms", command = ["sh", "-c", "true"] }]
budget = { aimed_runs = 0, shrink_runs = 0 }
workload.duration = "1s"

[[role]]
name = "node"
environment = { TOKEN = "hunter2" }
"#;

fn break_check(directory: &Directory) {
    // It must hold in the rehearsal, which has no restart.
    directory.edit(
        "test.toml",
        "environment",
        "command = ['sh', '-c', 'echo >> starts; sync; exec sleep 1d']\nenvironment",
    );
    directory.edit("test.toml", r#""true""#, r#""test $(wc -l < starts) = 1""#);
}

#[test]
fn exit_code_json_junit_and_page_agree() {
    let Some(directory) = Directory::with_test(TEST) else { return };
    let assert_verdict = |code, verdict: &str, counts: &str| {
        let output = directory.run("run test.toml --seeds 4 --json --junit x.xml --html x.html");
        assert_eq!(output.exits_with(code).json()["verdict"], verdict);
        assert!(directory.read("x.xml").contains(counts), "{}", directory.read("x.xml"));

        // A search that does not begin has no page.
        let page = fs::read_to_string(directory.path("x.html")).ok();
        let class = if code == 0 { "passed" } else { verdict };
        let class = format!("<header class=\"{class}\">");
        assert_eq!(page.map(|page| page.contains(&class)), (code != 2).then_some(true));
    };

    assert_verdict(0, "all properties held", r#"failures="0" errors="0""#);
    break_check(&directory);
    assert_verdict(1, "failed", r#"failures="1" errors="0""#);
    directory.write("test.toml", "[[role]]");
    assert_verdict(2, "no_verdict", r#"failures="0" errors="1""#);
}

#[test]
fn saved_files_hold_no_variable_and_their_pages_are_ignored() {
    let Some(directory) = Directory::with_test(TEST) else { return };
    break_check(&directory);
    directory.run("run test.toml --seeds 4 --shard 1/1 --out shard.json").exits_with(1);
    let failure = directory.run("merge test.toml shard.json --json").exits_with(1).json();

    for file in ["shard.json", failure["scenario"].as_str().unwrap()] {
        let text = directory.read(file);
        assert!(!text.contains("hunter2") && !text.contains("sleep 1d"), "{text}");
    }

    let ignore = "regressions/test/.gitignore";
    assert!(directory.read(ignore).lines().any(|line| line == "*.html"));
    directory.write(ignore, "mine");
    directory.run("run test.toml --seeds 1").exits_with(1);
    assert_eq!(directory.read(ignore), "mine");
}

#[test]
fn naming_a_seed_changes_neither_its_runs_nor_its_date() {
    let Some(directory) = Directory::with_test(TEST) else { return };
    let hash = |flags| {
        let sweep = directory.run(&format!("run test.toml --json {flags}"));
        sweep.exits_with(0).json()["log_hash"].as_str().unwrap().to_owned()
    };
    assert_eq!(hash("--seed 0 --seeds 2"), hash("--seeds 2"));

    let earliest = Date::tomorrow();
    let mut replay = directory.command("replay test.toml --seed 0 --json");
    let replay = Output::of(replay.env_remove("ORRERY_SIM_DATE")).exits_with(0).json();
    let date: Date = replay["date"].as_str().unwrap().parse().unwrap();
    assert!((earliest..=Date::tomorrow()).contains(&date), "{date}");
}

#[test]
fn time_of_the_file_does_not_cut_the_seeds_of_the_command_short() {
    let test = TEST.replace("budget = {", "budget = { time = '1ms',");
    let Some(directory) = Directory::with_test(&test) else { return };
    directory.run("run test.toml --seeds 3 --jobs 1").assert_passes_with("3 seeds passed");
}

#[test]
fn retries_of_a_saved_failure_are_announced_and_end_with_their_time() {
    let test = TEST.replace("budget = {", "budget = { time = '1ms',");
    let Some(directory) = Directory::with_test(&test) else { return };
    directory.write("fixed.ron", Scenario::of_one_node().fault(100, 100, "Kill([1])").text());

    let output = directory.run("run test.toml --directory .").exits_with(0);
    assert!(output.stderr.contains("fixed.ron no longer fails; retrying it"), "{output:?}");
    assert!(output.stdout.contains("the time has allowed only"), "{output:?}");
}

#[test]
fn fault_that_the_file_turns_on_must_strike() {
    let test = format!("faults.with = ['full disk', 'failed fsync', 'disk corruption']{TEST}");
    let Some(directory) = Directory::with_test(&test) else { return };
    directory.run("run test.toml --seeds 1").assert_error("never struck in 1 seed");
}

#[test]
fn equal_faults_that_overlap_keep_their_own_ends() {
    let Some(directory) = Directory::with_test(TEST) else { return };
    let kinds = ["Kill([1])", "Basic(Crash([1]))", "Basic(Pause(1))", "StalledFsync(1)"];

    let mut scenario = Scenario::of_one_node().heal_at(6_000);
    for (second, kind) in (1..).zip(kinds) {
        let at_ms = 1_000 * second;
        scenario = scenario.fault(at_ms, 400, kind).fault(at_ms + 100, 100, kind);
    }
    let listed = "faults: [(at_ms: 5000, for_ms: 400, kind: Pause(1)), (at_ms: 5100, for_ms: 100, kind: Pause(1))],";
    directory.write("scenario.ron", scenario.text().replace("faults: [],", listed));

    // The second kill and the second power failure find their node down.
    let story = directory.run(&format!("{REPLAY} --verbose")).exits_with(2).stdout;
    let ends = story.lines().filter_map(|line| Some(line.rsplit_once("until ")?.1.to_owned()));
    let expected = (1..=5).flat_map(|second| [400, 200].map(|ms| format!("{second}{ms}.000")));
    assert_eq!(ends.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "{story}");
}
