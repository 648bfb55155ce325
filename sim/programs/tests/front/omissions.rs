//! A replay must not pass silently without a part of its scenario.
#![cfg(unix)]

use super::{command::Directory, scenario::Scenario, stories::REPLAY};

const PAGE: &str = include_str!("../../../../docs/orrery-sim/test-file.md");
const SAVE: &str = r#"{"op": "save"}"#;
/// The field by which a scenario counts as a saved one.
const SAVED: &str = r#"programs: [("db", "0")]"#;

/// Returns the first block of the page in a language.
fn block(language: &str) -> &'static str {
    let (_, rest) = PAGE.split_once(&format!("```{language}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

fn example() -> Option<Directory> {
    let directory = Directory::with_test(block("toml"))?;
    directory.write("scenario.ron", block("ron"));
    Some(directory)
}

fn scenario() -> Scenario {
    Scenario::new(r#"(name: "db", nodes: 2)"#)
}

fn at_reply(fields: &str) -> String {
    format!("AtSite((nodes: [1], site: Reply, {fields}))")
}

/// Replays a scenario that does not fail, and returns the parts that did not happen. With any, there is no verdict.
#[track_caller]
fn omissions(directory: &Directory) -> Vec<String> {
    let output = directory.run(&format!("{REPLAY} --json"));
    let replay = output.json();
    let describe = |part: &serde_json::Value| {
        format!("{}: {}", part["what"].as_str().unwrap(), part["reason"].as_str().unwrap())
    };
    let parts: Vec<_> = replay["omissions"].as_array().unwrap().iter().map(describe).collect();

    let (code, verdict) =
        if parts.is_empty() { (0, "all properties held") } else { (2, "no_verdict") };
    output.exits_with(code);
    assert_eq!(replay["verdict"], verdict);
    parts
}

#[test]
fn example_of_the_reference_happens_entirely() {
    let Some(directory) = example() else { return };
    let story = directory.run(&format!("{REPLAY} --verbose")).exits_with(0).stdout;

    for part in ["to db1: save", "db1 starts the action", "kill of db1", "partition: db2"] {
        assert!(story.contains(part), "expected {part:?} in: {story}");
    }
    assert!(story.contains("all properties held"), "{story}");
}

#[test]
fn every_fault_of_the_reference_opens() {
    let Some(directory) = example() else { return };
    let tables = PAGE.split("\n\n").filter(|table| table.starts_with("| `kind` |"));
    let cells =
        tables.flat_map(|table| table.lines().skip(2)).filter_map(|row| row.split('|').nth(1));
    let kinds = Vec::from_iter(cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)));
    assert!(kinds.len() > 20, "{kinds:?}");

    let faults =
        (1..).zip(kinds).fold(scenario(), |all, (turn, kind)| all.fault(100 * turn, 50, kind));
    directory.write("scenario.ron", faults.text());
    omissions(&directory);
}

#[test]
fn faults_that_wait_in_vain_are_omissions() {
    let Some(directory) = example() else { return };
    let waiting = scenario()
        .fault(100, 100, &at_reply("effect: Kill, effect_us: 1000"))
        .fault(200, 100, "FileCrashPoint(node: 1, operations: 0, is_kill: true)")
        .fault(300, 100, "FailedFsync(1)")
        .fault(400, 100, "Basic(CrashPoint(node: 2, steps: 9, outputs: 0))")
        .fault(500, 100, r#"ListedStall(2, "call=wait4 pass=1 us=1000")"#)
        .fault(600, 0, "Corruption(2)")
        .fault(700, 0, "ConnectionReset(from: 1, to: 2, sent_us: 0)")
        .fault(1_000, 500, &at_reply("effect: Pause, effect_us: 9000, meanwhile: [Kill]"))
        .request(1_100, 1, SAVE)
        .request(1_600, 1, SAVE);
    directory.write("scenario.ron", waiting.text());

    assert_eq!(
        omissions(&directory),
        [
            "kill at the next reply after a write of db1: no node reached its site",
            "kill or power failure between file operations of db1: the node made too few file operations",
            "failed fsync of db1: the node made no fsync",
            "power failure within a step of db2: the node took too few steps",
            "stalled thread of db2 (call=wait4 pass=1 us=1000): no thread reached its place",
            "disk corruption of db2: the node has no durable data",
            "connection reset of db1 and db2: its link has carried no message by then",
            "kill of db1: it follows a change to a file, and the node made none in time",
        ]
    );

    let story = directory.run(&format!("{REPLAY} --html page.html")).exits_with(2).stdout;
    assert!(story.contains("NO VERDICT"), "{story}");
    assert!(story.contains("but 8 parts of the scenario did NOT HAPPEN"), "{story}");
    assert!(story.contains("too few steps\n  and 4 more"), "{story}");
    assert!(!story.contains("all properties held"), "{story}");
    assert!(directory.read("page.html").contains(r#""incomplete":["no property failed"#));
}

#[test]
fn faults_that_find_their_occasions_are_no_omissions() {
    let Some(directory) = example() else { return };
    let striking = scenario()
        .fault(100, 200, &at_reply("effect: Kill, effect_us: 1000"))
        .request(200, 1, SAVE)
        .fault(500, 200, "FileCrashPoint(node: 1, operations: 0, is_kill: true)")
        .request(600, 1, SAVE)
        .fault(1_000, 200, r#"ListedStall(2, "call=write pass=every us=1000")"#)
        .request(1_100, 2, SAVE)
        .fault(1_500, 200, "Kill([2])")
        .fault(1_550, 10, "Basic(Crash([2]))")
        .fault(1_600, 200, "Basic(Pause(2))")
        .fault(2_000, 200, "ProcessCrash(2)")
        .fault(2_100, 10, "Basic(Crash([2]))");
    directory.write("scenario.ron", striking.text());
    assert_eq!(omissions(&directory), [""; 0]);
}

#[test]
fn work_on_a_node_that_is_down_is_an_omission() {
    let Some(directory) = example() else { return };
    let faults = "(at_us: 900000, for_us: 800000, kind: Basic(Crash([1]))),
        (at_us: 1100000, for_us: 1000, kind: Basic(Pause(1))),
        (at_us: 1200000, for_us: 0, kind: GracefulStop(1)),
        (at_us: 1500000,";
    directory.edit("scenario.ron", "(at_us: 1500000,", faults);

    let parts = [r#"run "compact" on db1"#, "pause of db1", "graceful stop of db1", "kill of db1"];
    assert_eq!(omissions(&directory), parts.map(|part| format!("{part}: the node is down")));
}

#[test]
fn request_for_an_operation_that_is_gone_is_an_omission() {
    let Some(directory) = example() else { return };
    directory.edit("scenario.ron", r#""op": "save""#, r#""op": "store""#);
    assert_eq!(
        omissions(&directory),
        ["store: the test has no such operation, or no such route that works"]
    );
}

#[test]
fn saved_scenario_whose_fault_never_happens_leaves_a_sweep_without_a_verdict() {
    let test = "role = [{ name = 'node' }]\ncheck = [{ name = 'true', command = ['true'] }]";
    let Some(directory) = Directory::with_test(test) else { return };
    directory.write("saved.ron", Scenario::of_one_node().fault(100, 100, "FailedFsync(1)").text());

    let output =
        directory.run("run test.toml --seeds 1 --time 1s --directory . --json --junit x.xml");
    assert_eq!(output.json()["verdict"], "no_verdict");
    assert!(output.stderr.contains("delete it"), "{output:?}");
    output.assert_error("./saved.ron: at 100.000 ms, failed fsync of node: the node made no fsync");
    assert!(directory.read("x.xml").contains(r#"failures="0" errors="1""#));
    assert!(directory.read("sweep.html").contains(r#"<header class="no_verdict">"#));
}

#[test]
fn seeds_with_faults_of_its_kind_make_up_for_a_saved_fault() {
    let test = "role = [{ name = 'node' }]\ncheck = [{ name = 'true', command = ['true'] }]";
    let Some(directory) = Directory::with_test(test) else { return };
    let late = Scenario::of_one_node().cluster(SAVED).fault(3_001, 100, "Kill([1])");
    directory.write("saved.ron", late.text());

    let sweep = directory.run("run test.toml --seeds 24 --directory .");
    sweep.assert_passes_with("other runs make up for 1 part that did not happen");
}

#[test]
fn fault_whose_site_is_gone_moves_to_the_sites_of_this_build() {
    let test = r#"
        role = [{ name = "node" }]
        workload = { operations.save = {}, requests = 1 }
        client.tool.requests.save = ["sh", "-c", "echo 1 > a; echo 1 > b"]
        check = [{ name = "both or none", within = "1ms", command = ["sh", "-c", "test -s b || ! test -s a"] }]
        budget = { aimed_runs = 0, shrink_runs = 0 }
        faults.crashes = false
    "#;
    let Some(directory) = Directory::with_test(test) else { return };
    let gone = "AtSite((nodes: [1], site: File(1), effect: Kill, effect_us: 1000))";
    let scenario = Scenario::of_one_node().heal_at(500).fault(100, 300, gone).request(200, 1, SAVE);
    std::fs::create_dir(directory.path("saved")).unwrap();
    directory.write("saved/old.ron", scenario.text());

    let sweep = "run test.toml --seeds 1 --directory saved";
    let failure = directory.run(&format!("{sweep} --json")).exits_with(1).json();
    assert_eq!(failure["violation"]["property"], "both or none");
    std::fs::remove_file(failure["scenario"].as_str().unwrap()).unwrap();

    directory.edit("test.toml", "echo 1 > a; echo 1 > b", "echo 1 > b; echo 1 > a");
    directory.run(sweep).assert_passes_with("other runs make up for 1 part");
}

#[test]
fn misspelled_entries_are_errors() {
    let Some(directory) = example() else { return };
    for (from, to, error) in [
        ("Kill([1])", "FileCrashPoint(node: 1, operations: 0, is_kill: true, nodes: 2)", "`nodes`"),
        ("Partition([2])", "Storm(loss: 1, duplicate: 0, reorder: 0, delay: 9)", "`delay`"),
        ("compact", "compakt", "compakt"),
    ] {
        directory.write("scenario.ron", block("ron").replace(from, to));
        directory.run(REPLAY).assert_error(error);
    }
}

#[test]
fn fault_before_readiness_and_work_that_waits_until_healing_are_omissions() {
    let Some(directory) = example() else { return };
    let slow = "count = 2\ncommand = ['sh', '-c', 'sleep 2; echo up; sleep 99']\nready.log = 'up'";
    directory.edit("test.toml", "count = 2", slow);
    directory.edit("test.toml", "sleep 1;", "sleep 3;");
    directory.edit("scenario.ron", "(at_us: 2000000", "(at_us: 2500000");
    directory.edit(
        "scenario.ron",
        "changes: [",
        r#"changes: [(at_ms: 900, kind: Task("compact", 1)), "#,
    );

    assert_eq!(
        omissions(&directory),
        [
            "kill of db1: the nodes are not all ready by then",
            r#"run "compact" on db1: it still waits for another task when the faults heal"#,
        ]
    );
}

#[test]
fn futile_entry_is_an_error_by_hand_and_an_omission_once_saved() {
    let Some(directory) = example() else { return };
    let cases = [
        (100, 100, "ProcessCrash(1)".into(), "for a kill, write Kill([1])"),
        (200, 100, "Kill([])".into(), "it names no node"),
        (300, 100, "Basic(Partition([1, 2]))".into(), "one of its sides has no node"),
        (400, 100, "Clog([1], [1])".into(), "it covers no link"),
        (500, 100, "TornLog(1)".into(), "write Basic(Crash([1]))"),
        (600, 100, "TaskReordering(1)".into(), "write ThreadStalls(1)"),
        (700, 0, "Basic(Pause(1))".into(), "it has no duration"),
        (800, 100, "Basic(Slow(1, 0))".into(), "its amount is zero"),
        (900, 100, at_reply("effect: LostMessage, effect_us: 0"), "use the site Send or Ack"),
        (3_001, 100, String::from("Kill([1])"), "before heal_at_ms, 3000"),
    ];

    let mut saved = scenario().cluster(SAVED).request(3_500, 1, SAVE);
    for (at_ms, for_ms, kind, advice) in &cases {
        directory.write("scenario.ron", scenario().fault(*at_ms, *for_ms, kind).text());
        let error = directory.run(REPLAY).exits_with(2).stderr;
        assert!(error.contains("line 21, column 39: extension.faults[0] can have no"), "{error}");
        assert!(error.contains(advice), "{error}");
        saved = saved.fault(*at_ms, *for_ms, kind);
    }

    directory.write("scenario.ron", saved.text());
    let parts = omissions(&directory);
    assert_eq!(parts.len(), cases.len() + 1, "{parts:#?}");
    assert_eq!(parts[cases.len()], "1 of 1 request: the faults heal first");
}

#[test]
fn futile_steps_requests_and_crashes_of_reliable_roles_are_errors() {
    let Some(directory) = example() else { return };
    for (from, to, error) in [
        ("at_ms: 1000", "at_ms: 4000", "line 15, column 19: changes[0] can have no effect"),
        (r#"Task("compact", 1)"#, "Wipe(1)", "give the node's role `wipes`"),
        ("after_us: 500000", "after_us: 5000000", "operations[0] can have no effect"),
        ("node: 1, action", "node: 3, action", "its node does not exist; choose one from 1 to 2"),
        ("Kill([1])", "Kill([3])", "extension.faults[0] can have no effect, because its node"),
    ] {
        directory.write("scenario.ron", block("ron").replace(from, to));
        directory.run(REPLAY).assert_error(error);
    }

    let advancing = at_reply("effect: Kill, effect_us: 0, meanwhile: [Requests(1)]");
    let unpaced = block("ron").replace("paced: true,", "");
    directory.write("scenario.ron", unpaced.replace("Kill([1])", &advancing));
    directory.run(REPLAY).assert_error("add `paced: true`");

    directory.write("scenario.ron", block("ron"));
    directory.edit("test.toml", "count = 2", "count = 2\nreliable = true");
    directory.run(REPLAY).assert_error("a `reliable` role never crashes");
}

#[test]
fn changed_library_precedes_its_directory() {
    let test = "role = [{ name = 'node' }]\nbudget.shrink_runs = 0\n\
                check = [{ name = 'fixed', within = '1ms', command = ['sh', '-c', '. {here}/lib/*.sh'] }]";
    let Some(directory) = Directory::with_test(test) else { return };
    std::fs::create_dir(directory.path("lib")).unwrap();
    directory.write("lib/library.sh", "false");
    directory.write("scenario.ron", Scenario::of_one_node().text());
    let failure = directory.run("shrink test.toml scenario.ron --json").exits_with(1).json();

    directory.write("lib/library.sh", "true");
    directory.write("lib/version-2", "");
    let replay = format!("replay test.toml {}", failure["scenario"].as_str().unwrap());
    let story = directory.run(&replay).exits_with(0).stdout;
    assert!(story.contains("lib/library.sh has changed"), "{story}");
}
