//! A store for the tests, with a bug: the primary, n1, acknowledges a write before its fsync.

use std::collections::BTreeMap;

use harness::{
    Outcome, RecordedOperation, Violation,
    low_level::{
        annotation::Annotation,
        fault::{Fault, FaultKind},
        invariant::HasInvariants,
        log::StoryEvent,
        operator::{HasOperator, Idle},
        property::{HasProperties, Property},
        run::{Verdict, run},
        scenario::{self, Operation, Plain},
        story::narrator::{self, HasNarrator, Narrator},
        swarm,
        system::{Input, Io, RecordedOperationOf, ScenarioOf, System},
        tally::Tally,
        world::{
            World,
            network::{Fate, Link, Network, Sent},
        },
    },
};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Action {
    Put(String, u64),
    Get(String),
}

impl scenario::Action for Action {
    fn key(&self) -> &str {
        let (Self::Put(key, _) | Self::Get(key)) = self;
        key
    }

    fn name(&self) -> &'static str {
        "operation"
    }
}

#[derive(Clone, Debug, Hash)]
pub(crate) enum Message {
    Forward(u64, Action),
    Reply(u64, Option<u64>),
    /// The narrator considers this message unrelated.
    Gossip,
}

pub(crate) struct Store {
    nodes: u32,
    values: BTreeMap<String, u64>,
}

impl System for Store {
    type Setup = Plain;
    type Birth = ();
    type Node = Self;
    type Message = Message;
    type Timer = ();
    type Entry = (String, u64);
    type Action = Action;
    type Ask = Action;
    type Reply = Option<u64>;
    type Answer = Option<u64>;
    type Client = ();
    type Wish = ();
    type Change = ();

    fn start(setup: &Plain, _: u32, (): (), recovered: Vec<(String, u64)>, _: Io<Self>) -> Self {
        Self { nodes: setup.nodes, values: recovered.into_iter().collect() }
    }

    fn step(node: &mut Self, input: Input<Self>, io: &Io<Self>) {
        match input {
            Input::Ask(ticket, action) => io.send(1, Message::Forward(ticket, action)),
            Input::Message(from, Message::Forward(ticket, action)) => {
                if let Action::Put(key, value) = &action {
                    node.values.insert(key.clone(), *value);
                    io.append((key.clone(), *value));
                }
                let value = node.values.get(scenario::Action::key(&action)).copied();
                io.send(from, Message::Reply(ticket, value));
                io.send_all((2..=node.nodes).map(|to| (to, Message::Gossip)));
            }
            Input::Message(_, Message::Reply(ticket, value)) => io.answer(ticket, value),
            _ => {}
        }
    }

    fn patience_us(_: &Plain) -> u64 {
        1_000_000
    }

    fn client(_: &Plain) {}

    fn ask(_: Option<&mut ()>, _: u64, action: &Action, _: &Self, _: &mut Tally) -> Action {
        action.clone()
    }

    fn outcome(
        _: Option<&()>,
        _: &RecordedOperationOf<Self>,
        reply: Option<u64>,
        _: Option<&Self>,
    ) -> Outcome<Option<u64>> {
        Outcome::Ok(reply)
    }
}

impl HasInvariants for Store {
    type Watch = ();
}

impl HasOperator for Store {
    type Operator = Idle;
}

#[derive(Clone, Copy, Debug, VariantArray, IntoStaticStr)]
pub(crate) enum Promise {
    Durability,
}

pub(crate) type History = Vec<RecordedOperation<Action, Option<u64>>>;

impl HasProperties for Store {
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

impl Property<History> for Promise {
    fn judge(self, history: &History, _: &mut Tally) -> Result<(), Violation> {
        for (read, op) in history.iter().enumerate() {
            let (Action::Get(key), Outcome::Ok(None)) = (&op.action, &op.outcome) else { continue };
            let write = history.iter().position(|other| {
                matches!(&other.action, Action::Put(written, _) if written == key)
                    && other.outcome.answer().is_some()
                    && other.returned < Some(op.invoked)
            });
            if let Some(write) = write {
                let what = format!("op {read} did not find what op {write} wrote to {key}");
                return Err(Violation::new(self, what).shown_by(key, &[write, read]));
            }
        }
        Ok(())
    }
}

pub(crate) struct WithoutGossip;

impl Narrator<Store> for WithoutGossip {
    fn new(_: &Verdict<Store>) -> Self {
        Self
    }

    fn message(
        &mut self,
        _: &Verdict<Store>,
        seen: &narrator::Message<'_, Message>,
    ) -> Option<String> {
        (!matches!(seen.message, Message::Gossip)).then(|| format!("{:?}", seen.message))
    }
}

impl HasNarrator for Store {
    type Narrator = WithoutGossip;
}

/// Runs `earlier` writes of another key, then a write of `key`, a crash of n1 before the fsync, and a read of `key`.
/// One message is duplicated, and one is lost.
pub(crate) fn lost_write(
    nodes: u32,
    earlier: u64,
    key: &str,
) -> (ScenarioOf<Store>, Verdict<Store>) {
    let mut scenario = swarm::scenario(1, nodes, 1, &[Action::Get(key.into())]);

    let operation = |client, after_us, node, action| Operation { client, after_us, node, action };
    let write_ms = 100 + earlier * 4;
    let others = (0..earlier).map(|value| operation(2, 1_000, 3, Action::Put("b".into(), value)));
    scenario.operations = others.collect();
    scenario.operations.extend([
        operation(0, write_ms * 1_000, 2, Action::Put(key.into(), 7)),
        operation(1, (write_ms + 500) * 1_000, 3, Action::Get(key.into())),
    ]);

    scenario.cluster.sync_us = (20_000, 20_000);
    scenario.network =
        Network::of(Link { latency_us: (1_000, 1_000), loss: 0, duplicate: 0, reorder: 0 });
    scenario.network.schedule = Some(vec![
        Sent { from: 1, to: 2, after: earlier, fate: Fate::Twice(1_000, 3_000) },
        Sent { from: 1, to: 3, after: 2 * earlier, fate: Fate::Lost },
    ]);

    let crash = Fault { at_ms: write_ms + 10, for_ms: 200, kind: FaultKind::CrashAll };
    scenario.faults = vec![crash];
    scenario.cut_off = Vec::new();
    scenario.heal_at_ms = write_ms + 2_000;

    // A crash keeps a random part of the unsynced entries.
    let verdict = (0..100).find_map(|seed| {
        scenario.seed = seed;
        Some(run::<Store>(&scenario, true)).filter(|verdict| verdict.violation.is_some())
    });
    let mut verdict = verdict.expect("some crash loses the write");

    let status = Annotation::Status { node: 1, text: "primary".into() };
    let remarks = [status.into_event(), StoryEvent::Said("log", format!("n2: serving {key}"))];
    let started = verdict.told.iter().take_while(|(at, _)| *at == 0).count();
    verdict.told.splice(started..started, remarks.map(|event| (0, event)));
    (scenario, verdict)
}
