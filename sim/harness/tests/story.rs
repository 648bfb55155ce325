//! Tests of what a story shows of a failure's cause: scheduled messages, journal activity, notes and statuses.

use std::path::Path;

use harness::{
    Violation,
    low_level::{
        annotation::Annotation,
        fault::FaultKind,
        log::StoryEvent,
        plan::PlannedFault,
        register::{self, Action, Protocol, Register},
        run::{LIVENESS, Verdict, run},
        story::{story, story_of_file},
        system::{Io, ScenarioOf},
        world::network::{Fate, Sent},
    },
};

use crate::timeline::{roles, store};

/// A node that sends each request to all nodes, which append it. It replies when its own copy arrives.
struct Broadcast {
    me: u32,
    nodes: u32,
}

type System = Register<Broadcast>;

impl Protocol for Broadcast {
    type Message = u64;
    type Value = u64;

    fn start(me: u32, nodes: u32, _: Vec<u64>) -> Self {
        Self { me, nodes }
    }

    fn ask(&mut self, ticket: u64, _: Action, io: &Io<System>) {
        for node in 1..=self.nodes {
            io.send(node, ticket);
        }
    }

    fn message(&mut self, from: u32, ticket: u64, io: &Io<System>) {
        io.append(ticket);
        if from == self.me {
            io.answer(ticket, ticket);
        }
    }
}

/// Returns a scenario without faults, in which n1 gets all requests, and its first messages to n2 have these fates.
fn scenario(fates: &[Fate]) -> ScenarioOf<System> {
    let mut scenario = register::scenario(1, 3);
    scenario.faults.clear();
    for operation in &mut scenario.operations {
        operation.node = 1;
    }
    let sent = (0..).zip(fates).map(|(after, fate)| Sent { from: 1, to: 2, after, fate: *fate });
    scenario.network.schedule = Some(sent.collect());
    scenario
}

/// Runs a scenario, and marks the operation at `index` as a violation.
fn failed(scenario: &ScenarioOf<System>, index: usize) -> Verdict<System> {
    let violation = Violation::new("marked", "by this test").shown_by("the register", &[index]);
    Verdict { violation: Some(violation), ..run::<System>(scenario, true) }
}

fn lines_with<'a>(story: &'a str, label: &str) -> Vec<&'a str> {
    story.lines().filter(|line| line.get(14..22).is_some_and(|it| it.trim() == label)).collect()
}

#[test]
fn scheduled_messages_are_shown_however_many_follow() {
    let fates =
        [Fate::Twice(10, 20), Fate::Lost, Fate::HeldBack(900), Fate::Arrives(3_000_000_000)];
    let scenario = scenario(&fates);

    let story = story(&scenario, &failed(&scenario, 30), 200);
    assert!(story.contains("earlier messages omitted"), "{story}");
    let shown = lines_with(&story, "network");
    assert_eq!(shown.len(), 5, "{story}");
    for mark in [
        "DUPLICATED (first delivery)",
        "DUPLICATE",
        "DROPPED (random loss)",
        "DELAYED (takes 900 us)",
        "DELAYED (never delivered)",
    ] {
        assert!(shown.iter().any(|line| line.ends_with(mark)), "{mark}\n{story}");
    }
}

#[test]
fn annotations_change_no_hash_and_need_a_schedule() {
    let scenario = register::scenario(1, 3);
    let kept = run::<System>(&scenario, true);
    let hashed = run::<System>(&scenario, false);
    assert_eq!((kept.hash, hashed.told.len()), (hashed.hash, 0));

    let all: Vec<_> = kept.told.iter().filter_map(|(_, event)| Annotation::of(event)).collect();
    assert!(all.iter().any(|it| matches!(it, Annotation::Append { position: 1, .. })));
    assert!(all.iter().any(|it| matches!(it, Annotation::Fsync { .. })));
    assert!(!all.iter().any(|it| matches!(it, Annotation::Necessary { .. })));
}

#[test]
fn journal_lines_follow_the_key_through_fsync_and_compaction() {
    let scenario = scenario(&[]);
    let mut verdict = failed(&scenario, 0);

    let append = |position, text: &str| Annotation::Append { node: 2, position, text: text.into() };
    let events = [
        append(1, "\"other\" = 1"),
        Annotation::Fsync { node: 2, upto: 1 },
        append(2, "\"the register\" = 2"),
        append(3, "\"the register\" = 3"),
        Annotation::Fsync { node: 2, upto: 2 },
        Annotation::Compacted { node: 2, text: "\"the register\" = 2".into() },
    ];
    verdict.told = events.map(|event| (1, event.into_event())).into();
    verdict.told.push((1, StoryEvent::Stopped(2, 1)));

    let story = story(&scenario, &verdict, 200);
    let shown: Vec<&str> = lines_with(&story, "journal").iter().map(|line| &line[22..]).collect();
    let expected = [
        "n2 appends #2: \"the register\" = 2",
        "n2 appends #3: \"the register\" = 3",
        "n2 fsyncs #2",
        "n2 compacts away \"the register\" = 2",
    ];
    assert_eq!(shown, expected);
    assert!(story.contains("1 journal entry was not durable, including #3"), "{story}");
}

#[test]
fn notes_and_statuses_are_capped_escaped_and_never_json() {
    let scenario = scenario(&[]);
    let mut verdict = failed(&scenario, 0);

    let notes = (0..20).map(|n| Annotation::Note { node: 1, text: format!("note\n{n}") });
    let statuses = ["leader", "leader", "follower"];
    let statuses = statuses.map(|text| Annotation::Status { node: 2, text: text.into() });
    verdict.told = notes.chain(statuses).map(|event| (1, event.into_event())).collect();

    let story = story(&scenario, &verdict, 200);
    assert_eq!([lines_with(&story, "note").len(), lines_with(&story, "status").len()], [16, 2]);
    for text in ["Earlier lines omitted: 4 note.", "n1: note\\n19\n", "n2: follower\n"] {
        assert!(story.contains(text), "{text}\n{story}");
    }
    assert!(!story.contains('{'), "{story}");
}

#[test]
fn story_of_a_scheduled_scenario_names_no_seed() {
    let scenario = scenario(&[]);
    let verdict = failed(&scenario, 0);
    assert!(story(&scenario, &verdict, 200).starts_with("scenario: 3 nodes"));

    let story = story_of_file(Path::new("small.ron"), &scenario, &verdict, 200);
    assert!(story.starts_with("scenario small.ron: 3 nodes"), "{story}");
}

#[test]
fn node_names_replace_numbers_outside_quotes_and_paths() {
    let story = story_of_file(Path::new("n1.ron"), &roles::scenario(), &roles::eventful(), 200);

    for text in [
        "scenario n1.ron: 4 nodes",
        "; broker2 is kept stale",
        "node    bucket starts",
        "end of \"broker1 paused\"; an overlapping",
        "client1 -> bucket  \"n2\"",
        "broker2: follows broker1",
        "final state  bucket, waits for broker1",
        "FAILED lost: broker2 lost \"n2\"",
    ] {
        assert!(story.contains(text), "{text}\n{story}");
    }
}

#[test]
fn node_names_count_toward_the_width() {
    for width in 40..60 {
        let story = story(&roles::scenario(), &roles::eventful(), width);
        assert!(story.lines().all(|line| line.chars().count() <= width), "{width}\n{story}");
    }
}

#[test]
fn client_host_makes_its_own_operations() {
    let story = story(&roles::scenario(), &roles::eventful(), 200);

    for text in [
        "op 0    client1: Put(\"n2\", 7)",
        "op 1    c1 -> broker1: Get(\"n2\")",
        "op 2    client1, for the audit: Get(\"n2\")",
    ] {
        assert!(story.contains(text), "{text}\n{story}");
    }
}

#[test]
fn planned_fault_shows_only_a_known_duration() {
    for (for_us, suffix) in [(roles::OPEN_ENDED_US, ""), (0, ""), (500, ", for 500 us")] {
        let planned = |kind| Annotation::FaultBegan(PlannedFault::new(0, for_us, kind));
        let events = vec![
            planned(FaultKind::StalledFsync(2)).into_event(),
            planned(FaultKind::FullDisk(1)).into_event(),
            StoryEvent::FaultBegan(FaultKind::FullDisk(1)),
        ];
        let verdict = roles::failed(Violation::new("lost", "by this test"), events);

        let story = story(&roles::scenario(), &verdict, 200);
        let shown: Vec<&str> = lines_with(&story, "fault").iter().map(|line| &line[22..]).collect();
        let expected = ["broker1's fsyncs stall", "bucket's disk is full"];
        assert_eq!(shown, expected.map(|text| format!("{text}{suffix}")));
    }
}

#[test]
fn directives_survive_folding_and_omission() {
    let mut events = Vec::new();
    for round in 0..70 {
        events.push(StoryEvent::Said("admin", "adds n3".into()));
        events.push(StoryEvent::Said("script", "waits".into()));
        events.push(StoryEvent::Said("log", format!("line{round}")));
    }
    let verdict = roles::failed(Violation::new(LIVENESS, "by this test"), events);

    let story = story(&roles::scenario(), &verdict, 200);
    assert!(story.contains("Earlier lines omitted"), "{story}");
    assert!(story.contains("line69"), "{story}");
    assert_eq!(lines_with(&story, "admin").len(), 70, "{story}");
    assert_eq!(lines_with(&story, "script").len(), 70, "{story}");
}

#[test]
fn directives_are_shown_after_the_last_marked_operation() {
    let violation = Violation::new("lost", "by this test").shown_by("a", &[0]);
    let mut verdict = roles::failed(violation, Vec::new());
    roles::add_operation(&mut verdict, 0, 1, store::Action::Get("a".into()));
    verdict.told.push((9_000, StoryEvent::Said("script", "restarts n2".into())));

    let story = story(&roles::scenario(), &verdict, 200);
    assert!(story.contains("script  restarts broker1"), "{story}");
}

#[test]
fn final_states_are_found_before_the_edges_of_a_cycle() {
    let mut verdict = roles::eventful();
    let edge = Annotation::Dependency { from: 0, to: 1, kind: "ww".into() };
    verdict.told.push((30_000, edge.into_event()));

    let story = story(&roles::scenario(), &verdict, 200);
    assert!(story.contains("final state  bucket"), "{story}");
}
