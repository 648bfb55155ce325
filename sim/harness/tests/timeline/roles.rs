//! A system with named nodes and a client host. It never runs: the tests write its verdicts.

use std::ops::Range;

use harness::{
    Outcome, RecordedOperation, Violation,
    low_level::{
        annotation::Annotation,
        fault::FaultKind,
        history::AUDITOR,
        invariant::HasInvariants,
        log::StoryEvent,
        operator::{HasOperator, Idle},
        plan::PlannedFault,
        property::HasProperties,
        run::Verdict,
        scenario::{Plain, Setup},
        story::narrator::{self, HasNarrator},
        swarm,
        system::{Input, Io, RecordedOperationOf, ScenarioOf, System},
        tally::Tally,
        world::{World, clock::ClockSpec, network::Fate},
    },
};
use serde::{Deserialize, Serialize};

use super::store::{Action, History, Promise};

/// The duration of a fault without a known end: the longest that a plan allows, one hour.
pub(crate) const OPEN_ENDED_US: u64 = 3_600_000_000;
/// The node that is a client.
const HOST: u32 = 4;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cluster(Plain);

impl Setup for Cluster {
    fn nodes(&self) -> u32 {
        self.0.nodes
    }

    fn clocks(&self) -> &[ClockSpec] {
        &[]
    }

    fn sync_us(&self) -> (u64, u64) {
        self.0.sync_us
    }

    fn node_names(&self) -> Vec<String> {
        ["bucket", "broker1", "broker2", "client1"].map(String::from).into()
    }

    fn client_hosts(&self) -> Range<u32> {
        HOST..HOST + 1
    }
}

pub(crate) struct Roles;

impl System for Roles {
    type Setup = Cluster;
    type Birth = ();
    type Node = ();
    type Message = String;
    type Timer = ();
    type Entry = ();
    type Action = Action;
    type Ask = ();
    type Reply = ();
    type Answer = Option<u64>;
    type Client = ();
    type Wish = ();
    type Change = ();

    fn start(_: &Cluster, _: u32, (): (), _: Vec<()>, _: Io<Self>) {}

    fn step((): &mut (), _: Input<Self>, _: &Io<Self>) {}

    fn patience_us(_: &Cluster) -> u64 {
        1_000_000
    }

    fn client(_: &Cluster) {}

    fn ask(_: Option<&mut ()>, _: u64, _: &Action, (): &(), _: &mut Tally) {}

    fn outcome(
        _: Option<&()>,
        _: &RecordedOperationOf<Self>,
        (): (),
        _: Option<&()>,
    ) -> Outcome<Option<u64>> {
        Outcome::Ok(None)
    }
}

impl HasInvariants for Roles {
    type Watch = ();
}

impl HasOperator for Roles {
    type Operator = Idle;
}

impl HasProperties for Roles {
    type Evidence = History;
    type Property = Promise;
    type Held = ();

    fn evidence(
        _: &ScenarioOf<Self>,
        _: &World<Self>,
        _: &Idle,
        ops: &[RecordedOperationOf<Self>],
    ) -> History {
        ops.to_vec()
    }
}

impl HasNarrator for Roles {
    type Narrator = narrator::Plain;
}

/// Returns a scenario of four nodes, of which the third is stale.
pub(crate) fn scenario() -> ScenarioOf<Roles> {
    let mut plain = swarm::scenario::<_, ()>(1, 4, 1, &[Action::Get("a".into())]);
    plain.faults.clear();
    plain.stale = Some(3);

    // A scenario has no conversion between setups, but these two have the same serialized form.
    serde_json::from_value(serde_json::to_value(plain).unwrap()).unwrap()
}

/// Returns a failed run with these events, one a millisecond.
pub(crate) fn failed(violation: Violation, events: Vec<StoryEvent<Roles>>) -> Verdict<Roles> {
    let told = (1..).map(|ms| ms * 1_000).zip(events).collect();
    Verdict { violation: Some(violation), told, ..Verdict::default() }
}

/// Adds a successful operation to the end of a run.
pub(crate) fn add_operation(verdict: &mut Verdict<Roles>, client: u32, node: u32, action: Action) {
    let index = verdict.history.len();
    let invoked_us = verdict.told.last().map_or(0, |(at, _)| at + 1_000);
    let returned_us = invoked_us + 1_000;

    verdict.told.push((invoked_us, StoryEvent::Invoked(index)));
    verdict.told.push((returned_us, StoryEvent::Ended(index)));
    verdict.history.push(RecordedOperation {
        client,
        node,
        action,
        invoked: invoked_us,
        invoked_us,
        returned: Some(returned_us),
        returned_us: Some(returned_us),
        outcome: Outcome::Ok(Some(7)),
    });
}

/// Returns a run that mentions nodes in each kind of line, and uses "n2" as a key.
pub(crate) fn eventful() -> Verdict<Roles> {
    let pause = FaultKind::Pause(2);
    let mut events: Vec<_> = (1..=HOST).map(StoryEvent::Started).collect();
    events.extend([
        StoryEvent::Said("script", "pauses n2".into()),
        Annotation::FaultBegan(PlannedFault::new(0, OPEN_ENDED_US, pause.clone())).into_event(),
        StoryEvent::FaultBegan(pause.clone()),
        StoryEvent::FaultBegan(FaultKind::Stall(2)),
        StoryEvent::FaultEnded(pause),
        StoryEvent::Sent(0, HOST, 1, "n2".into(), Fate::Arrives(1_000)),
        StoryEvent::Arrived(0),
        Annotation::Status { node: 3, text: "follows n2".into() }.into_event(),
        StoryEvent::Said("admin", "n3 is removed".into()),
    ]);

    let mut verdict = failed(Violation::new("lost", "n3 lost \"n2\""), events);
    add_operation(&mut verdict, 0, HOST, Action::Put("n2".into(), 7));
    add_operation(&mut verdict, 1, 2, Action::Get("n2".into()));
    add_operation(&mut verdict, AUDITOR, HOST, Action::Get("n2".into()));

    let state = Annotation::FinalState { node: 1, text: "waits for n2".into() };
    verdict
        .told
        .extend([StoryEvent::Stopped(2, 0), StoryEvent::Stopped(3, 0)].map(|it| (30_000, it)));
    verdict.told.push((30_000, state.into_event()));
    verdict
}

/// Returns a run whose `size` operations on `key` form a cycle.
pub(crate) fn cyclic(size: usize, key: &str) -> Verdict<Roles> {
    let what = "these transactions form a cycle:\nop 0 precedes op 1, on n2\nand so on";
    let operations: Vec<usize> = (0..size).collect();
    let violation = Violation::new("G2-item", what).shown_by("", &operations);

    let mut verdict = failed(violation, vec![StoryEvent::Started(1)]);
    for value in 0..size as u64 {
        add_operation(&mut verdict, 0, HOST, Action::Put(key.into(), value));
    }

    let (end_us, _) = *verdict.told.last().unwrap();
    for (from, kind) in (0..size).zip(["ww", "rw", "realtime", "wr"].iter().cycle()) {
        let edge = Annotation::Dependency { from, to: (from + 1) % size, kind: kind.to_string() };
        verdict.told.push((end_us, edge.into_event()));
    }
    verdict
}
