//! The trace check, which verifies a simulated run against the model. Every recorded step must be enabled in the model
//! (the message was sent, the timer is armed, the request is new), and must have the same effects there.
//!
//! The model runs the state machines itself, from only their inputs and clock readings. It shares the core with the
//! simulated node, and so checks everything around the core: locks, batches, the durability barrier, recovery, the
//! network and the clocks.
//!
//! A *step* is a node's handling of one input. A journal *position* is a number of entries. The *durability barrier*
//! holds a step's messages and replies until the entries before them are durable.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt::Debug,
    sync::Arc,
};

use kv::{
    core::{
        env::{
            Clients, Clock, Counter, Entry, Journal, Network, Progress, Publish, Reply, Request,
            ShardTimer, Timers, TopologyTimer, Trace,
        },
        message::{Body, KeyRequest, Message},
        ring::Ring,
        time::{Micros, Timestamp},
        types::{Epoch, NodeId, RequestId},
    },
    node::{Alarm, config::NodeConfig, durability::recovery::Recovered},
};
use sim::system::trace::{Effects, Given, TraceStep};

use crate::actor::{Event, ONLY_SHARD, State};

/// A recorded step that the model does not allow.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("step {at}: {why}")]
pub struct Mismatch {
    /// The index of the step.
    pub at: usize,
    /// The reason for the mismatch.
    pub why: MismatchReason,
}

/// The reason why the model does not allow a step.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum MismatchReason {
    /// An input was delivered to a node that is not running.
    #[error("the node is not running")]
    DoesNotRun,
    /// A request id was submitted twice.
    #[error("{0:?} was submitted twice")]
    AskedTwice(RequestId),
    /// A request was answered twice.
    #[error("{0:?} was answered twice")]
    AnsweredTwice(RequestId),
    /// A message arrived that its sender never sent to this receiver.
    #[error("{from} never sent {message:?} to {to}")]
    NeverSent {
        /// The claimed sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The message.
        message: Box<Message>,
    },
    /// A timer fired that was not armed.
    #[error("{} of {node} is not armed", alarm.name())]
    NotArmed {
        /// The timer's node.
        node: NodeId,
        /// The timer.
        alarm: Alarm,
    },
    /// The durable position moved backwards, or past the end of the journal.
    #[error("{upto} entries of {node} cannot be durable")]
    NotDurable {
        /// The journal's node.
        node: NodeId,
        /// The number of entries claimed to be durable.
        upto: u64,
    },
    /// The step has different effects in the model.
    #[error("{what}: the model has {model}, the run had {recorded}")]
    Differs {
        /// The kind of effects that differ.
        what: &'static str,
        /// The effects in the model.
        model: String,
        /// The effects in the recorded run.
        recorded: String,
    },
}

/// Messages and replies held until the journal is durable.
struct HeldOutputs {
    /// The journal position that must be durable first.
    after: u64,
    /// The messages, each with its receiver.
    messages: Vec<(NodeId, Message)>,
    replies: Vec<(RequestId, Reply)>,
}

/// A message that has left its sender.
struct Sent {
    from: NodeId,
    to: NodeId,
    message: Message,
}

/// The model's state of a node.
#[derive(Default)]
struct Node {
    /// The state machines, or `None` while the node is down.
    state: Option<State>,
    /// The journal entries, including those that a crash would lose.
    journal: Vec<Entry>,
    /// The position up to which the journal is durable.
    durable: u64,
    /// The position of the last journal entry. Outputs are held until it is durable.
    last_entry: u64,
    /// The position of the last entry that is not a record. Requests to peers wait only for this one.
    last_metadata: u64,
    /// The held outputs, oldest first.
    barrier: VecDeque<HeldOutputs>,
    /// The timers that may fire.
    armed: BTreeSet<Alarm>,
}

/// The environment of a step: the recorded clock readings, and the effects produced.
struct Step {
    now: Timestamp,
    uptime: Micros,
    effects: Effects,
}

impl Clock for Step {
    fn now(&self) -> Timestamp {
        self.now
    }

    fn uptime(&self) -> Micros {
        self.uptime
    }
}

impl Timers<ShardTimer> for Step {
    fn set_timer(&mut self, timer: ShardTimer, after: Micros) {
        self.effects.timers.push((Alarm::Shard(ONLY_SHARD, timer), after));
    }
}

impl Timers<TopologyTimer> for Step {
    fn set_timer(&mut self, timer: TopologyTimer, after: Micros) {
        self.effects.timers.push((Alarm::Topology(timer), after));
    }
}

impl Network for Step {
    fn send(&mut self, to: NodeId, message: Message) {
        self.effects.messages.push((to, message));
    }
}

impl Journal for Step {
    fn persist(&mut self, entry: Entry) {
        self.effects.entries.push(entry);
    }
}

impl Clients for Step {
    fn reply(&mut self, request: RequestId, reply: Reply) {
        self.effects.replies.push((request, reply));
    }
}

impl Trace for Step {
    fn note(&mut self, note: Counter) {
        self.effects.notes.push(note);
    }

    fn count_event(&mut self, counter: Counter, count: usize) {
        self.effects.notes.extend(std::iter::repeat_n(counter, count));
    }
}

impl Progress for Step {
    fn synced(&mut self, _epoch: Epoch) {
        unreachable!("checked traces have no joint ring");
    }
}

impl Publish for Step {
    fn publish(&mut self, _ring: Arc<Ring>) {
        unreachable!("checked traces have one ring");
    }

    fn confirmed(&mut self, _era: u64, _epoch: Epoch) {
        unreachable!("checked traces have no pause");
    }
}

/// Replays a recorded run in the model, step by step.
pub(crate) struct Follower {
    config: NodeConfig,
    ring: Arc<Ring>,
    nodes: BTreeMap<NodeId, Node>,
    /// Every message ever sent, since the network may duplicate any of them.
    sent: Vec<Sent>,
    submitted: BTreeSet<RequestId>,
    answered: BTreeSet<RequestId>,
}

/// Checks a trace of nodes with this configuration and ring. Returns the number of steps.
///
/// # Errors
///
/// The first step that the model does not allow.
pub fn follow(
    trace: &[TraceStep],
    config: &NodeConfig,
    ring: &Arc<Ring>,
) -> Result<usize, Mismatch> {
    let mut follower = Follower {
        config: config.clone(),
        ring: ring.clone(),
        nodes: BTreeMap::new(),
        sent: Vec::new(),
        submitted: BTreeSet::new(),
        answered: BTreeSet::new(),
    };

    for (at, recorded) in trace.iter().enumerate() {
        follower.step(recorded).map_err(|why| Mismatch { at, why })?;
    }
    Ok(trace.len())
}

impl Follower {
    /// Runs a recorded step in the model, and checks that it has the recorded effects.
    fn step(&mut self, recorded: &TraceStep) -> Result<(), MismatchReason> {
        self.check_input(recorded)?;

        let node = self.nodes.entry(recorded.node).or_default();
        let mut step =
            Step { now: recorded.now, uptime: recorded.uptime, effects: Effects::default() };

        // A crash has no effects to compare. A start and an fsync have effects, but no event for the state
        // machines.
        let event = match recorded.given.clone() {
            Given::Crash => {
                node.crash();
                return Ok(());
            }
            Given::Start => {
                let recovered = Recovered::replay(node.journal.clone());
                let state =
                    State::start(recorded.node, &self.config, &self.ring, recovered, &mut step);
                node.state = Some(state);
                None
            }
            Given::Durable(upto) => {
                node.durable = upto;
                None
            }
            Given::Request(id, request) => Some(Event::Request(id, request)),
            Given::List(id, key) => Some(Event::List(id, key)),
            Given::Conditional(..) => unreachable!("checked traces have no conditional command"),
            Given::Message(from, message) => Some(Event::Message(from, message)),
            Given::Timer(alarm) => Some(Event::Timer(alarm)),
        };

        if let Some(event) = event {
            let state = node.state.as_mut().ok_or(MismatchReason::DoesNotRun)?;
            state.handle(event, &mut step);
        }

        let mut effects = step.effects;
        node.barrier(&mut effects);
        compare(&effects, &recorded.effects)?;

        for (to, message) in effects.messages {
            self.sent.push(Sent { from: recorded.node, to, message });
        }
        for (request, _) in effects.replies {
            let is_first_answer = self.answered.insert(request);
            if !is_first_answer {
                return Err(MismatchReason::AnsweredTwice(request));
            }
        }
        Ok(())
    }

    /// Checks that the model allows a step's input, and records it.
    fn check_input(&mut self, recorded: &TraceStep) -> Result<(), MismatchReason> {
        match &recorded.given {
            Given::Start | Given::Crash => Ok(()),
            Given::Request(id, _) | Given::List(id, _) | Given::Conditional(id, ..) => {
                let is_new = self.submitted.insert(*id);
                if is_new { Ok(()) } else { Err(MismatchReason::AskedTwice(*id)) }
            }
            Given::Message(from, message) => {
                let is_match = |sent: &Sent| {
                    sent.from == *from && sent.to == recorded.node && sent.message == *message
                };
                if self.sent.iter().rev().any(is_match) {
                    Ok(())
                } else {
                    Err(MismatchReason::NeverSent {
                        from: *from,
                        to: recorded.node,
                        message: Box::new(message.clone()),
                    })
                }
            }
            Given::Timer(alarm) => {
                let node = self.nodes.entry(recorded.node).or_default();
                let was_armed = node.armed.remove(alarm);
                if was_armed {
                    Ok(())
                } else {
                    Err(MismatchReason::NotArmed { node: recorded.node, alarm: *alarm })
                }
            }
            Given::Durable(upto) => {
                let node = self.nodes.entry(recorded.node).or_default();
                if (node.durable..=node.journal.len() as u64).contains(upto) {
                    Ok(())
                } else {
                    Err(MismatchReason::NotDurable { node: recorded.node, upto: *upto })
                }
            }
        }
    }
}

impl Node {
    /// Drops everything but the durable part of the journal.
    fn crash(&mut self) {
        let durable = usize::try_from(self.durable).expect("the journal length fits in usize");
        self.journal.truncate(durable);
        *self = Self {
            journal: std::mem::take(&mut self.journal),
            durable: self.durable,
            ..Self::default()
        };
    }

    /// Applies a step's journal entries and timers, and holds or releases its outputs as the durability barrier would.
    fn barrier(&mut self, effects: &mut Effects) {
        for entry in &effects.entries {
            self.journal.push(entry.clone());
            self.last_entry = self.journal.len() as u64;
            if !matches!(entry, Entry::Record(..)) {
                self.last_metadata = self.last_entry;
            }
        }
        self.armed.extend(effects.timers.iter().map(|(alarm, _)| *alarm));

        // Take all outputs out of `effects`. Only those that may leave now are put back.
        let mut messages = std::mem::take(&mut effects.messages);
        let replies = std::mem::take(&mut effects.replies);

        // While only records await their fsync, the messages that do not depend on them skip the barrier.
        let awaits_only_records =
            self.last_entry > self.durable && self.last_metadata <= self.durable;
        if awaits_only_records {
            let may_leave_early =
                |(_, message): &mut (NodeId, Message)| message.body.is_independent_of_records();
            effects.messages.extend(messages.extract_if(.., may_leave_early));
        }
        if !messages.is_empty() || !replies.is_empty() {
            self.barrier.push_back(HeldOutputs { after: self.last_entry, messages, replies });
        }

        // If the journal is durable, this also releases the outputs that were just queued.
        while self.barrier.front().is_some_and(|held| held.after <= self.durable) {
            if let Some(HeldOutputs { messages, replies, .. }) = self.barrier.pop_front() {
                effects.messages.extend(messages);
                effects.replies.extend(replies);
            }
        }
    }
}

fn compare(model: &Effects, recorded: &Effects) -> Result<(), MismatchReason> {
    compare_field("entries", &model.entries, &recorded.entries)?;
    compare_field("timers", &model.timers, &recorded.timers)?;
    compare_field("notes", &model.notes, &recorded.notes)?;
    compare_field("messages", &model.messages, &recorded.messages)?;
    compare_field("replies", &model.replies, &recorded.replies)
}

fn compare_field<T: PartialEq + Debug>(
    what: &'static str,
    model: &T,
    recorded: &T,
) -> Result<(), MismatchReason> {
    if model == recorded {
        return Ok(());
    }
    Err(MismatchReason::Differs {
        what,
        model: format!("{model:?}"),
        recorded: format!("{recorded:?}"),
    })
}

/// Alters the last write message in a trace, to test that the check rejects it. Returns whether there was one.
pub fn tamper_with_message(trace: &mut [TraceStep]) -> bool {
    for recorded in trace.iter_mut().rev() {
        if let Given::Message(_, message) = &mut recorded.given
            && let Body::KeyRequest(KeyRequest::Write { record, .. }) = &mut message.body
        {
            record.version.timestamp.0 += 1;
            return true;
        }
    }
    false
}

/// Like [`tamper_with_message`], but alters the clock reading of a put.
pub fn tamper_with_clock(trace: &mut [TraceStep]) -> bool {
    for recorded in trace.iter_mut().rev() {
        let is_put = matches!(recorded.given, Given::Request(_, Request::Put { .. }));
        if is_put && !recorded.effects.entries.is_empty() {
            recorded.now = recorded.now.plus(Micros(10_000_000));
            return true;
        }
    }
    false
}
