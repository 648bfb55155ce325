//! The adapter that presents a [`Node`] as a [`System`], with the traits that a run needs.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fmt::{self, Debug, Write as _},
    hash::{Hash, Hasher},
    marker::PhantomData,
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
};

use derive_where::derive_where;
use strum::VariantArray;

use super::{
    checks::{Checks, LINEARIZABILITY},
    interface::{self, Effects, Node, Outgoing, Response},
    process::Process,
    workload::{Call, Cluster},
};
use crate::{
    check::{linearizability::Entry, spec::Spec, violation::Violation},
    events::annotation::Annotation,
    explore::shrink::Simpler,
    interface::system::{DoneOf, Input, Io, ScenarioOf, System},
    record::{
        history::Outcome,
        tally::{Tally, Topic},
    },
    run::{
        Verdict,
        operator::{Operated, Operator},
        property::{Judged, Property},
    },
    story::narrator::{self, Narrated, Narrator},
    util::{panics::panic_text, random::Random},
    world::{
        MISUSE, World,
        watch::{Scene, Watch, Watched},
    },
};

/// The prefix under which a tally counts the evaluations of a "sometimes" assertion.
pub(crate) const SOMETIMES: &str = "sometimes ";

/// The prefix under which a tally counts the steps that read a flag.
pub(crate) const FLAG: &str = "flag ";

/// The [`System`] whose nodes are `N`.
pub(crate) struct Adapter<N>(PhantomData<N>);

/// A message that is hashed by its `Debug` output, so that `N::Message` need not implement `Hash`.
#[derive(Clone)]
pub(crate) struct Hashed<M>(M);

impl<M: Debug> Debug for Hashed<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<M: Debug> Hash for Hashed<M> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        struct Sink<'a, H>(&'a mut H);
        impl<H: Hasher> fmt::Write for Sink<'_, H> {
            fn write_str(&mut self, text: &str) -> fmt::Result {
                self.0.write(text.as_bytes());
                Ok(())
            }
        }
        let _ = write!(Sink(hasher), "{:?}", self.0);
    }
}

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
    seed: u64,
    /// One more than the highest request id so far.
    issued: Rc<Cell<u64>>,
}

/// A process with its environment.
pub(crate) struct Host<N: Node> {
    /// `None` if the node panicked at its start.
    process: Option<Process<N>>,
    io: interface::Io<N>,
    issued: Rc<Cell<u64>>,
    is_counterexample: bool,
    unsynced: Vec<N::Record>,
    /// What the last step reported, until the [`Observer`] takes it.
    report: RefCell<StepReport>,
    keeps_notes: Cell<bool>,
}

#[derive(Default)]
struct StepReport {
    notes: Vec<String>,
    assertions: Vec<(&'static str, bool)>,
    violation: Option<Violation>,
}

impl<N: Node> Host<N> {
    /// Sets the clocks for a step. A counterexample gets the model's environment: no time, and a restarted generator.
    fn prepare(&mut self, world: &Io<Adapter<N>>) {
        self.io.keeps_notes = self.keeps_notes.get();
        match self.is_counterexample {
            true => self.io.random = None,
            false => (self.io.now_us, self.io.uptime_us) = (world.now_us(), world.uptime_us()),
        }
    }

    /// Passes the effects of a step to the simulated world.
    fn flush(&mut self, result: Result<(), String>, world: &Io<Adapter<N>>) {
        let Effects { outgoing, records, timers, notes, assertions, held: _ } =
            std::mem::take(&mut self.io.effects);
        let violation = result.err().map(|message| Violation::new(MISUSE, message));
        *self.report.get_mut() = StepReport { notes, assertions, violation };
        if self.is_counterexample && !records.is_empty() {
            world.set_timer(Timer::Fsync, 1);
            self.unsynced.extend(records);
        } else {
            records.into_iter().for_each(|record| _ = world.append(record));
        }
        timers.into_iter().for_each(|(tag, after_us)| world.set_timer(Timer::Tag(tag), after_us));
        for output in outgoing {
            match output {
                Outgoing::Message(to, message) => world.send(to, Hashed(message)),
                Outgoing::Reply(request, response) => world.answer(request, response),
            }
        }
    }
}

impl<N: Node> System for Adapter<N> {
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
        // The start time distinguishes the random numbers of a node's incarnations.
        let seed =
            if setup.counterexample { 0 } else { shared.seed ^ world.now_us().rotate_left(32) };
        let mut host = Host {
            process: None,
            io: interface::Io::new(id, setup.nodes, seed, &setup.checks.flags),
            issued: shared.issued,
            is_counterexample: setup.counterexample,
            unsynced: Vec::new(),
            report: RefCell::default(),
            keeps_notes: Cell::new(true),
        };
        host.prepare(&world);
        // Catch a panic here, so that a failed recovery has a story and can be shrunk.
        match catch_unwind(AssertUnwindSafe(|| {
            Process::start(&mut host.io, recovered, host.issued.get())
        })) {
            Ok((process, result)) => {
                host.process = Some(process);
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
        N::describe(message).unwrap_or_else(|| format!("{message:?}"))
    }

    fn message_name(message: &Self::Message) -> String {
        format!("{message:?}")
    }
}

/// The observer of each step: it checks the invariants, and records notes, statuses and assertions.
#[derive(Default)]
pub(crate) struct Observer {
    steps: u64,
    statuses: BTreeMap<u32, String>,
}

impl<N: Node> Watched for Adapter<N> {
    type Watch = Observer;
}

impl<N: Node> Watch<Adapter<N>> for Observer {
    fn new(_: &Cluster<N>, _: &Shared) -> (Self, Option<Violation>) {
        (Self::default(), None)
    }

    fn started(&mut self, scene: &mut Scene<'_, Adapter<N>>, node: u32) -> Result<(), Violation> {
        self.statuses.remove(&node);
        self.stepped(scene, node, 0)
    }

    fn stepped(
        &mut self,
        scene: &mut Scene<'_, Adapter<N>>,
        node: u32,
        _: usize,
    ) -> Result<(), Violation> {
        let (hosts, checks) = (scene.hosts, &scene.setup.checks);
        let Some(host) = hosts.node(node) else { return Ok(()) };
        let StepReport { notes, mut assertions, violation } = host.report.take();
        host.keeps_notes.set(scene.log.keeps_text());
        for (flag, _) in host.io.flags.iter().filter(|(_, is_read)| is_read.take()) {
            scene.tally.add_checks(format!("{FLAG}{flag}"), 1);
        }
        for text in notes {
            scene.log.annotate(scene.at_us, || Annotation::Note { node, text });
        }
        if scene.log.keeps_text()
            && let Some(text) = host.process.as_ref().and_then(|process| process.node.status())
            && self.statuses.insert(node, text.clone()).as_ref() != Some(&text)
        {
            scene.log.annotate(scene.at_us, || Annotation::Status { node, text });
        }
        violation.map_or(Ok(()), Err)?;
        self.steps += 1;
        if self.steps > checks.max_steps {
            let message = format!(
                "the run exceeded {} steps; look for a storm of messages or timers, or raise `max_steps`",
                checks.max_steps
            );
            return Err(Violation::new("step limit", message));
        }
        if !(checks.always.is_empty() && checks.sometimes.is_empty()) {
            let running = hosts.nodes().filter_map(|id| hosts.node(id)?.process.as_ref());
            let nodes: Vec<&N> = running.map(|process| &process.node).collect();
            if let Some(name) = checks.violated_invariant(&nodes) {
                return Err(Violation::new(
                    name,
                    format!("the invariant is false after a step of n{node}"),
                ));
            }
            checks.always.iter().for_each(|(name, _)| scene.tally.add_checks(*name, 1));
            assertions.extend(checks.sometimes.iter().map(|(name, holds)| (*name, holds(&nodes))));
        }
        for (name, is_true) in assertions {
            scene.tally.add_checks(format!("{SOMETIMES}{name}"), 1);
            scene.tally.add_many(Topic::Event, name, u64::from(is_true));
        }
        Ok(())
    }
}

/// The operator, which only sends the final requests.
pub(crate) struct Auditor<N: Node> {
    seed: u64,
    cluster: Cluster<N>,
    operations: u64,
}

impl<N: Node> Operated for Adapter<N> {
    type Operator = Auditor<N>;
}

impl<N: Node> Operator<Adapter<N>> for Auditor<N> {
    const ADDS_NODES: bool = false;
    const PROBES: bool = false;

    fn new(scenario: &ScenarioOf<Adapter<N>>) -> Self {
        let operations = scenario.operations.len() as u64;
        Self { seed: scenario.seed, cluster: scenario.cluster.clone(), operations }
    }

    fn birth(&self) -> Shared {
        Shared { seed: self.seed, issued: Rc::default() }
    }

    fn audit(&self, _: &World<Adapter<N>>, _: &[DoneOf<Adapter<N>>]) -> Vec<(u32, Call<N::Spec>)> {
        let Cluster { nodes, checks, counterexample, .. } = &self.cluster;
        if *counterexample || checks.liveness_us.is_none() {
            return Vec::new();
        }
        let mut requests = N::Spec::final_reads();
        if requests.is_empty() {
            requests
                .push(N::Spec::generate(&mut Random::new(self.seed, "audit"), self.operations + 1));
        }
        let last = if checks.every_node_serves { *nodes } else { 1 };
        (1..=last)
            .flat_map(|node| requests.iter().map(move |request| (node, Call(request.clone()))))
            .collect()
    }

    fn audit_limit_us(&self) -> Option<u64> {
        self.cluster.checks.liveness_us
    }

    fn any_node_may_serve(&self) -> bool {
        !self.cluster.checks.every_node_serves
    }
}

/// The only property of a finished run.
#[derive(Clone, Copy, VariantArray)]
pub(crate) enum HistoryProperty {
    Linearizability,
}

/// A finished run's history, with the checks to apply.
#[derive_where(Clone)]
pub(crate) struct Evidence<N: Node>(Vec<DoneOf<Adapter<N>>>, Checks<N>);

impl<N: Node> Judged for Adapter<N> {
    type Evidence = Evidence<N>;
    type Property = HistoryProperty;
    type Held = ();

    fn evidence(
        scenario: &ScenarioOf<Self>,
        _: &World<Self>,
        _: &Auditor<N>,
        history: &[DoneOf<Self>],
    ) -> Evidence<N> {
        Evidence(history.to_vec(), scenario.cluster.checks.clone())
    }
}

impl<N: Node> Property<Evidence<N>> for HistoryProperty {
    fn judge(
        self,
        Evidence(history, checks): &Evidence<N>,
        tally: &mut Tally,
    ) -> Result<(), Violation> {
        let possible =
            history.iter().enumerate().filter(|(_, op)| !matches!(op.outcome, Outcome::Failed(_)));
        let (numbers, entries): (Vec<usize>, Vec<Entry<'_, N::Spec>>) = possible
            .map(|(number, op)| {
                let completion = op.returned.zip(op.outcome.answer());
                (number, Entry { request: &op.action.0, invoked: op.invoked, completion })
            })
            .unzip();
        if checks.linearizability.is_some() {
            let completed = entries.iter().filter(|entry| entry.completion.is_some());
            tally.add_checks(LINEARIZABILITY, completed.count() as u64);
        }
        checks.check_history(&entries, &numbers)
    }
}

impl<N: Node> Simpler for Adapter<N> {
    fn simpler_clusters(setup: &Cluster<N>, named: u32) -> Vec<Cluster<N>> {
        let nodes = setup.nodes - 1;
        let fewer = (nodes >= named.max(setup.checks.min_nodes))
            .then(|| Cluster { nodes, ..setup.clone() });
        let (min, max) = setup.sync_us;
        let steady_disks = [min, max].map(|us| Cluster { sync_us: (us, us), ..setup.clone() });
        fewer.into_iter().chain(steady_disks).collect()
    }
}

/// The narrator, which describes messages in the node's own words.
pub(crate) struct NodeNarrator;

impl<N: Node> Narrated for Adapter<N> {
    type Narrator = NodeNarrator;
}

impl<N: Node> Narrator<Adapter<N>> for NodeNarrator {
    fn new(_: &Verdict<Adapter<N>>) -> Self {
        Self
    }

    fn legend(&self, key: &str) -> Option<String> {
        let key = if key.is_empty() { String::new() } else { format!("The key is {key:?}. ") };
        Some(format!("{key}> marks the operations that show the violation."))
    }

    fn message(
        &mut self,
        _: &Verdict<Adapter<N>>,
        message: &narrator::Message<'_, Hashed<N::Message>>,
    ) -> Option<String> {
        N::describe(&message.message.0)
    }
}
