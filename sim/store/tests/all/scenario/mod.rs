//! Scenario files: parsing, validation and replay.

use std::process::Command;

use kv::core::{quorum::Level, time::Micros};
use sim::{
    generate::{self, Fixed},
    runner::nodes::run,
    scenario::{Action, ChangeAsked, ChangeKind, Operation, Scenario, conditional::ConditionalOp},
};
use sim_engine::low_level::{
    fault::{Fault, FaultKind},
    scenario::script::{ScriptStep as Step, Wire},
};

#[test]
fn scenario_round_trips_through_text() {
    for seed in 0..100 {
        for generate in [generate::scenario, generate::zones::scenario] {
            let scenario = generate(seed, &Fixed::default());
            assert_eq!(Scenario::parse(&scenario.text()).unwrap(), scenario, "seed {seed}");
        }
    }
}

#[test]
fn scenario_with_bom_and_crlf_reads_like_a_clean_one() {
    let scenario = generate::scenario(3, &Fixed::default());
    let text = format!("\u{feff}{}", scenario.text().replace('\n', "\r\n"));
    assert_eq!(Scenario::parse(&text).unwrap(), scenario);
}

#[test]
fn unsupported_file_version_is_rejected_first() {
    let scenario = generate::scenario(3, &Fixed::default());
    let text = scenario.text();
    let other = text.replacen("version: 1,", "version: 2, unheard_of: true,", 1);
    let error = Scenario::parse(&other).unwrap_err().to_string();
    assert!(error.starts_with("line 2, "), "{error}");
    assert!(error.contains("has version 2"), "{error}");
    assert_eq!(Scenario::parse(&text.replacen("version: 1,", "", 1)).unwrap(), scenario);
}

#[test]
fn parsed_scenario_runs_like_its_seed() {
    let scenario = generate::scenario(3, &Fixed::default());
    let read = Scenario::parse(&scenario.text()).unwrap();
    assert_eq!(run(&read, false).hash, run(&scenario, false).hash);
}

#[test]
fn parse_error_reports_line_and_column() {
    let fixed = Fixed { nodes: Some(4), operations: Some(5), ..Fixed::default() };
    let good = generate::scenario(0, &fixed).text();
    let error_after_edit = |from: &str, to: &str| {
        let text = good.replacen(from, to, 1);
        assert!(text != good, "{from:?} is missing from the text");
        Scenario::parse(&text).unwrap_err().to_string()
    };
    assert_eq!(error_after_edit("seed: 0,", "seed: x,"), "line 3, column 11: Expected integer");
    let unknown = error_after_edit("seed: 0,", "sede: 0,");
    assert!(unknown.starts_with("line 3, column 9: "), "{unknown}");
    assert!(unknown.contains("sede"), "{unknown}");
    let truncated = Scenario::parse(&good[..good.len() / 2]).unwrap_err().to_string();
    assert!(truncated.starts_with("line "), "{truncated}");
    let nodes = error_after_edit("nodes: 4", "nodes: 0");
    assert_eq!(nodes, "line 5, column 16: cluster.nodes is 0, but must be from 1 to 100");
    assert!(error_after_edit("probe_every", "probe_evry").contains("probe_evry"));
}

#[test]
fn out_of_range_values_are_rejected_by_name() {
    let good = generate::scenario(3, &Fixed { operations: Some(5), ..Fixed::default() });
    let parse_error = |corrupt: &dyn Fn(&mut Scenario)| {
        let mut bad = good.clone();
        corrupt(&mut bad);
        let error = Scenario::parse(&bad.text()).expect_err("the scenario is invalid").to_string();
        match error.split_once(": ") {
            Some((location, error)) if location.starts_with("line ") => error.to_string(),
            _ => error,
        }
    };
    let text = parse_error(&|bad| bad.network.usual.loss = u32::MAX);
    assert_eq!(text, "a link's loss is 4294967295, but must be from 0 to 1000");
    let text = parse_error(&|bad| bad.cluster.config.max_in_flight = 0);
    assert_eq!(text, "cluster.config.max_in_flight is 0, but must be from 1 to 1000000");
    let text = parse_error(&|bad| bad.cluster.config.limits.key = 0);
    assert_eq!(text, "cluster.config.limits.key is 0, but must be from 1 to 512");
    let text = parse_error(&|bad| bad.cluster.config.pull_every = Micros(0));
    assert_eq!(text, "cluster.config.pull_every is 0, but must be from 1000 to 3600000000");
    let text = parse_error(&|bad| bad.network.usual.latency_us = (2, 1));
    assert_eq!(text, "a link's latency_us: (2, 1) is not a range of microseconds up to 3600000000");
    let text = parse_error(&|bad| bad.operations[0].after_us = u64::MAX);
    assert!(text.starts_with("an operation's after_us is 18446744073709551615"), "{text}");
    assert!(parse_error(&|bad| bad.cluster.opened = u32::MAX).starts_with("cluster.opened is"));
    let text = parse_error(&|bad| bad.converge_within_ms = 0);
    assert_eq!(text, "converge_within_ms is 0, but must be from 1000 to 3600000");
    // Running this scenario would exhaust memory.
    let text = parse_error(&|bad| {
        bad.heal_at_ms = 3_600_000;
        bad.cluster.config.probe_every = Micros(1_000);
    });
    assert!(text.starts_with("timers would fire "), "{text}");
    let fault = |kind| Fault { at_ms: 0, for_ms: 1, kind };
    for (kind, expected_prefix) in [
        (FaultKind::Flapping(vec![1], 0), "a flapping partition's period is 0"),
        (FaultKind::Slow(1, u64::MAX), "a slow node's delay is"),
        (FaultKind::ClockJump(1, i64::MIN), "a clock's jump is -9223372036854775808"),
        (FaultKind::Storm { loss: 0, duplicate: 1_001, reorder: 0 }, "a storm's duplicate is 1001"),
    ] {
        let text = parse_error(&|bad| bad.faults.push(fault(kind.clone())));
        assert!(text.starts_with(expected_prefix), "{text}");
    }
}

#[test]
fn duplicate_values_and_unknown_nodes_are_rejected_with_location() {
    let fixed = Fixed { nodes: Some(3), operations: Some(5), ..Fixed::default() };
    let good = Scenario { changes: Vec::new(), ..generate::scenario(3, &fixed) };
    let via_n1 = |operation| Operation { node: 1, ..operation };
    let operations = good.operations.into_iter().map(via_n1).collect();
    let good = Scenario { operations, stale: None, cut_off: Vec::new(), ..good };
    let parse_error = |corrupt: &dyn Fn(&mut Scenario)| {
        let mut bad = good.clone();
        corrupt(&mut bad);
        let text = bad.text();
        let error = Scenario::parse(&text).expect_err("the scenario is invalid").to_string();
        let line: usize = error["line ".len()..error.find(',').unwrap()].parse().unwrap();
        (text.lines().nth(line - 1).unwrap().trim().to_string(), error)
    };
    let put = |value: &str| Action::Put("k".into(), value.into(), Level::Quorum);
    let (line, error) = parse_error(&|bad| {
        bad.operations[1].action = put("same");
        bad.operations[4].action = put("same");
    });
    assert!(error.contains("operations 1 and 4 both write \"same\" to \"k\""), "{error}");
    assert!(line.contains("same") || line.starts_with('('), "{line}");
    let change = |kind| ChangeAsked { at_ms: 1, kind };
    let (_, error) = parse_error(&|bad| bad.changes.push(change(ChangeKind::Leave(9))));
    assert!(
        error.ends_with(
            "a change refers to node 9; valid nodes are 1 to 4, those beyond 3 only if they join"
        ),
        "{error}"
    );
    let (_, error) = parse_error(&|bad| bad.operations[2].node = 7);
    assert!(error.ends_with("an operation refers to node 7; valid nodes are 1 to 3"), "{error}");
}

#[test]
fn invalid_script_is_rejected_or_reported() {
    let fixed = Fixed { nodes: Some(3), replication: Some(3), ..Fixed::default() };
    let scripted = |script: Vec<Step>| Scenario {
        script,
        changes: Vec::new(),
        stale: None,
        cut_off: Vec::new(),
        ..generate::scenario(1, &fixed)
    };
    let parse_error = |script| {
        let error = Scenario::parse(&scripted(script).text()).unwrap_err().to_string();
        error.split_once(": ").expect("the error has a location").1.to_string()
    };
    let wire = |to| Wire { from: 1, to, says: "write 9.9".into(), after: 0 };
    assert!(parse_error(vec![Step::Ask(1_000_000)]).contains("invokes operation 1000000"));
    assert_eq!(
        parse_error(vec![Step::Ask(0), Step::Ask(0)]),
        "the script invokes operation 0 twice"
    );
    assert!(parse_error(vec![Step::Crash(0)]).contains("node 0"));
    assert!(parse_error(vec![Step::Deliver(wire(4))]).contains("node 4"));
    for step in [Step::Deliver(wire(2)), Step::Lose(wire(2)), Step::Fire(1, "Hedge".into())] {
        let violation =
            run(&scripted(vec![step]), false).violation.expect("the step cannot be executed");
        assert_eq!(violation.property, "script");
        assert!(violation.what.starts_with("step 0 cannot be executed"), "{violation}");
    }
    let crashes = scripted(vec![Step::Crash(1), Step::Crash(1), Step::Crash(2)]);
    assert_eq!(run(&crashes, false).violation, None);
}

#[test]
fn excessive_clock_skew_is_outside_fault_budget() {
    let mut scenario = generate::scenario(7, &Fixed::default());
    assert_eq!(generate::unfair(&scenario), None);
    let max_drift_us = i64::try_from(scenario.cluster.config.max_clock_drift.0).unwrap();
    scenario.cluster.clocks[0].offset_us = 3 * max_drift_us;
    assert!(generate::unfair(&scenario).unwrap().starts_with("a clock's skew exceeds"));
}

/// A full-server failure would seem fixed if its file were replayed in the node simulation.
#[test]
#[cfg_attr(not(madsim), ignore = "full servers need --cfg madsim; `cargo verify --all` runs it")]
fn replay_records_its_world_and_never_overwrites_input() {
    let sim = |args: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(args).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.code(), text(&output.stdout), text(&output.stderr))
    };
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_string();
    let file = path("full.ron");
    let log = path("a.log");
    let (code, trace, stderr) = sim(&["replay", "--seed", "1", "--world", "full", "--save", &file]);
    assert_eq!(code, Some(0), "{stderr}");
    assert!(trace.lines().next().unwrap().contains(" full server"), "{trace}");
    let (code, replayed, stderr) = sim(&["replay", &file, "--log", &log]);
    assert_eq!(code, Some(0), "{stderr}");
    // The header names the seed or the file. From the log hash on, the stories are the same.
    let from_hash = |story: &str| -> Vec<String> {
        story.split_whitespace().skip_while(|word| *word != "hash").map(String::from).collect()
    };
    assert!(!from_hash(&trace).is_empty(), "{trace}");
    assert_eq!(from_hash(&trace), from_hash(&replayed));
    let before = std::fs::read(&file).unwrap();
    for args in [["replay", &file, "--log", &file], ["replay", &file, "--save", &file]] {
        let (code, _, stderr) = sim(&args);
        assert_eq!(code, Some(2), "{stderr}");
        assert!(stderr.contains("each need their own file"), "{stderr}");
    }
    let (code, _, stderr) = sim(&["replay", "--seed", "1", "--log", &log, "--save", &log]);
    assert_eq!(code, Some(2), "{stderr}");
    assert!(stderr.contains("each need their own file"), "{stderr}");
    assert_eq!(std::fs::read(&file).unwrap(), before);
}

#[test]
fn invalid_input_exits_with_code_2() {
    let sim = |args: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(args).output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("bad.ron");
    std::fs::write(&file, "(seed: 1, cluster: 2)").unwrap();
    let (code, text) = sim(&["replay", file.to_str().unwrap()]);
    assert_eq!(code, Some(2));
    assert!(text.contains("line 1, column 20"), "{text}");
    assert_eq!(sim(&["replay", "no such file"]).0, Some(2));
    assert_eq!(sim(&["replay", file.to_str().unwrap(), "--nodes", "3"]).0, Some(2));
    assert_eq!(sim(&["--nodes", "0"]).0, Some(2));
    assert_eq!(sim(&["--nodes", "101"]).0, Some(2));
    assert_eq!(sim(&["--seeds", "0"]).0, Some(2));
    assert_eq!(sim(&["--unknown"]).0, Some(2));
}

/// Returns `base` with these membership changes, and with no stale or cut-off nodes.
fn with_changes(base: Scenario, changes: Vec<ChangeAsked>) -> Scenario {
    Scenario { changes, stale: None, cut_off: Vec::new(), ..base }
}

#[test]
fn liveness_tolerates_one_of_three_cut_off() {
    let fixed =
        Fixed { nodes: Some(3), replication: Some(3), operations: Some(60), ..Fixed::default() };
    for seed in 0..10 {
        let base = with_changes(generate::scenario(seed, &fixed), Vec::new());
        let violated = |cut_off| {
            let scenario = Scenario { cut_off, faults: Vec::new(), ..base.clone() };
            run(&scenario, false).violation.map(|violation| violation.property)
        };
        assert_eq!(violated(vec![2]), None, "seed {seed}");
        assert_eq!(violated(vec![1, 2]), Some("liveness"), "seed {seed}");
    }
}

#[test]
fn unusual_membership_changes_pass() {
    use ChangeKind::{Accuse, Cancel, Join, Leave};
    let everyone_leaves: Vec<ChangeKind> = (1..=3).map(Leave).collect();
    for (nodes, replication, kinds) in [
        // A single member: many concurrent joins, then a join followed by the member's leave.
        (1, 3, vec![Join; 8]),
        (1, 1, vec![Join, Leave(1)]),
        // As many replicas as members.
        (2, 2, vec![Leave(1), Join, Leave(2)]),
        (4, 4, vec![Join, Accuse(1), Leave(2)]),
        (3, 3, everyone_leaves),
        // Conflicting operator requests.
        (5, 3, vec![Leave(5), Accuse(5), Cancel, Leave(5), Leave(4), Cancel]),
        // Nonexistent node ids.
        (3, 2, vec![Leave(4), Accuse(4)]),
        (100, 5, vec![Join, Leave(1), Leave(50), Accuse(100), Join]),
    ] {
        let fixed = Fixed {
            nodes: Some(nodes),
            replication: Some(replication),
            operations: Some(60),
            ..Fixed::default()
        };
        let to_request = |kind: &ChangeKind| ChangeAsked { at_ms: 100, kind: *kind };
        let changes: Vec<ChangeAsked> = kinds.iter().map(to_request).collect();
        for seed in 0..if nodes == 100 { 2 } else { 20 } {
            let base = generate::scenario(seed, &fixed);
            let verdict = run(&with_changes(base, changes.clone()), false);
            let failed = verdict.violation;
            assert!(
                failed.is_none(),
                "N = {nodes}, R = {replication}, {kinds:?}, {seed}: {failed:?}"
            );
        }
    }
}

/// A request that the servers reject must not count as a violation, and dropped faults must be reported.
#[test]
#[cfg_attr(not(madsim), ignore = "full servers need --cfg madsim; `cargo verify --all` runs it")]
fn replay_reports_unsupported_parts_of_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("edited.ron");
    let replay = |world: &str, edit: &dyn Fn(&mut Scenario)| {
        let fixed = Fixed { nodes: Some(3), operations: Some(1), ..Fixed::default() };
        let mut scenario = with_changes(generate::scenario(0, &fixed), Vec::new());
        scenario.faults = Vec::new();
        scenario.operations[0].node = 1;
        scenario.network.links.clear();
        edit(&mut scenario);
        std::fs::write(&file, scenario.text()).unwrap();
        let args = ["replay", "--world", world, file.to_str().unwrap()];
        let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(args).output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    for (action, expected) in [
        (Action::PutFor("a".into(), "x".into(), 0, Level::All), "TTL of operation 0 is 0 ms"),
        (Action::Get("k".repeat(51), Level::All), "has 51 characters"),
    ] {
        let (code, stderr) = replay("full", &|edited| edited.operations[0].action = action.clone());
        assert_eq!(code, Some(2), "{stderr}");
        assert!(stderr.contains(expected), "{stderr}");
    }
    let long_tail = Fault { at_ms: 0, for_ms: 9, kind: FaultKind::LongTail };
    let (code, stderr) = replay("full", &|edited| edited.faults.push(long_tail.clone()));
    assert_eq!(code, Some(0), "{stderr}");
    assert!(stderr.contains("do not support 1 of this file's faults"), "{stderr}");

    let increment = Action::Conditional("conditional:a".into(), ConditionalOp::Increment);
    let (_, stderr) = replay("full", &|edited| edited.operations[0].action = increment.clone());
    assert!(stderr.contains("do not support 1 of this file's operations"), "{stderr}");

    for tuning in [
        r#"{"graceful_stops": [{"node": 9, "at_ms": 1, "for_ms": 1}]}"#,
        r#"{"moved_address": {"node": 9, "at_ms": 1, "for_ms": 1}}"#,
        r#"{"lost_messages": {"kind": "RingPromise", "from": 1, "to": 9, "at_ms": 1, "for_ms": 1}}"#,
    ] {
        let (_, stderr) =
            replay("node", &|edited| edited.cluster.tuning = serde_json::from_str(tuning).unwrap());
        assert!(stderr.contains("refers to node 9, which does not exist"), "{tuning}: {stderr}");
    }

    let kill = |node| ChangeAsked { at_ms: 100, kind: ChangeKind::Kill(node) };
    let (_, stderr) = replay("node", &|edited| edited.changes = [1, 2, 3].map(kill).into());
    assert!(stderr.contains("exceeds the fault budget"), "{stderr}");
}

#[test]
fn saved_plan_repeats_its_aimed_run() {
    let world = sim::runner::World::Node;
    let mut aimed = 0;
    for seed in 0..30 {
        let plan = sim_engine::low_level::aimed::plan(generate::focus::scenario(seed));
        let saved = sim::scenario::Plan::parse(&world.pinned(&plan).text()).unwrap();
        assert_eq!(world.run_plan(&saved, false).hash, world.run_plan(&plan, false).hash, "{seed}");
        aimed += usize::from(saved.planned_faults().len() > plan.planned_faults().len());
    }
    assert!(aimed > 15, "{aimed} runs aimed a fault");
}
