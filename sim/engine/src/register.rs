//! A ready-made system: a replicated read/write register.
//!
//! You implement the nodes as a [`Protocol`]. This module supplies the rest of a [`System`]: the clients, and the check
//! that no operation observes an older value than one that completed before it.

use std::{fmt::Debug, hash::Hash, marker::PhantomData};

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

use crate::{
    check::{
        order::{StartedOperation, overtaken},
        violation::Violation,
    },
    explore::{shrink::Shrinkable, swarm},
    input::scenario::{self, Plain, Scenario},
    interface::system::{Input, Io, RecordedOperationOf, ScenarioOf, System},
    record::{
        history::{Outcome, RecordedOperation},
        tally::Tally,
    },
    run::{
        operator::{HasOperator, Idle},
        property::{HasProperties, Property},
    },
    story::narrator::{self, HasNarrator},
    world::{World, invariant::HasInvariants},
};

/// A node of a replicated register.
pub trait Protocol: Sized + 'static {
    /// A message between nodes.
    type Message: Clone + Debug + Hash;
    /// A value, which doubles as its version: the greater of two values is the newer.
    type Value: Clone + Debug + Hash + Ord;

    /// Starts node `me` in a cluster of `nodes` nodes. `kept` holds the values recovered from its journal.
    fn start(me: u32, nodes: u32, kept: Vec<Self::Value>) -> Self;

    /// Handles a client request. Reply by passing `ticket` to [`Io::answer`].
    fn ask(&mut self, ticket: u64, action: Action, io: &Io<Register<Self>>);

    /// Handles a message from another node.
    fn message(&mut self, from: u32, message: Self::Message, io: &Io<Register<Self>>);

    /// Handles a completed fsync: the first `upto` journal entries are durable.
    fn durable(&mut self, upto: u64, io: &Io<Register<Self>>) {
        let _ = (upto, io);
    }
}

/// A client operation on the register.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Action {
    /// Writes a value.
    Put,
    /// Reads the value.
    Get,
}

impl scenario::Action for Action {
    fn key(&self) -> &str {
        "the register"
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
        }
    }
}

/// The [`System`] whose nodes run the protocol `P`.
pub struct Register<P>(PhantomData<P>);

impl<P: Protocol> System for Register<P> {
    type Setup = Plain;
    type Birth = ();
    type Node = P;
    type Message = P::Message;
    type Timer = ();
    type Entry = P::Value;
    type Action = Action;
    type Ask = Action;
    type Reply = P::Value;
    type Answer = P::Value;
    type Client = ();
    type Wish = ();
    type Change = ();

    fn start(setup: &Plain, node: u32, (): (), kept: Vec<P::Value>, _: Io<Self>) -> P {
        P::start(node, setup.nodes, kept)
    }

    fn step(node: &mut P, input: Input<Self>, io: &Io<Self>) {
        match input {
            Input::Message(from, message) => node.message(from, message, io),
            Input::Ask(ticket, action) => node.ask(ticket, action, io),
            Input::Durable(upto) => node.durable(upto, io),
            Input::Timer(()) | Input::Change(()) => {}
        }
    }

    fn patience_us(_: &Plain) -> u64 {
        1_000_000
    }

    fn client(_: &Plain) {}

    fn ask(_: Option<&mut ()>, _: u64, action: &Action, _: &P, _: &mut Tally) -> Action {
        *action
    }

    fn outcome(
        _: Option<&()>,
        _: &RecordedOperationOf<Self>,
        reply: P::Value,
        _: Option<&P>,
    ) -> Outcome<P::Value> {
        Outcome::Ok(reply)
    }
}

impl<P: Protocol> HasInvariants for Register<P> {
    type Watch = ();
}

impl<P: Protocol> HasOperator for Register<P> {
    type Operator = Idle;
}

/// The properties of a register.
#[derive(Clone, Copy, Debug, VariantArray, IntoStaticStr)]
pub enum Promise {
    /// Real-time order: once an operation has returned a value, every get that starts later returns that value or a
    /// newer one, and every put that starts later writes a newer one.
    NeverBack,
}

impl<P: Protocol> HasProperties for Register<P> {
    type Evidence = Vec<RecordedOperationOf<Self>>;
    type Property = Promise;
    type Held = ();

    fn evidence(
        _: &ScenarioOf<Self>,
        _: &World<Self>,
        _: &Idle,
        history: &[RecordedOperationOf<Self>],
    ) -> Self::Evidence {
        history.to_vec()
    }
}

impl<V: Clone + Debug + Ord> Property<Vec<RecordedOperation<Action, V>>> for Promise {
    fn judge(
        self,
        history: &Vec<RecordedOperation<Action, V>>,
        _: &mut Tally,
    ) -> Result<(), Violation> {
        // A value is its own version. An operation without an answer has none, and so constrains nothing.
        let mut completed = Vec::new();
        let mut started = Vec::new();
        for (place, op) in history.iter().enumerate() {
            let Some(value) = op.outcome.answer() else { continue };
            if let Some(returned) = op.returned {
                completed.push((returned, value.clone(), place));
            }
            let version = Some(value.clone());
            let is_write = op.action == Action::Put;
            started.push(StartedOperation { at: op.invoked, version, place, is_write });
        }

        let Some((stale, (_, newer, before))) = overtaken(completed, started) else {
            return Ok(());
        };

        let place = stale.place;
        let found = stale.version.map_or("nothing".into(), |found| format!("{found:?}"));
        let message = format!(
            "op {before} completed with {newer:?}; op {place} started later and returned {found}"
        );
        Err(Violation::new(self, message).shown_by("the register", &[before, place]))
    }
}

impl<P: Protocol> Shrinkable for Register<P> {
    fn simpler_clusters(setup: &Plain, named: u32) -> Vec<Plain> {
        let nodes = setup.nodes - 1;
        let clocks = Vec::new();
        let fewer = (nodes >= named.max(1)).then(|| Plain { nodes, clocks, ..setup.clone() });
        let instant_sync = Plain { sync_us: (0, 0), ..setup.clone() };
        fewer.into_iter().chain([instant_sync]).collect()
    }
}

impl<P: Protocol> HasNarrator for Register<P> {
    type Narrator = narrator::Plain;
}

/// Generates the scenario of a seed for `nodes` nodes, with twice as many gets as puts.
pub fn scenario(seed: u64, nodes: u32) -> Scenario<Plain, Action, ()> {
    swarm::scenario(seed, nodes, 4, &[Action::Put, Action::Get, Action::Get])
}
