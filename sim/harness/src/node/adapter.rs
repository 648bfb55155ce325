//! The adapter that presents a [`Node`] as a [`System`].

use std::{
    cell::{Cell, RefCell},
    marker::PhantomData,
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
};

use super::{
    interface::{self, Effects, Node, Outgoing, RequestId, Response},
    limits::Hashed,
    process::Process,
    workload::{Call, Cluster},
};
use crate::{
    check::violation::Violation,
    explore::shrink::Simpler,
    input::{clock::START_US, scenario::Setup as _},
    interface::system::{DoneOf, Input, Io, System},
    record::{history::Outcome, tally::Tally},
    util::{panics::panic_text, text::abridged},
};

/// Describes a message in the node's words. A story has no use for more than a few lines of it.
pub(super) fn describe<N: Node>(message: &N::Message) -> Option<String> {
    N::describe(message).map(|text| abridged(&format_args!("{text}"), 2_000))
}

/// The [`System`] whose nodes are `N`.
pub(crate) struct Adapter<N>(PhantomData<N>);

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
pub(crate) struct Host<N: Node> {
    /// `None` if the node panicked at its start.
    pub(super) process: Option<Process<N>>,
    pub(super) io: interface::Io<N>,
    issued: Rc<Cell<u64>>,
    is_counterexample: bool,
    fair_from: Option<u64>,
    drift_ppm: i64,
    pub(super) has_timers: bool,
    unsynced: Vec<N::Record>,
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

impl<N: Node> Host<N> {
    /// Sets the clocks for a step. A counterexample gets the model's environment: no time, and a restarted generator.
    fn prepare(&mut self, world: &Io<Adapter<N>>) {
        self.io.keeps_notes = self.keeps_notes.get();
        if self.is_counterexample {
            // A script takes a microsecond for each step.
            let steps = world.now_us().saturating_sub(START_US);
            self.io.seed = self.fair_from.map_or(0, |first| steps.saturating_sub(first));
            self.io.random = None;
        } else {
            (self.io.now_us, self.io.uptime_us) = (world.now_us(), world.uptime_us());
        }
    }

    /// Passes the effects of a step to the simulated world.
    fn flush(&mut self, result: Result<(), Violation>, world: &Io<Adapter<N>>) {
        let Effects { outgoing, records, timers, notes, assertions, hints, conflicts, .. } =
            std::mem::take(&mut self.io.effects);
        *self.report.get_mut() =
            StepReport { notes, assertions, conflicts, violation: result.err() };
        hints.into_iter().for_each(|hint| world.note(hint));
        if self.is_counterexample && !records.is_empty() {
            world.set_timer(Timer::Fsync, 1);
            self.unsynced.extend(records);
        } else {
            records.into_iter().for_each(|record| _ = world.append(record));
        }
        self.has_timers |= !timers.is_empty();
        for (tag, after_us) in timers {
            // A timer follows the node's own clock, by which it must not fire early.
            let rate = 1_000_000_u128.saturating_add_signed(self.drift_ppm.into());
            let after_us = (u128::from(after_us) * 1_000_000).div_ceil(rate) as u64;
            world.set_timer(Timer::Tag(tag), after_us + 2 * u64::from(self.drift_ppm != 0));
        }
        for output in outgoing {
            match output {
                Outgoing::Message(to, message) => world.send(to, Hashed(message)),
                Outgoing::Reply(request, response) => world.answer(request, response),
            }
        }
    }
}

impl<N: Node> System for Adapter<N> {
    const LOGS_ENTRIES: bool = N::LOGS_RECORDS;

    type Setup = Cluster<N>;
    type Birth = Shared;
    type Node = Host<N>;
    type Message = Hashed<N::Message>;
    type Timer = Timer;
    type Entry = N::Record;
    type Action = Call<N::Spec>;
    type Ask = Call<N::Spec>;
    type Reply = Option<Response<N>>;
    type Answer = Response<N>;
    type Client = ();
    type Wish = ();
    type Change = ();

    fn start(
        setup: &Cluster<N>,
        id: u32,
        shared: Shared,
        recovered: Vec<N::Record>,
        world: Io<Self>,
    ) -> Host<N> {
        let mut host = Host {
            process: None,
            io: setup.checks.io(id, setup.nodes),
            issued: shared.issued,
            is_counterexample: setup.counterexample,
            has_timers: false,
            fair_from: setup.fair_from,
            drift_ppm: setup.clock(id).drift_ppm,
            unsynced: Vec::new(),
            report: RefCell::default(),
            keeps_notes: Cell::new(true),
        };
        // The start time distinguishes the random numbers of a node's incarnations.
        host.io.seed = shared.seed ^ world.now_us().rotate_left(32);
        shared.starts.update(|starts| starts + 1);
        host.io.incarnation = shared.starts.get().saturating_sub(setup.nodes);
        host.prepare(&world);
        // Catch a panic here, so that a failed recovery has a story and can be shrunk.
        match catch_unwind(AssertUnwindSafe(|| {
            Process::start(&mut host.io, recovered, host.issued.get())
        })) {
            Ok(started) => {
                let result = started.map(|process| host.process = Some(process));
                host.flush(result, &world);
            }
            Err(panic) => {
                let message = format!("n{id} panicked at its start: {}", panic_text(&*panic));
                host.report.get_mut().violation =
                    Some(Violation::new(crate::world::INVARIANT, message));
            }
        }
        host
    }

    fn step(host: &mut Host<N>, input: Input<Self>, world: &Io<Self>) {
        let input = match input {
            Input::Message(from, Hashed(message)) => interface::Input::Message(from, message),
            Input::Ask(id, Call(request)) => interface::Input::Request(id, request),
            Input::Timer(Timer::Tag(tag)) => interface::Input::Timer(tag),
            Input::Durable(position) => interface::Input::Synced(position),
            Input::Timer(Timer::Fsync) => {
                return host.unsynced.drain(..).for_each(|record| _ = world.append(record));
            }
            Input::Change(()) => return,
        };
        host.prepare(world);
        let Some(process) = &mut host.process else { return };
        let result = process.step(input, &mut host.io, host.issued.get());
        host.flush(result, world);
    }

    fn disconnected(host: &mut Host<N>, peer: u32, world: &Io<Self>) {
        host.prepare(world);
        let Some(process) = &mut host.process else { return };
        let result = process.disconnected(peer, &mut host.io, host.issued.get());
        host.flush(result, world);
    }

    fn patience_us(setup: &Cluster<N>) -> u64 {
        setup.client_timeout_us
    }

    fn client(_: &Cluster<N>) {}

    fn ask(
        _: Option<&mut ()>,
        id: u64,
        call: &Call<N::Spec>,
        host: &Host<N>,
        _: &mut Tally,
    ) -> Call<N::Spec> {
        host.issued.set(id + 1);
        call.clone()
    }

    fn outcome(
        _: Option<&()>,
        _: &DoneOf<Self>,
        reply: Self::Reply,
        _: Option<&Host<N>>,
    ) -> Outcome<Response<N>> {
        reply.map_or(Outcome::Failed("rejected"), Outcome::Ok)
    }

    fn show_message(Hashed(message): &Self::Message) -> String {
        describe::<N>(message).unwrap_or_else(|| format!("{message:?}"))
    }

    fn message_name(message: &Self::Message) -> String {
        format!("{message:?}")
    }
}

impl<N: Node> Simpler for Adapter<N> {
    fn simpler_clusters(setup: &Cluster<N>, named: u32) -> Vec<Cluster<N>> {
        let nodes = setup.nodes - 1;
        let fewer = (nodes >= named.max(setup.checks.min_nodes))
            .then(|| Cluster { nodes, ..setup.clone() });
        let (min, max) = setup.sync_us;
        let steady_disks = [min, max].map(|us| Cluster { sync_us: (us, us), ..setup.clone() });
        let perfect_clocks = Cluster { clocks: Vec::new(), ..setup.clone() };
        fewer.into_iter().chain(steady_disks).chain([perfect_clocks]).collect()
    }
}
