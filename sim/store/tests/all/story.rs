//! Failure traces ("stories"), as text and as JSON.

use std::collections::BTreeSet;

use kv::core::{
    env::Entry,
    message::{Body, KeyAnswer, KeyRequest, Message},
    quorum::Level,
    record::{Record, Version},
    ring::Change,
    time::Timestamp,
    types::{Epoch, Key, NodeId, OpId, Slot, Value},
};
use sim::{
    generate::{self, Fixed},
    judge::Held,
    runner::nodes::run,
    scenario::{Action, AdminRequest, Scenario},
    system::{Answer, Done, Happened, Outcome, Store, Verdict, version as version_of},
    text::versions::true_time,
};
use sim_engine::{
    Violation,
    low_level::{
        annotation::Annotation,
        fault::{Fault, FaultKind},
        story::{json, story},
        system::System as _,
        world::network::Fate,
    },
};

const WIDTH: usize = 90;

fn version(us: u64, node: u32) -> Version {
    Version { timestamp: true_time(us), node: NodeId(node) }
}

fn record(us: u64, node: u32, value: &str) -> Record {
    Record { version: version(us, node), value: Some(Value::trusted(value)) }
}

fn done(node: u32, action: Action, times: (u64, u64), outcome: Outcome) -> Done {
    let (invoked_us, returned_us) = times;
    Done {
        client: 3,
        node,
        action,
        invoked: invoked_us,
        invoked_us,
        returned: Some(returned_us),
        returned_us: Some(returned_us),
        outcome,
    }
}

/// Builds a run in which n1 writes to itself and n2, its message to n3 is lost, and a read sees only n3.
fn missed_write() -> (Scenario, Verdict) {
    let key = || Key::trusted("k");
    let old = record(1_000, 2, "v0");
    let new = record(20_000, 1, "v1");
    let storm = FaultKind::Storm { loss: 116, duplicate: 0, reorder: 30 };
    let mut scenario = generate::scenario(0, &Fixed { nodes: Some(3), ..Fixed::default() });
    scenario.cluster.replication = 3;
    scenario.stale = None;
    scenario.changes = Vec::new();
    scenario.operations = Vec::new();
    scenario.faults = vec![Fault { at_ms: 10, for_ms: 1_250, kind: storm.clone() }];
    let put = |value: &str| Action::Put("k".into(), value.into(), Level::Quorum);
    let get = || Action::Get("k".into(), Level::Quorum);
    let history = vec![
        done(2, put("v0"), (1_000, 3_400), Outcome::Ok(Answer::Written(old.version))),
        done(1, put("v1"), (20_000, 23_100), Outcome::Ok(Answer::Written(new.version))),
        done(3, get(), (30_000, 31_500), Outcome::Ok(Answer::Found(Some(old.clone())))),
        done(3, get(), (40_000, 41_000), Outcome::Failed("busy")),
    ];
    let sent = |id, from, to, body, fate| {
        let message = Message { epoch: Epoch(1), body };
        Happened::Sent(id, from, to, Box::new(message), fate)
    };
    let op = |sequence| OpId { shard: 0, sequence };
    let write = |sequence, record: &Record| -> Body {
        KeyRequest::Write {
            op: op(sequence),
            again: false,
            key: key(),
            record: record.clone(),
            sure_upto: Timestamp(0),
        }
        .into()
    };
    let found =
        KeyAnswer::Found { op: op(5), record: Some(old.clone()), horizon: Timestamp(0) }.into();
    let events = vec![
        (0, Happened::Phase("load")),
        (0, Happened::Started(1)),
        (1_000, Happened::Invoked(0)),
        (1_000, sent(1, 2, 3, write(1, &old), Fate::Arrives(800))),
        (1_000, sent(2, 2, 1, write(1, &old), Fate::Arrives(900))),
        (1_800, Happened::Arrived(1)),
        (1_900, Happened::Arrived(2)),
        (3_400, Happened::Ended(0)),
        (10_000, Happened::FaultBegan(storm.clone())),
        (15_000, Happened::Asked(2, AdminRequest::Change(Change::Leave(NodeId(1))))),
        (20_000, Happened::Invoked(1)),
        (20_000, sent(3, 1, 2, write(2, &new), Fate::Arrives(1_500))),
        (20_000, sent(4, 1, 3, write(2, &new), Fate::Lost)),
        (21_500, Happened::Arrived(3)),
        (
            21_500,
            sent(
                5,
                2,
                1,
                KeyAnswer::Written { op: op(2), again: false, newer: None }.into(),
                Fate::Arrives(1_600),
            ),
        ),
        (23_100, Happened::Arrived(5)),
        (23_100, Happened::Ended(1)),
        (25_000, Happened::Stopped(2, 3)),
        (30_000, Happened::Invoked(2)),
        (
            30_000,
            sent(6, 3, 1, KeyRequest::Read { op: op(5), key: key() }.into(), Fate::Arrives(700)),
        ),
        (30_700, Happened::Arrived(6)),
        (30_700, sent(7, 1, 3, found, Fate::Arrives(800))),
        (31_500, Happened::Arrived(7)),
        (31_500, Happened::Ended(2)),
        (40_000, Happened::Invoked(3)),
        (41_000, Happened::Ended(3)),
        (50_000, Happened::FaultEnded(storm)),
    ];
    let what =
        "stale read: op 1 completed with 20.000@n1; op 2 started later and returned 1.000@n2";
    let violation = Violation { also: vec!["P4"], ..Violation::new("P3", what) };
    let verdict = Verdict {
        violation: Some(violation.shown_by("k", &[1, 2])),
        hash: 0x1234,
        text: Some(String::new()),
        told: events,
        events: 27,
        tally: Default::default(),
        history,
        held: vec![
            (1, Held { is_owner: true, record: Some(new) }),
            (3, Held { is_owner: true, record: Some(old) }),
            (4, Held { is_owner: false, record: None }),
        ],
        simulated_us: 50_000,
        converged_us: None,
        cpu_beside: Default::default(),
        trace: Vec::new(),
        sent: Vec::new(),
    };
    (scenario, verdict)
}

#[test]
fn failure_trace_is_chronological_with_short_names() {
    let (scenario, verdict) = missed_write();
    insta::assert_snapshot!(story::<Store>(&scenario, &verdict, WIDTH));
}

#[test]
fn passing_trace_names_the_keys() {
    let (scenario, mut verdict) = missed_write();
    verdict.violation = None;
    verdict.held = Vec::new();
    insta::assert_snapshot!(story::<Store>(&scenario, &verdict, WIDTH));
}

#[test]
fn trace_omits_faults_of_unstarted_processes() {
    let (scenario, mut verdict) = missed_write();
    verdict.violation = None;
    verdict.held = Vec::new();
    let pause = FaultKind::Pause;
    verdict.told = vec![
        (0, Happened::Started(1)),
        (10_000, Happened::FaultBegan(pause(1))),
        (10_000, Happened::FaultBegan(pause(4))),
        (20_000, Happened::Started(4)),
        (30_000, Happened::FaultEnded(pause(4))),
        (40_000, Happened::FaultEnded(pause(1))),
    ];
    let story = story::<Store>(&scenario, &verdict, WIDTH);
    for (node, is_shown) in [(1, true), (4, false)] {
        let texts = [pause(node).beginning(), pause(node).ending()];
        assert_eq!(texts.map(|text| story.contains(&text)), [is_shown; 2], "{story}");
    }
}

/// Adds events to the run of [`missed_write`], and returns its story.
fn story_with(events: Vec<(u64, Happened)>) -> String {
    let (scenario, mut verdict) = missed_write();
    verdict.told.extend(events);
    verdict.told.sort_by_key(|(at, _)| *at);
    story::<Store>(&scenario, &verdict, 200)
}

fn append(node: u32, position: u64, entry: Entry) -> Happened {
    Annotation::Append { node, position, text: Store::show_entry(&entry) }.into_event()
}

#[test]
fn trace_shows_journal_entries_only_of_the_key() {
    let stored = |key| Entry::Record(Key::trusted(key), record(20_000, 1, "v1"));
    let purge = Entry::Collected(Slot(0), true_time(900), vec![Key::trusted("k")]);
    let trace = story_with(vec![
        (20_000, append(1, 4, stored("k"))),
        (20_000, append(1, 5, stored("other"))),
        (20_500, Annotation::Fsync { node: 1, upto: 5 }.into_event()),
        (21_500, append(2, 9, stored("k"))),
        (22_000, append(3, 2, purge)),
    ]);
    for line in [
        "n1 appends #4: \"k\" = \"v1\" v2@n1\n",
        "n1 fsyncs #4\n",
        "n3 appends #2: tombstone GC up to t=0.900: \"k\"\n",
        "n2 stops; 3 journal entries were not durable, including #9\n",
    ] {
        assert!(trace.contains(line), "{line}{trace}");
    }
    assert!(!trace.contains("\"other\""), "{trace}");
}

#[test]
fn trace_shows_timestamps_only_where_versions_tie() {
    let tied = Entry::Record(Key::trusted("k"), record(20_000, 3, "v2"));
    let trace = story_with(vec![(20_000, append(3, 2, tied))]);
    assert!(trace.contains("v2@n1 (t=20.000)"), "{trace}");
    assert!(trace.contains("v3@n3 (t=20.000)"), "{trace}");
    assert!(!trace.contains("v1@n2 (t="), "{trace}");
}

#[test]
fn trace_shows_necessary_messages_that_carry_no_record() {
    let necessary = |message| Annotation::Necessary { message }.into_event();
    let trace = story_with(vec![(21_500, necessary(5)), (30_000, necessary(6))]);
    for line in [
        "network n2 -> n1  acknowledged, for op 1 (sent at 21.500)  DELAYED (takes 1.6 ms)\n",
        "network n3 -> n1  read, for op 2 (sent at 30.000)  DELAYED (takes 700 us)\n",
    ] {
        assert!(trace.contains(line), "{line}{trace}");
    }
}

#[test]
fn nodes_report_their_ring_as_their_status() {
    let verdict = run(&generate::scenario(7, &Fixed::default()), true);
    let mut annotations = verdict.told.iter().filter_map(|(_, event)| Annotation::of(event));
    let is_ring = |annotation| matches!(annotation, Annotation::Status { node: 1, text } if text.starts_with("ring "));
    assert!(annotations.any(is_ring));
}

#[test]
fn json_trace_has_structured_requests_and_outcomes() {
    let scenario = generate::scenario(7, &Fixed::default());
    let verdict = run(&scenario, true);
    let trace = json::<Store>(&scenario, &verdict);
    let history = trace["history"].as_array().unwrap();
    assert_eq!(history.len(), verdict.history.len());
    let mut outcome_kinds = BTreeSet::new();
    for (entry, done) in history.iter().zip(&verdict.history) {
        let action: Action = serde_json::from_value(entry["asked"].clone()).unwrap();
        assert_eq!(action, done.action);
        let outcome = entry["outcome"].as_object().unwrap();
        assert_eq!(outcome.len(), 1, "{entry}");
        outcome_kinds.extend(outcome.keys().cloned());
        if let Outcome::Ok(Answer::Written(version)) = &done.outcome {
            assert_eq!(entry["outcome"]["ok"]["written"], version.to_string());
        }
    }
    assert!(outcome_kinds.contains("ok"), "{outcome_kinds:?}");
    assert!(outcome_kinds.len() > 1, "{outcome_kinds:?}");
}

/// Returns the timestamps of a trace, in order of appearance.
fn timestamps(text: &str) -> Vec<f64> {
    // A timestamp follows the marker and ends at column 12.
    let timestamp_field = |line: &str| line.get(1..12).map(|start| start.trim_start().to_string());
    let has_three_decimals =
        |start: &String| start.split_once('.').is_some_and(|(_, us)| us.len() == 3);
    text.lines()
        .filter_map(timestamp_field)
        .filter(has_three_decimals)
        .filter_map(|start| start.parse().ok())
        .collect()
}

#[test]
fn trace_is_bounded_ordered_and_free_of_debug_output() {
    let mut with_faults = 0;
    for seed in 0..20 {
        let scenario = generate::scenario(seed, &Fixed::default());
        let mut verdict = run(&scenario, true);
        let ok: Vec<(usize, &Done)> = verdict
            .history
            .iter()
            .enumerate()
            .filter(|(_, done)| version_of(done).is_some())
            .collect();
        let Some((index, done)) = ok.get(ok.len() / 2) else { continue };
        let index = *index;
        let key = done.action.key().to_string();
        let what = format!("op {index} is marked as a violation by this test");
        verdict.violation = Some(Violation::new("P3", what).shown_by(&key, &[index]));
        let text = story::<Store>(&scenario, &verdict, WIDTH);
        assert!(text.starts_with(&format!("seed {seed}: ")), "{text}");
        let failure_line = text.lines().rev().find(|line| line.starts_with("FAILED ")).unwrap();
        assert!(
            failure_line.starts_with(&format!("FAILED P3 quorum-visibility: op {index} is")),
            "{text}"
        );
        assert!(text.contains(&format!("op {index} ")), "{text}");
        assert!(text.lines().any(|line| line.starts_with('>')), "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= WIDTH), "{text}");
        for debug_output in ["Some(", "None", " { ", "Micros", "NodeId", "175921860", "17000000"] {
            assert!(!text.contains(debug_output), "{debug_output}\n{text}");
        }
        let timestamps = timestamps(&text);
        assert!(timestamps.is_sorted(), "{text}");
        assert!(timestamps.len() > 1, "{text}");
        assert!(text.lines().count() < 200, "{text}");
        with_faults += usize::from(text.contains("  fault "));
    }
    assert!(with_faults > 5, "{with_faults} traces mention faults");
}
