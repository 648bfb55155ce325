//! The effect of one event on a state.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, Hash, Hasher},
    sync::Arc,
};

use rustc_hash::FxBuildHasher;
use sim_engine::{
    check::{linearizability::Operation, violation::Violation},
    input::scenario::script::{ScriptStep, Wire},
    platform::topology::NodeId,
    run::RUNAWAY,
    util::text::abridged,
    world::MISUSE,
};

use super::{
    boxed_process::Step,
    state::{Answer, ClientRequest, Envelope, Event, Machine, Space, State},
};
use crate::{
    node::{
        adapter::Timer,
        boxed_spec::BoxedValue,
        context::{Context, Outgoing},
        process::ProcessInput,
    },
    verdict::properties::deadlock,
};

/// The maximum number of consecutive immediate fsyncs of a node.
const MAX_SYNCS: usize = 1_000;
/// The maximum size of a message, in hashed bytes, and the maximum number in flight. Every state holds a copy of each.
const MAX_MESSAGE_BYTES: usize = 1 << 20;
const MAX_IN_FLIGHT: usize = 10_000;

/// A hasher that only measures its input.
struct Size(usize);

impl Hasher for Size {
    fn write(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }

    fn finish(&self) -> u64 {
        self.0 as u64
    }
}

/// A state that an event is changing, and the script steps that reproduce the change.
pub(super) struct Transition<'a> {
    pub(super) space: &'a Space,
    pub(super) state: State,
    pub(super) script: Option<&'a mut Vec<ScriptStep>>,
    /// The steps of a fair schedule so far, which seed its random numbers.
    pub(super) fair_steps: Option<u64>,
    /// The time of a fair schedule, in microseconds.
    pub(super) now_us: u64,
}

impl Transition<'_> {
    fn record(&mut self, step: impl FnOnce(&State) -> ScriptStep) {
        self.fair_steps = self.fair_steps.map(|steps| steps + 1);
        if let Some(script) = &mut self.script {
            script.push(step(&self.state));
        }
    }

    fn context(&self, node: NodeId) -> Context {
        let mut context =
            self.space.checks.context(node, self.space.nodes, self.space.site.clone());
        context.issued = self.state.answers.len() as u64;
        context.incarnation = (self.space.budget.crashes - self.state.budget.crashes).into();
        context.seed_model_step(self.fair_steps.unwrap_or(0), context.incarnation);
        context.keeps_notes = false;
        context
    }

    fn machine(&mut self, node: NodeId) -> &mut Machine {
        Arc::make_mut(&mut self.state.machines[node as usize - 1])
    }

    /// Starts or restarts a node with the durable part of its log.
    fn start(&mut self, node: NodeId) -> Result<(), Violation> {
        let index = node as usize - 1;
        let mut context = self.context(node);
        context.seed_model_process();
        let durable =
            |old: &Arc<Machine>| old.log[..old.process.view().ledger().synced as usize].to_vec();
        let log = self.state.machines.get(index).map(durable).unwrap_or_default();

        let (process, step) = (self.space.start)(context, &log)?;
        let machine = Arc::new(Machine { process, log, timers: BTreeMap::new() });
        match self.state.machines.get_mut(index) {
            Some(old) => *old = machine,
            None => self.state.machines.push(machine),
        }
        self.apply(step)
    }

    pub(super) fn step(
        &mut self,
        node: NodeId,
        input: ProcessInput<BoxedValue>,
    ) -> Result<(), Violation> {
        let context = self.context(node);
        let step = self.machine(node).process.step(input, context)?;
        self.apply(step)
    }

    /// Resets the connection between two nodes, if links are ordered, and notifies the first `ends` of them.
    fn reset(&mut self, one: NodeId, other: NodeId, ends: usize) -> Result<(), Violation> {
        if !self.space.ordered_links {
            return Ok(());
        }

        let links = [(one, other), (other, one)];
        self.state.network.retain(|sent| !links.contains(&sent.link()));
        for &(node, peer) in &links[..ends] {
            self.step(node, ProcessInput::Disconnected(peer))?;
        }
        Ok(())
    }

    /// Applies the effects of a step, and checks the resulting state.
    fn apply(&mut self, Step { context, outputs }: Step) -> Result<(), Violation> {
        for (flag, _) in context.flags.iter().filter(|(_, is_read)| is_read.get()) {
            self.space.read_flags.lock().expect("lock is not poisoned").insert(flag);
        }

        // Only a fair schedule reads the due times. Without one they are zero, so that they set no states apart.
        let now_us = self.space.settles().then_some(self.now_us);
        let node = context.id;
        let machine = self.machine(node);
        machine.log.extend(outputs.records);
        for (tag, after_us) in context.effects.timers {
            machine.timers.entry(tag).or_insert(now_us.map_or(0, |now_us| now_us + after_us));
        }

        let mut has_answered = false;
        for output in outputs.outgoing {
            match output {
                Outgoing::Message(to, message) => self.send(node, to, message)?,
                Outgoing::Reply(request, reply) => {
                    let started = self.state.answers.len();
                    self.state.answers[request as usize] = Some(Answer { started, reply });
                    has_answered = true;
                }
            }
        }

        let started = self.state.machines.len() as u32;
        let nodes: Vec<_> = (1..=started).map(|id| self.state.running(id)).collect();
        self.space.checks.check_invariants(&nodes, node)?;

        // The final requests of a fair schedule are not part of the history.
        if has_answered && self.state.answers.len() <= self.space.requests.len() {
            self.check_history()
        } else {
            Ok(())
        }
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: BoxedValue) -> Result<(), Violation> {
        let mut size = Size(0);
        message.hash(&mut size);
        let limit = if size.0 > MAX_MESSAGE_BYTES {
            format!("{MAX_MESSAGE_BYTES} bytes in a message")
        } else if self.state.network.len() >= MAX_IN_FLIGHT {
            format!("{MAX_IN_FLIGHT} messages in flight")
        } else {
            self.state.network.push(Envelope { from, to, message });
            return Ok(());
        };
        Err(Violation::new(
            RUNAWAY,
            format!("n{from} exceeded {limit} with {}", abridged(&message, 160)),
        ))
    }

    fn check_history(&self) -> Result<(), Violation> {
        // Logical times: request i starts at 64 (i + 1), and the answers lie between these, in the order of their requests.
        let mut entries = Vec::new();
        let mut numbers = Vec::new();
        let requests = self.state.answers.iter().zip(&self.space.requests);
        for (number, (answer, ClientRequest { request, .. })) in requests.enumerate() {
            let completion = match answer {
                // A rejected request has had no effect.
                Some(Answer { reply: None, .. }) => continue,
                Some(Answer { started, reply: Some(response) }) => {
                    Some(((64 * started + number + 1) as u64, response))
                }
                None => None,
            };
            entries.push(Operation { request, invoked: 64 * (number as u64 + 1), completion });
            numbers.push(number);
        }

        self.space.checks.check_history(&entries, &numbers)
    }

    fn sync(&mut self, node: NodeId) -> Result<(), Violation> {
        self.record(|_| ScriptStep::Fire(node, format!("{:?}", Timer::Fsync)));
        let position = self.machine(node).process.view().ledger().appended;
        self.step(node, ProcessInput::Synced(position))
    }

    /// Runs an event, or the initial start of all nodes.
    pub(super) fn run(&mut self, event: Option<Event>) -> Result<(), Violation> {
        match event {
            None => {
                for node in 1..=self.space.nodes {
                    self.start(node)?;
                }
            }
            Some(event) => self.handle(event)?,
        }

        // Without crashes no record can be lost, so each fsync ends at once, and adds no states.
        if self.space.budget.crashes == 0 {
            for count in 0.. {
                let Some(node) = self.state.unsynced().next() else { break };
                if count > MAX_SYNCS {
                    return Err(Violation::new(
                        MISUSE,
                        format!("n{node} appends a record after every fsync"),
                    ));
                }
                self.sync(node)?;
            }
        }

        // A canonical order merges the states that differ only in when their messages were sent. The sort by link is
        // stable, and so keeps the order on each.
        if self.space.ordered_links {
            self.state.network.sort_by_key(Envelope::link);
        } else {
            self.state.network.sort_by_cached_key(|message| FxBuildHasher.hash_one(message));
        }

        self.check_deadlock()
    }

    /// Fails if a request is unanswered although nothing more can happen, and no loss, crash or timeout explains it.
    fn check_deadlock(&self) -> Result<(), Violation> {
        let Self { space, state, .. } = self;
        let left = self.state.budget;
        let is_terminal = state.answers.len() == space.requests.len()
            && state.network.is_empty()
            && state.unsynced().next().is_none();
        let is_explained = (left.losses, left.crashes, left.timeouts)
            != (space.budget.losses, space.budget.crashes, space.budget.timeouts);

        let Some(number) = state.answers.iter().position(Option::is_none) else { return Ok(()) };
        if !is_terminal || is_explained || !space.checks.is_audited() {
            return Ok(());
        }

        // A timer might still rescue the request, so the pass only lists this as not checked.
        if state.machines.iter().any(|machine| !machine.timers.is_empty()) {
            space.may_deadlock.get_or_init(|| ());
            return Ok(());
        }

        let ClientRequest { node, request } = &space.requests[number];
        Err(deadlock(number, *node, request))
    }

    /// Records an event in the script, charges it to the budget, and applies it.
    pub(super) fn handle(&mut self, event: Event) -> Result<(), Violation> {
        let wire = |state: &State, index: usize| {
            let Envelope { from, to, message } = &state.network[index];
            Wire { from: *from, to: *to, says: format!("{message:?}"), after: 0 }
        };

        match event {
            Event::Request => {
                let number = self.state.answers.len();
                self.record(|_| ScriptStep::Ask(number));
                self.state.answers.push(None);
                let ClientRequest { node, request } = self.space.requests[number].clone();
                self.step(node, ProcessInput::Request(number as u64, request))
            }
            Event::Deliver(index) => {
                self.record(|state| ScriptStep::Deliver(wire(state, index)));
                let Envelope { from, to, message } = self.state.network.remove(index);
                self.step(to, ProcessInput::Message(from, message))
            }
            Event::Duplicate(index) => {
                self.record(|state| ScriptStep::Double(wire(state, index)));
                // One copy is delivered, and the other stays in flight.
                self.state.budget.duplicates -= 1;
                let Envelope { from, to, message } = self.state.network[index].clone();
                self.step(to, ProcessInput::Message(from, message))
            }
            Event::Lose(index) => {
                self.record(|state| ScriptStep::Lose(wire(state, index)));
                self.state.budget.losses -= 1;
                let Envelope { from, to, .. } = self.state.network.remove(index);
                self.reset(from, to, 2)
            }
            Event::Fire(node, tag) => {
                self.record(|_| ScriptStep::Fire(node, format!("{:?}", Timer::Tag(tag))));
                // The timers of a fair schedule are beyond the budget.
                self.state.budget.timeouts -= u8::from(self.fair_steps.is_none());
                self.machine(node).timers.remove(&tag);
                self.step(node, ProcessInput::Timer(tag))
            }
            Event::Sync(node) => self.sync(node),
            Event::Crash(node) => {
                self.record(|_| ScriptStep::Crash(node));
                for peer in (1..=self.space.nodes).filter(|peer| *peer != node) {
                    self.reset(peer, node, 1)?;
                }
                self.state.budget.crashes -= 1;
                self.start(node)
            }
            Event::Settle(_) => unreachable!("a fair schedule consists of other events"),
        }
    }
}
