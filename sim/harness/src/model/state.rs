//! The state space of a small cluster: its states, the events that lead from one to the next, and its properties.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher as _, Hash},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use derive_where::derive_where;
use rustc_hash::FxBuildHasher;
use stateright::Property;

use crate::{
    check::{linearizability::Entry, violation::Violation},
    input::scenario::script::{ScriptStep, Wire},
    node::{
        adapter::Timer,
        checks::Checks,
        interface::{Input, Io, Node, NodeId, Outgoing, Request, Response},
        process::Process,
    },
    util::panics::panic_text,
    world::{INVARIANT, MISUSE},
};

/// The property that no state has a violation.
pub(super) const SAFETY: &str = "safety";
/// The property that some state has a successful answer to every request.
pub(super) const ALL_ANSWERED: &str = "all answered";
/// The maximum number of consecutive immediate fsyncs of a node.
const MAX_SYNCS: usize = 1_000;

/// The number of faults and timer firings that may still occur.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Budget {
    pub(super) losses: u8,
    pub(super) duplicates: u8,
    pub(super) crashes: u8,
    pub(super) timeouts: u8,
}

/// The definition of a state space.
#[derive_where(Clone)]
pub(super) struct Space<N: Node> {
    pub(super) nodes: u32,
    pub(super) requests: Vec<(NodeId, Request<N>)>,
    pub(super) budget: Budget,
    pub(super) checks: Checks<N>,
}

/// An event. Messages are identified by their index in the state's network.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Event {
    Request,
    Deliver(usize),
    Duplicate(usize),
    Lose(usize),
    Fire(NodeId, u64),
    Sync(NodeId),
    Crash(NodeId),
}

/// A process with its log and timers.
#[derive_where(Clone; N: Clone)]
#[derive_where(PartialEq, Hash; N, N::Message, N::Record)]
struct Machine<N: Node> {
    process: Process<N>,
    log: Vec<N::Record>,
    timers: BTreeSet<u64>,
}

/// The answer to a request: the number of requests that had started by then, and the response, or `None` for a rejection.
/// The order among answers does not affect linearizability, so states do not record it.
type Answer<N> = (usize, Option<Response<N>>);

/// A state of the cluster.
#[derive_where(Clone; N: Clone)]
#[derive_where(PartialEq, Hash; N, N::Message, N::Record)]
pub(super) struct State<N: Node> {
    machines: Vec<Arc<Machine<N>>>,
    /// The messages in flight with their senders and receivers, in the order of their hashes.
    network: Vec<(NodeId, NodeId, N::Message)>,
    /// One entry for each request that has started.
    answers: Vec<Option<Answer<N>>>,
    budget: Budget,
    is_violated: bool,
}

/// A state that an event is changing, and the script steps that reproduce the change.
struct Transition<'a, N: Node> {
    space: &'a Space<N>,
    state: State<N>,
    script: Option<&'a mut Vec<ScriptStep>>,
}

impl<N: Node + Clone> Transition<'_, N>
where
    N::Message: Hash,
{
    fn record(&mut self, step: impl FnOnce(&State<N>) -> ScriptStep) {
        self.script
            .iter_mut()
            .zip([step])
            .for_each(|(script, step)| script.push(step(&self.state)));
    }

    fn io(&self, node: NodeId) -> Io<N> {
        let mut io = Io::new(node, self.space.nodes, 0, &self.space.checks.flags);
        io.keeps_notes = false;
        io
    }

    fn machine(&mut self, node: NodeId) -> &mut Machine<N> {
        Arc::make_mut(&mut self.state.machines[node as usize - 1])
    }

    /// Starts or restarts a node with the durable part of its log.
    fn start(&mut self, node: NodeId) -> Result<(), Violation> {
        let (index, mut io) = (node as usize - 1, self.io(node));
        let durable = |old: &Arc<Machine<N>>| old.log[..old.process.synced as usize].to_vec();
        let log = self.state.machines.get(index).map(durable).unwrap_or_default();
        let (process, result) =
            Process::start(&mut io, log.clone(), self.state.answers.len() as u64);
        let machine = Arc::new(Machine { process, log, timers: BTreeSet::new() });
        match self.state.machines.get_mut(index) {
            Some(old) => *old = machine,
            None => self.state.machines.push(machine),
        }
        self.apply(io, result)
    }

    fn step(&mut self, node: NodeId, input: Input<N>) -> Result<(), Violation> {
        let (mut io, issued) = (self.io(node), self.state.answers.len() as u64);
        let result = self.machine(node).process.step(input, &mut io, issued);
        self.apply(io, result)
    }

    /// Applies the effects of a step, and checks the resulting state.
    fn apply(&mut self, io: Io<N>, result: Result<(), String>) -> Result<(), Violation> {
        result.map_err(|message| Violation::new(MISUSE, message))?;
        let (node, effects, mut has_answered) = (io.id(), io.effects, false);
        let machine = self.machine(node);
        machine.log.extend(effects.records);
        machine.timers.extend(effects.timers.iter().map(|(tag, _)| tag));
        for output in effects.outgoing {
            match output {
                Outgoing::Message(to, message) => self.state.network.push((node, to, message)),
                Outgoing::Reply(request, response) => {
                    let started = self.state.answers.len();
                    self.state.answers[request as usize] = Some((started, response));
                    has_answered = true;
                }
            }
        }
        let nodes: Vec<&N> =
            self.state.machines.iter().map(|machine| &machine.process.node).collect();
        if let Some(name) = self.space.checks.violated_invariant(&nodes) {
            return Err(Violation::new(
                name,
                format!("the invariant is false after a step of n{node}"),
            ));
        }
        if has_answered { self.check_history() } else { Ok(()) }
    }

    fn check_history(&self) -> Result<(), Violation> {
        // Logical times: request i starts at 64 (i + 1), and the answers lie between these, in the order of their requests.
        let (mut entries, mut numbers) = (Vec::new(), Vec::new());
        for (number, (answer, (_, request))) in
            self.state.answers.iter().zip(&self.space.requests).enumerate()
        {
            let completion = match answer {
                Some((_, None)) => continue,
                Some((started, Some(response))) => {
                    Some(((64 * started + number + 1) as u64, response))
                }
                None => None,
            };
            entries.push(Entry { request, invoked: 64 * (number as u64 + 1), completion });
            numbers.push(number);
        }
        self.space.checks.check_history(&entries, &numbers)
    }

    fn sync(&mut self, node: NodeId) -> Result<(), Violation> {
        self.record(|_| ScriptStep::Fire(node, format!("{:?}", Timer::Fsync)));
        let position = self.machine(node).process.appended;
        self.step(node, Input::Synced(position))
    }

    /// Runs an event, or the initial start of all nodes.
    fn run(&mut self, event: Option<Event>) -> Result<(), Violation> {
        match event {
            None => (1..=self.space.nodes).try_for_each(|node| self.start(node))?,
            Some(event) => self.handle(event)?,
        }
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
        self.state.network.sort_by_cached_key(|message| FxBuildHasher.hash_one(message));
        Ok(())
    }

    fn handle(&mut self, event: Event) -> Result<(), Violation> {
        let wire = |state: &State<N>, index: usize| {
            let (from, to, message) = &state.network[index];
            Wire { from: *from, to: *to, says: format!("{message:?}"), after: 0 }
        };
        match event {
            Event::Request => {
                let number = self.state.answers.len();
                self.record(|_| ScriptStep::Ask(number));
                self.state.answers.push(None);
                let (node, request) = self.space.requests[number].clone();
                self.step(node, Input::Request(number as u64, request))
            }
            Event::Deliver(index) => {
                self.record(|state| ScriptStep::Deliver(wire(state, index)));
                let (from, to, message) = self.state.network.remove(index);
                self.step(to, Input::Message(from, message))
            }
            Event::Duplicate(index) => {
                self.record(|state| ScriptStep::Double(wire(state, index)));
                self.state.budget.duplicates -= 1;
                let (from, to, message) = self.state.network[index].clone();
                self.step(to, Input::Message(from, message))
            }
            Event::Lose(index) => {
                self.record(|state| ScriptStep::Lose(wire(state, index)));
                self.state.budget.losses -= 1;
                self.state.network.remove(index);
                Ok(())
            }
            Event::Fire(node, tag) => {
                self.record(|_| ScriptStep::Fire(node, format!("{:?}", Timer::Tag(tag))));
                self.state.budget.timeouts -= 1;
                self.machine(node).timers.remove(&tag);
                self.step(node, Input::Timer(tag))
            }
            Event::Sync(node) => self.sync(node),
            Event::Crash(node) => {
                self.record(|_| ScriptStep::Crash(node));
                self.state.budget.crashes -= 1;
                self.start(node)
            }
        }
    }
}

impl<N: Node> State<N> {
    /// Returns the nodes that have records to fsync.
    fn unsynced(&self) -> impl Iterator<Item = NodeId> {
        let machines = (1..).zip(&self.machines);
        machines
            .filter(|(_, machine)| machine.process.synced < machine.process.appended)
            .map(|(node, _)| node)
    }
}

impl<N: Node + Clone> Space<N>
where
    N::Message: Hash,
{
    /// Returns the state after an event, or the initial state, with its violation if it has one.
    fn next(
        &self,
        from: Option<(&State<N>, Event)>,
        script: Option<&mut Vec<ScriptStep>>,
    ) -> (State<N>, Option<Violation>) {
        let state = from.map_or_else(
            || State {
                machines: Vec::new(),
                network: Vec::new(),
                answers: Vec::new(),
                budget: self.budget,
                is_violated: false,
            },
            |(state, _)| state.clone(),
        );
        let mut transition = Transition { space: self, state, script };
        let result =
            catch_unwind(AssertUnwindSafe(|| transition.run(from.map(|(_, event)| event))));
        let violation = result
            .map_or_else(|panic| Some(Violation::new(INVARIANT, panic_text(&*panic))), Result::err);
        transition.state.is_violated = violation.is_some();
        (transition.state, violation)
    }

    /// Converts a path that ends in a violation into a script.
    pub(super) fn script(&self, path: &[Event]) -> (Vec<ScriptStep>, Violation) {
        let mut script = Vec::new();
        let (mut state, mut violation) = self.next(None, Some(&mut script));
        for event in path {
            (state, violation) = self.next(Some((&state, *event)), Some(&mut script));
        }
        let vanished = || {
            Violation::new(
                crate::explore::sweep::DETERMINISM,
                "a violation vanished when its path was repeated",
            )
        };
        (script, violation.unwrap_or_else(vanished))
    }
}

impl<N> stateright::Model for Space<N>
where
    N: Node + Clone + Eq + Hash,
    N::Message: Eq + Hash,
    N::Record: Eq + Hash,
{
    type State = State<N>;
    type Action = Event;

    fn init_states(&self) -> Vec<State<N>> {
        vec![self.next(None, None).0]
    }

    fn actions(&self, state: &State<N>, events: &mut Vec<Event>) {
        if state.is_violated {
            return;
        }
        let Budget { losses, duplicates, crashes, timeouts } = state.budget;
        events.extend((state.answers.len() < self.requests.len()).then_some(Event::Request));
        for index in 0..state.network.len() {
            events.push(Event::Deliver(index));
            events.extend((duplicates > 0).then_some(Event::Duplicate(index)));
            events.extend((losses > 0).then_some(Event::Lose(index)));
        }
        events.extend(state.unsynced().map(Event::Sync));
        for (node, machine) in (1..).zip(&state.machines) {
            events.extend(
                machine.timers.iter().filter(|_| timeouts > 0).map(|tag| Event::Fire(node, *tag)),
            );
            events.extend((crashes > 0).then_some(Event::Crash(node)));
        }
    }

    fn next_state(&self, state: &State<N>, event: Event) -> Option<State<N>> {
        Some(self.next(Some((state, event)), None).0)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SAFETY, |_, state: &State<N>| !state.is_violated),
            Property::sometimes(ALL_ANSWERED, |space: &Self, state: &State<N>| {
                let succeeded =
                    state.answers.iter().flatten().filter(|(_, response)| response.is_some());
                succeeded.count() == space.requests.len()
            }),
        ]
    }
}
