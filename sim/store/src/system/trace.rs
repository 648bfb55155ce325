//! The recorded steps of a run, in the store's own types, for the model to replay.
//!
//! A step is a node's handling of one input, or its start or crash.

use kv::{
    core::{
        env::{Counter, Entry, Reply, Request},
        message::Message,
        time::{Micros, Timestamp},
        types::{Key, NodeId, RequestId},
    },
    node::Alarm,
};
use sim_engine::low_level::{system::Input, trace::RecordedStep};
use strum::VariantArray as _;

use super::{Asked, Store};
use crate::{adapter::timer::Timer, scenario::conditional::ConditionalOp};

/// The input of a step.
#[derive(Clone, Debug, PartialEq)]
pub enum Given {
    /// The node starts from its journal.
    Start,
    /// The node crashes and loses everything that is not durable.
    Crash,
    /// A client request arrives.
    Request(RequestId, Request),
    /// A client requests a scan of this key's slot, starting at its position.
    List(RequestId, Key),
    /// A client sends a conditional command on this key.
    Conditional(RequestId, Key, ConditionalOp),
    /// A peer's message arrives.
    Message(NodeId, Message),
    /// A timer fires.
    Timer(Alarm),
    /// This many journal entries are now durable.
    Durable(u64),
}

/// The effects of a step, up to the node's next input.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Effects {
    /// The journal entries appended.
    pub entries: Vec<Entry>,
    /// The timers set, each with its delay.
    pub timers: Vec<(Alarm, Micros)>,
    /// The counters incremented.
    pub notes: Vec<Counter>,
    /// The messages sent, each with its receiver.
    pub messages: Vec<(NodeId, Message)>,
    /// The replies sent.
    pub replies: Vec<(RequestId, Reply)>,
}

/// A step of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct TraceStep {
    /// The node.
    pub node: NodeId,
    /// The node's wall clock.
    pub now: Timestamp,
    /// The node's monotonic clock.
    pub uptime: Micros,
    /// The input.
    pub given: Given,
    /// The effects.
    pub effects: Effects,
}

/// Converts the steps of a recorded run to the store's own types.
pub(crate) fn trace_steps(steps: Vec<RecordedStep<Store>>) -> Vec<TraceStep> {
    steps.into_iter().map(trace_step).collect()
}

fn trace_step(step: RecordedStep<Store>) -> TraceStep {
    let recorded = step.effects;

    // Notes are recorded by name. Those that are not counters of the store are dropped.
    let counter_named =
        |name: &str| Counter::VARIANTS.iter().copied().find(|counter| counter.name() == name);
    let timers =
        recorded.timers.into_iter().map(|(timer, after_us)| (alarm(timer), Micros(after_us)));
    let messages = recorded.messages.into_iter().map(|(to, message)| (NodeId(to), *message));
    let replies = recorded.replies.into_iter().map(|(ticket, reply)| (RequestId(ticket), reply));

    TraceStep {
        node: NodeId(step.node),
        now: Timestamp::from_micros(step.now_us),
        uptime: Micros(step.uptime_us),
        given: given(step.given),
        effects: Effects {
            entries: recorded.entries,
            timers: timers.collect(),
            notes: recorded.notes.into_iter().filter_map(counter_named).collect(),
            messages: messages.collect(),
            replies: replies.collect(),
        },
    }
}

fn alarm(timer: Timer) -> Alarm {
    let Timer::Node(alarm) = timer else { unreachable!("a recorded run has no scheduling") };
    alarm
}

/// Converts the recorded cause of a step.
fn given(given: sim_engine::low_level::trace::StepCause<Store>) -> Given {
    use sim_engine::low_level::trace::StepCause as Recorded;
    match given {
        Recorded::Start => Given::Start,
        Recorded::Crash => Given::Crash,
        Recorded::Input(Input::Message(from, message)) => Given::Message(NodeId(from), *message),
        Recorded::Input(Input::Ask(ticket, ask)) => match *ask {
            (Asked::Request(request), _era) => Given::Request(RequestId(ticket), request),
            (Asked::List(key), _era) => Given::List(RequestId(ticket), key),
            (Asked::Conditional(key, op), _era) => Given::Conditional(RequestId(ticket), key, op),
        },
        Recorded::Input(Input::Timer(timer)) => Given::Timer(alarm(timer)),
        Recorded::Input(Input::Durable(upto)) => Given::Durable(upto),
        Recorded::Input(Input::Change(_)) => unreachable!("operator requests are not recorded"),
    }
}
