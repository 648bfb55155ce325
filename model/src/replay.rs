//! Conversion of a model path into a scenario, whose script makes the simulator take the same steps in the same order.
//!
//! A *path* is a list of a model's actions. A script has no message contents: it refers to a message by a `Wire`,
//! which gives its sender, its receiver, its name, and the number of older such messages in flight.

use kv::{
    core::{env::Request, ring::RING_SIZE, time::Micros, types::Key},
    node::config::NodeConfig,
};
use sim::{
    scenario::{self, Operation, Scenario},
    system::Store,
    text::as_text::AsText as _,
};
use sim_engine::low_level::{
    scenario::{
        script::{ScriptStep, Wire},
        version::FileVersion,
    },
    system::System as _,
    world::{
        clock::ClockSpec,
        network::{Link, Network},
    },
};
use stateright::Model as _;

use crate::{
    actor::gc_grace,
    world::{Action, ClusterModel, Envelope, Hashed, ModelState, PlannedRequest, Setup},
};

/// The resolution of the simulated clocks. It is so coarse that they do not advance during the script, like a model's
/// clocks.
const TICK_US: u64 = 1_000_000;

/// The reason why a model with ring changes cannot be replayed.
const NO_RINGS: &str = "scripts cannot express ring changes";

/// The reason why a model with expiring values cannot be replayed.
const NO_EXPIRY_TIMES: &str = "expiry times do not carry over: a model's clocks are frozen, and the simulated ones are seconds apart";

/// The reason why a path with a power failure cannot be replayed.
const NO_POWER: &str = "scripts cannot express a power failure";

/// Returns the reason why the simulator cannot replay a path, if it cannot.
pub fn unsupported_reason<'a>(
    setup: &Setup,
    path: impl IntoIterator<Item = &'a Action>,
) -> Option<&'static str> {
    if !setup.rings.is_empty() {
        return Some(NO_RINGS);
    }
    if setup.plans.iter().flatten().any(PlannedRequest::has_expiry_time) {
        return Some(NO_EXPIRY_TIMES);
    }

    let loses_power = |action: &Action| matches!(action, Action::LosePower(_));
    if path.into_iter().any(loses_power) { Some(NO_POWER) } else { None }
}

/// Returns the scenario that replays a path, or `None` if there is none: see [`unsupported_reason`].
pub fn scenario<'a>(
    setup: &Setup,
    path: impl IntoIterator<Item = &'a Action> + Clone,
) -> Option<Scenario> {
    if unsupported_reason(setup, path.clone()).is_some() {
        return None;
    }

    // A scenario has one list of operations, in which each client gets a range.
    let mut operation_indices = Vec::new();
    let mut operations = Vec::new();
    for (client, plan) in (0..).zip(&setup.plans) {
        operation_indices.push(operations.len()..operations.len() + plan.len());
        operations.extend(plan.iter().map(|planned| Operation {
            client,
            after_us: 0,
            node: planned.node.0,
            action: scenario_action(&planned.request),
        }));
    }

    let mut in_flight = InFlight::new(setup);
    let mut script = Vec::new();
    for action in path {
        let step = match action {
            Action::Ask(client) => {
                // Each request uses up the first index of its client's range.
                let index = operation_indices[*client].next();
                ScriptStep::Ask(index.expect("the client's plan has another request"))
            }
            Action::Deliver(envelope) => ScriptStep::Deliver(in_flight.take(envelope)),
            Action::Lose(envelope) => ScriptStep::Lose(in_flight.take(envelope)),
            Action::Double(envelope) => {
                // The duplicate stays in flight, as the youngest message.
                let wire = in_flight.take(envelope);
                in_flight.sent.push(envelope.clone());
                ScriptStep::Double(wire)
            }
            Action::Fire(node, timer) => ScriptStep::Fire(node.0, timer.name()),
            Action::Crash(node) => ScriptStep::Crash(node.0),
            Action::LosePower(_) | Action::Decide | Action::Learn(..) | Action::Change(_) => {
                unreachable!("unsupported paths are rejected above")
            }
        };
        in_flight.apply(action);
        script.push(step);
    }

    Some(Scenario {
        version: FileVersion,
        seed: 0,
        cluster: nodes(setup),
        // The script has all the faults, so the network is reliable, and its minimum and maximum latency are
        // equal.
        network: Network::of(Link { latency_us: (500, 500), loss: 0, duplicate: 0, reorder: 0 }),
        changes: Vec::new(),
        stale: None,
        cut_off: Vec::new(),
        operations,
        faults: Vec::new(),
        script,
        heal_at_ms: 1_000,
        converge_within_ms: 10_000,
    })
}

/// Returns the simulated cluster for a setup. Each microsecond of a model's clock becomes one tick of a simulated
/// clock, which keeps the clocks in the same order.
fn nodes(setup: &Setup) -> scenario::Cluster {
    let clocks = &setup.clocks;
    let offset = |clock: &u64| i64::try_from(clock * TICK_US).expect("models have small clocks");

    scenario::Cluster {
        world: scenario::World::default(),
        nodes: u32::try_from(clocks.len()).expect("models have few nodes"),
        replication: setup.replication(),
        slots: RING_SIZE,
        config: NodeConfig {
            shards: 1,
            sync_every: Micros::from_millis(200),
            // Models run without the clock guard.
            max_clock_drift: Micros(0),
            gc_grace: gc_grace(setup.budget.collects > 0),
            max_hints: setup.max_hints,
            ..NodeConfig::default()
        },
        sync_us: (0, 0),
        clocks: clocks
            .iter()
            .map(|clock| ClockSpec { offset_us: offset(clock), drift_ppm: 0, tick_us: TICK_US })
            .collect(),
        journal: None,
        opened: 0,
        shards: Vec::new(),
        drill: None,
        tuning: scenario::Tuning::default(),
    }
}

/// The messages in flight, in the order in which they were sent. A model state orders them by hash, but two responses
/// to one request have the same name, and the simulator distinguishes them by age.
struct InFlight {
    model: ClusterModel,
    /// The model's state after the actions so far.
    world: ModelState,
    sent: Vec<Hashed<Envelope>>,
}

impl InFlight {
    fn new(setup: &Setup) -> Self {
        // The simulator keeps even the messages that can have no effect, so the model must too.
        let model = ClusterModel::new(setup.clone()).without_pruning();
        let world = model.init_states().swap_remove(0);
        let sent = world.network.clone();
        Self { model, world, sent }
    }

    /// Removes a message, and returns the name by which a script refers to it.
    fn take(&mut self, envelope: &Hashed<Envelope>) -> Wire {
        let named = |envelope: &Envelope| Wire {
            from: envelope.from.0,
            to: envelope.to.0,
            says: Store::message_name(&Box::new(envelope.message.clone())),
            after: 0,
        };

        let at = self.sent.iter().position(|other| other == envelope);
        let at = at.expect("a path delivers only messages that were sent");

        // A script distinguishes messages of the same name by the number of older ones in flight.
        let wire = named(envelope);
        let after = self.sent[..at].iter().filter(|other| named(other) == wire).count();
        self.sent.remove(at);
        Wire { after, ..wire }
    }

    /// Applies an action to the model, and appends the messages that it sent.
    fn apply(&mut self, action: &Action) {
        let next = self.model.next_state(&self.world, action.clone());
        self.world = next.expect("every action of a path is enabled");

        // Equal messages may be in flight, so each known one accounts for only one copy.
        let mut known = self.sent.clone();
        for envelope in &self.world.network {
            match known.iter().position(|other| other == envelope) {
                Some(at) => drop(known.swap_remove(at)),
                None => self.sent.push(envelope.clone()),
            }
        }
    }
}

fn scenario_action(request: &Request) -> scenario::Action {
    let text = |key: &Key| key.as_str().to_string();
    match request {
        Request::Put { key, value: Some(value), level } => {
            scenario::Action::Put(text(key), value.as_str().to_string(), *level)
        }
        Request::Put { key, value: None, level } => scenario::Action::Delete(text(key), *level),
        Request::Get { key, level, .. } => scenario::Action::Get(text(key), *level),
        Request::Restore { .. } => unreachable!("no model restores a backup"),
    }
}
