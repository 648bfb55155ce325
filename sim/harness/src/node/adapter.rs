//! The adapter that presents a boxed [`Node`](super::interface::Node) as a [`System`].

use std::{
    cell::{Cell, RefCell},
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
};

use super::{
    boxed_node::{BoxedData, BoxedMessage, BoxedNode, RunningNode},
    boxed_spec::BoxedValue,
    context::{Context, Effects, NodeId, Outgoing, Reply, RequestId},
    limits::Hashed,
    process::{Outputs, ProcessInput, ProcessView},
    workload::{Call, Cluster},
};
use crate::{
    check::violation::Violation,
    explore::shrink::Simpler,
    input::{clock::START_US, scenario::Setup as _},
    interface::system::{DoneOf, Input, Io, System},
    record::{history::Outcome, tally::Tally},
    util::panics::panic_text,
};

/// The one [`System`] for all node types.
pub(crate) struct Adapter;

/// A timer of a process.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Timer {
    /// One of the node's own.
    Tag(u64),
    /// The end of an fsync in a model's counterexample. A script's journal is durable at once, so records wait outside it.
    Fsync,
}

/// What the processes of a run share.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(super) seed: u64,
    /// One more than the highest request id so far.
    pub(super) issued: Rc<Cell<u64>>,
    /// The number of processes that have started.
    pub(super) starts: Rc<Cell<u32>>,
}

/// A process with its environment.
pub(crate) struct Host {
    node: Box<dyn BoxedNode>,
    /// Empty between steps.
    outputs: Outputs<BoxedMessage, BoxedData>,
    issued: Rc<Cell<u64>>,
    is_counterexample: bool,
    fair_from: Option<u64>,
    drift_ppm: i64,
    pub(super) has_timers: bool,
    unsynced: Vec<BoxedData>,
    /// What the last step reported, until the observer takes it.
    pub(super) report: RefCell<StepReport>,
    pub(super) keeps_notes: Cell<bool>,
}

#[derive(Default)]
pub(super) struct StepReport {
    pub(super) notes: Vec<String>,
    pub(super) assertions: Vec<(&'static str, bool)>,
    pub(super) conflicts: Vec<RequestId>,
    pub(super) violation: Option<Violation>,
}

impl Host {
    /// Returns the process, unless the node has failed at its start.
    pub(super) fn process(&self) -> Option<&dyn ProcessView> {
        self.node.process()
    }

    pub(super) fn context(&self) -> &Context {
        self.node.context()
    }

    /// Returns the node for the checks, unless it has failed at its start.
    pub(super) fn running(&self, id: NodeId) -> Option<RunningNode<'_>> {
        Some(RunningNode { id, node: self.process()?.node() })
    }

    /// Sets the clocks for a step. A counterexample gets the model's environment: no time, and a restarted generator.
    fn prepare(&mut self, world: &Io<Adapter>) {
        let context = self.node.context_mut();
        context.keeps_notes = self.keeps_notes.get();
        context.issued = self.issued.get();

        if self.is_counterexample {
            // A script takes a microsecond for each step.
            let steps = world.now_us().saturating_sub(START_US);
            context.seed = self.fair_from.map_or(0, |first| steps.saturating_sub(first));
            context.random = None;
        } else {
            context.now_us = world.now_us();
            context.uptime_us = world.uptime_us();
        }
    }

    #[cfg_attr(feature = "lazy-engine", inline)]
    fn step(&mut self, input: ProcessInput<BoxedMessage>, world: &Io<Adapter>) {
        if self.process().is_none() {
            return;
        }
        self.prepare(world);
        let result = self.node.step(input);
        self.flush(result, world);
    }

    /// Passes the effects of a step to the simulated world.
    #[cfg_attr(feature = "lazy-engine", inline)]
    fn flush(&mut self, result: Result<(), Violation>, world: &Io<Adapter>) {
        self.node.move_outputs(&mut self.outputs);
        let Outputs { outgoing, records } = &mut self.outputs;
        let Effects { timers, notes, assertions, hints, conflicts, .. } =
            std::mem::take(&mut self.node.context_mut().effects);
        *self.report.get_mut() =
            StepReport { notes, assertions, conflicts, violation: result.err() };
        for hint in hints {
            world.note(hint);
        }

        if self.is_counterexample && !records.is_empty() {
            world.set_timer(Timer::Fsync, 1);
            self.unsynced.append(records);
        } else if !records.is_empty() {
            for record in records.drain(..) {
                world.append(record);
            }
        }

        self.has_timers |= !timers.is_empty();
        for (tag, after_us) in timers {
            // A timer follows the node's own clock, by which it must not fire early.
            let rate = 1_000_000_u128.saturating_add_signed(self.drift_ppm.into());
            let after_us = (u128::from(after_us) * 1_000_000).div_ceil(rate) as u64;
            world.set_timer(Timer::Tag(tag), after_us + 2 * u64::from(self.drift_ppm != 0));
        }

        for output in outgoing.drain(..) {
            match output {
                Outgoing::Message(to, message) => world.send(to, Hashed(message)),
                Outgoing::Reply(request, response) => world.answer(request, response),
            }
        }
    }
}

impl System for Adapter {
    type Setup = Cluster;
    type Birth = Shared;
    type Node = Host;
    type Message = Hashed<BoxedMessage>;
    type Timer = Timer;
    type Entry = BoxedData;
    type Action = Call;
    type Ask = Call;
    type Reply = Reply;
    type Answer = BoxedValue;
    type Client = ();
    type Wish = ();
    type Change = ();

    #[cfg_attr(feature = "lazy-engine", inline)]
    fn start(
        setup: &Cluster,
        id: u32,
        shared: Shared,
        recovered: Vec<BoxedData>,
        world: Io<Self>,
    ) -> Host {
        let mut context = setup.checks.context(id, setup.nodes);
        // The start time distinguishes the random numbers of a node's incarnations.
        context.seed = shared.seed ^ world.now_us().rotate_left(32);
        shared.starts.update(|starts| starts + 1);
        context.incarnation = shared.starts.get().saturating_sub(setup.nodes);

        let mut host = Host {
            node: (setup.checks.node_type.create)(context),
            outputs: Outputs::new(),
            issued: shared.issued,
            is_counterexample: setup.counterexample,
            has_timers: false,
            fair_from: setup.fair_from,
            drift_ppm: setup.clock(id).drift_ppm,
            unsynced: Vec::new(),
            report: RefCell::default(),
            keeps_notes: Cell::new(true),
        };
        host.prepare(&world);

        // Catch a panic here, so that a failed recovery has a story and can be shrunk.
        match catch_unwind(AssertUnwindSafe(|| host.node.start(recovered))) {
            Ok(result) => host.flush(result, &world),
            Err(panic) => {
                let message = format!("n{id} panicked at its start: {}", panic_text(&*panic));
                host.report.get_mut().violation =
                    Some(Violation::new(crate::world::INVARIANT, message));
            }
        }
        host
    }

    fn logs_entries(setup: &Cluster) -> bool {
        setup.checks.node_type.logs_records
    }

    #[cfg_attr(feature = "lazy-engine", inline)]
    fn step(host: &mut Host, input: Input<Self>, world: &Io<Self>) {
        let input = match input {
            Input::Message(from, Hashed(message)) => ProcessInput::Message(from, message),
            Input::Ask(id, Call(request)) => ProcessInput::Request(id, request),
            Input::Timer(Timer::Tag(tag)) => ProcessInput::Timer(tag),
            Input::Durable(position) => ProcessInput::Synced(position),
            Input::Timer(Timer::Fsync) => {
                for record in host.unsynced.drain(..) {
                    world.append(record);
                }
                return;
            }
            Input::Change(()) => return,
        };
        host.step(input, world);
    }

    #[cfg_attr(feature = "lazy-engine", inline)]
    fn disconnected(host: &mut Host, peer: u32, world: &Io<Self>) {
        host.step(ProcessInput::Disconnected(peer), world);
    }

    fn patience_us(setup: &Cluster) -> u64 {
        setup.client_timeout_us
    }

    fn client(_: &Cluster) {}

    fn ask(_: Option<&mut ()>, id: u64, call: &Call, host: &Host, _: &mut Tally) -> Call {
        host.issued.set(id + 1);
        call.clone()
    }

    fn outcome(
        _: Option<&()>,
        _: &DoneOf<Self>,
        reply: Self::Reply,
        _: Option<&Host>,
    ) -> Outcome<BoxedValue> {
        reply.map_or(Outcome::Failed("rejected"), Outcome::Ok)
    }

    fn show_message(Hashed(message): &Self::Message) -> String {
        message.describe().unwrap_or_else(|| format!("{message:?}"))
    }

    fn message_name(message: &Self::Message) -> String {
        format!("{message:?}")
    }
}

impl Simpler for Adapter {
    fn simpler_clusters(setup: &Cluster, named: u32) -> Vec<Cluster> {
        let nodes = setup.nodes - 1;
        let fewer = (nodes >= named.max(setup.checks.min_nodes))
            .then(|| Cluster { nodes, ..setup.clone() });
        let (min, max) = setup.sync_us;
        let steady_disks = [min, max].map(|us| Cluster { sync_us: (us, us), ..setup.clone() });
        let perfect_clocks = Cluster { clocks: Vec::new(), ..setup.clone() };
        fewer.into_iter().chain(steady_disks).chain([perfect_clocks]).collect()
    }
}
