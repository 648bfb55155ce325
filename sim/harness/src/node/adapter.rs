//! The adapter that presents a boxed [`Node`](super::interface::Node) as a [`System`].

use std::{
    cell::{Cell, RefCell},
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    time::Duration,
};

use sim_engine::{
    check::violation::Violation,
    explore::shrink::Shrinkable,
    input::{clock::START_US, scenario::Setup as _},
    interface::{
        segment::SegmentSummary,
        system::{Input, Io, RecordedOperationOf, System},
    },
    platform::{
        kernel::{Clocks, Platform, Signal},
        limits::Hashed,
        tcp::packet::Portable,
        topology::NodeId,
    },
    record::{history::Outcome, tally::Tally},
    util::{
        ambient::{self, Escape},
        panics::panic_text,
    },
    world::host::Hosts,
};

use super::{
    boxed_node::{BoxedData, BoxedMessage, BoxedNode, NodeType, RunningNode},
    boxed_spec::BoxedValue,
    context::{Context, Effects, GuestEffects, Outgoing, Reply, RequestId},
    link::ProcessLink,
    membership::AdminStep,
    process::{Outputs, ProcessInput, ProcessView},
    role::Purpose,
    scenario::{Call, Cluster},
    shared::Shared,
};

/// The one [`System`] for all node types.
pub struct Adapter;

/// A timer of a process.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// One of the node's own.
    Tag(u64),
    /// The end of an fsync in a model's counterexample. A script's journal is durable at once, so records wait outside it.
    Fsync,
    /// The run has something for the process's link.
    Wake,
}

/// Returns the running servers that `is_wanted` selects, with their clocks set to the time `at`.
pub(crate) fn running_nodes(
    hosts: &Hosts<Adapter>,
    at: u64,
    is_wanted: impl Fn(&NodeId) -> bool,
) -> Vec<RunningNode<'_>> {
    let running = |id| {
        // The state of a node that has run past a crash point never existed.
        let is_visible =
            |host: &&Host| host.purpose == Purpose::Server && !host.link.volume.has_struck();
        let host = hosts.node(id).filter(is_visible)?;
        Some(RunningNode {
            id,
            node: process_at(hosts, id, at)?.node(),
            site: Some(&host.context().site),
        })
    };
    hosts.nodes().filter(is_wanted).filter_map(running).collect()
}

/// Returns a node's process, if it is running, with its clocks set to the time `at`.
pub(crate) fn process_at(hosts: &Hosts<Adapter>, id: NodeId, at: u64) -> Option<&dyn ProcessView> {
    let machine = hosts.get(id)?;
    let host = machine.node.as_ref()?;
    let process = host.process()?;

    if host.node_type.is_async && !host.is_counterexample {
        process.set_clocks(Clocks {
            wall: Duration::from_micros(machine.clock.wall_us(at)),
            uptime: Duration::from_micros(machine.clock.uptime_us(at)),
        });
    }
    Some(process)
}

/// A process with its environment.
pub struct Host {
    node: Box<dyn BoxedNode>,
    /// Empty between steps.
    outputs: Outputs<BoxedMessage, BoxedData>,
    shared: Rc<Shared>,
    pub(crate) link: Rc<ProcessLink>,
    node_type: NodeType,
    pub(crate) purpose: Purpose,
    is_counterexample: bool,
    has_hooks: bool,
    fair_from: Option<u64>,
    drift_ppm: i64,
    pub(crate) has_timers: bool,
    unsynced: Vec<BoxedData>,
    /// What the last step reported, until the observer takes it.
    pub(crate) report: RefCell<StepReport>,
    pub(crate) keeps_notes: Cell<bool>,
}

#[derive(Default)]
pub(crate) struct StepReport {
    pub(crate) notes: Vec<String>,
    pub(crate) assertions: Vec<(&'static str, bool)>,
    pub(crate) conflicts: Vec<RequestId>,
    pub(crate) violation: Option<Violation>,
    pub(crate) escapes: Vec<Escape>,
    pub(crate) guest: Option<Box<GuestEffects>>,
}

impl Host {
    /// Returns the process, unless the node has failed at its start.
    pub(crate) fn process(&self) -> Option<&dyn ProcessView> {
        self.node.process()
    }

    pub(crate) fn context(&self) -> &Context {
        self.node.context()
    }

    /// Sets the clocks for a step. A counterexample gets the model's environment: no time, and a restarted generator.
    fn prepare(&mut self, world: &Io<Adapter>) {
        let context = self.node.context_mut();
        context.keeps_notes = self.keeps_notes.get();
        context.issued = self.shared.issued.get();

        if self.is_counterexample {
            // A script takes a microsecond for each step.
            let steps = world.now_us().saturating_sub(START_US);
            let fair_steps = self.fair_from.map_or(0, |first| steps.saturating_sub(first));
            context.seed_model_step(fair_steps, self.shared.restarts.get());
            context.random = None;
        } else {
            let world = world.0.borrow();
            context.now = Duration::from_micros(world.now_us);
            context.uptime = Duration::from_micros(world.uptime_us);
            context.conditions = world.conditions;
            context.listed_stalls.clone_from(&world.listed_stalls);
            context.thread_sites.clone_from(&world.thread_sites);
            if self.has_hooks {
                // Tokio's clock counts whole milliseconds of the run up to the start.
                let started = Duration::from_millis(world.started_us / 1_000);
                ambient::begin_step(context.now, started + context.uptime);
            }
        }
    }

    fn step(&mut self, input: ProcessInput<BoxedMessage>, world: &Io<Adapter>) {
        if self.process().is_none() {
            return;
        }

        self.prepare(world);
        let _entered = self.link.enter();
        let result = self.node.step(input);
        self.flush(result, world);
    }

    /// Handles a message of another type than the node's own.
    fn receive_foreign(&mut self, from: NodeId, message: BoxedMessage, world: &Io<Adapter>) {
        if let Some(exported) = message.export().filter(|_| self.node_type.is_async) {
            self.step(ProcessInput::Signal(Signal::Import(from, exported)), world);
        } else if self.purpose == Purpose::Server {
            let message = format!(
                "n{from} sent n{} a message of the type `{}`, which `{}` does not take. Another type of service takes only streams, UDP, \
                 and `call_service` with its own type",
                self.context().id,
                message.type_name(),
                self.node_type.name
            );
            self.report.get_mut().violation =
                Some(Violation::new(sim_engine::world::MISUSE, message));
        } else {
            self.link.receive(from, message);
            self.step(ProcessInput::Signal(Signal::Wake), world);
        }
    }

    /// Passes on what a step has done through its link.
    fn flush_link(&mut self, world: &Io<Adapter>) {
        for name in self.link.fired.take() {
            world.note(name);
            self.report.get_mut().notes.push(format!("the fault point {name:?} fires"));
        }
        for (to, message) in self.link.outbox.take() {
            world.send(to, Hashed(message));
        }
    }

    /// Passes the effects of a step to the simulated world.
    fn flush(&mut self, result: Result<(), Violation>, world: &Io<Adapter>) {
        self.node.move_outputs(&mut self.outputs);
        let Outputs { outgoing, records } = &mut self.outputs;
        let Effects { timers, notes, assertions, hints, conflicts, mut guest, .. } =
            std::mem::take(&mut self.node.context_mut().effects);

        if let Some(guest) = &mut guest {
            world.0.borrow_mut().marks = std::mem::take(&mut guest.marks);
        }
        if self.link.has_exited.take() {
            world.0.borrow_mut().has_exited = true;
        }

        // The observer runs after the step, and takes what it needs from this report.
        let escapes = if self.has_hooks { ambient::end_step() } else { Vec::new() };
        *self.report.get_mut() =
            StepReport { notes, assertions, conflicts, violation: result.err(), escapes, guest };
        for hint in hints {
            world.note(hint);
        }

        // In a counterexample the records wait for a timer, so that the script decides when they become durable.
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
            // Those of an async node are only the earliest of its runtime, and those of its streams.
            if !self.node_type.is_async {
                let mut lengths = self.shared.timers.get();
                lengths.insert(after_us);
                self.shared.timers.set(lengths);
            }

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
        self.flush_link(world);
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let progress = self.context().progress.clone();
        progress.drop_process(|| self.node.stop(progress.skips_destructors));
    }
}

impl System for Adapter {
    type Setup = Cluster;
    type Birth = Rc<Shared>;
    type Node = Host;
    type Message = Hashed<BoxedMessage>;
    type Timer = Timer;
    type Entry = BoxedData;
    type Action = Call;
    type Ask = Call;
    type Reply = Reply;
    type Answer = BoxedValue;
    type Client = ();
    type Wish = AdminStep;
    type Change = ();

    fn start(
        setup: &Cluster,
        id: u32,
        shared: Rc<Shared>,
        recovered: Vec<BoxedData>,
        world: Io<Self>,
    ) -> Host {
        let site = shared.site_of(id).clone();
        let role = &setup.checks.roles[site.role];
        let mut context = setup.checks.context(id, setup.nodes, site);
        shared.seed_process(setup, world.now_us(), &mut context);

        let started_us = if setup.counterexample { 0 } else { world.0.borrow().started_us };
        context.platform = Platform {
            has_keepalive: !setup.without_keepalive,
            has_short_timeout: setup.short_stream_timeout,
            started: Duration::from_micros(started_us),
        };

        let volume = world.0.borrow().volume.clone().expect("the runner attaches the volumes");
        context.volume = Some(volume.clone());
        context.defers_effects = role.node_type.is_async;
        context.is_rehearsal = setup.is_rehearsal;
        context.thread_order = setup.thread_order;
        context.min_sleep = Duration::from_micros(setup.min_sleep_us);
        context.has_literal_sites = setup.literal_sites;
        context.date = setup.date;
        context.traces_lines = setup.traced_lines;
        context.time_of_day_us = setup.time_of_day_us;
        context.host_reads = setup.host_reads.clone();
        context.wait_loops = Some(setup.wait_loops.clone());
        context.exports = setup.checks.exports.clone();
        context.prefix_cache = setup.prefix_cache.clone();
        context.cpu_time = role.program.is_some().then(|| setup.checks.cpu_time.clone());
        context.live_status.clone_from(&setup.checks.live_status);

        let mut host = Host {
            node: (role.node_type.create)(context),
            outputs: Outputs::new(),
            link: ProcessLink::new(id, shared.link.clone(), volume),
            shared,
            node_type: role.node_type,
            purpose: role.purpose,
            is_counterexample: setup.counterexample,
            has_hooks: setup.checks.has_hooks,
            has_timers: false,
            fair_from: setup.fair_from,
            drift_ppm: setup.clock(id).drift_ppm,
            unsynced: Vec::new(),
            report: RefCell::default(),
            keeps_notes: Cell::new(true),
        };

        host.prepare(&world);
        let _entered = host.link.enter();

        // Catch a panic here, so that a failed recovery has a story and can be shrunk.
        match catch_unwind(AssertUnwindSafe(|| host.node.start(recovered))) {
            Ok(result) => host.flush(result, &world),
            Err(panic) => {
                host.report.get_mut().escapes = ambient::end_step();
                let message = format!("n{id} panicked at its start: {}", panic_text(&*panic));
                host.report.get_mut().violation =
                    Some(Violation::new(sim_engine::world::INVARIANT, message));
            }
        }
        host
    }

    fn logs_entries(setup: &Cluster) -> bool {
        setup.checks.roles.iter().all(|role| role.node_type.logs_records)
    }

    fn step(host: &mut Host, input: Input<Self>, world: &Io<Self>) {
        let input = match input {
            Input::Message(from, Hashed(message)) if !message.is(host.node_type.message_type) => {
                return host.receive_foreign(from, message, world);
            }
            Input::Message(from, Hashed(message)) => ProcessInput::Message(from, message),
            Input::Ask(id, Call(request)) if host.purpose == Purpose::Client => {
                host.link.inbox.borrow_mut().operations.push_back((id, request));
                ProcessInput::Signal(Signal::Wake)
            }
            Input::Timer(Timer::Wake) => ProcessInput::Signal(Signal::Wake),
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

    fn disconnected(host: &mut Host, peer: u32, world: &Io<Self>) {
        host.step(ProcessInput::Disconnected(peer), world);
    }

    fn wake_timer() -> Option<Timer> {
        Some(Timer::Wake)
    }

    fn has_live_kernel(host: &Host) -> bool {
        host.context().has_live_kernel && !host.is_counterexample
    }

    fn is_packet(Hashed(message): &Self::Message) -> bool {
        matches!(message.packet(), Some(Portable::Segment(_) | Portable::Udp(_)))
    }

    fn summarize_segment(Hashed(message): &Self::Message) -> Option<SegmentSummary> {
        message.summarize()
    }

    fn closing_segments(host: &mut Host) -> Vec<(u32, Self::Message)> {
        host.node.close_streams().into_iter().map(|(to, segment)| (to, Hashed(segment))).collect()
    }

    fn refuse_segment(Hashed(message): &Self::Message) -> Option<Self::Message> {
        message.refuse().map(Hashed)
    }

    fn reset_segments(Hashed(message): &Self::Message) -> Option<[Self::Message; 2]> {
        Some(message.resets()?.map(Hashed))
    }

    fn is_told(Hashed(message): &Self::Message) -> bool {
        message.summarize().is_none_or(|segment| !segment.is_control)
    }

    fn patience_us(setup: &Cluster) -> u64 {
        setup.client_timeout_us
    }

    fn client(_: &Cluster) {}

    fn ask(_: Option<&mut ()>, id: u64, call: &Call, host: &Host, _: &mut Tally) -> Call {
        host.shared.issued.set(id + 1);
        call.clone()
    }

    fn outcome(
        _: Option<&()>,
        _: &RecordedOperationOf<Self>,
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

impl Shrinkable for Adapter {
    fn simpler_clusters(setup: &Cluster, named: u32) -> Vec<Cluster> {
        let nodes = setup.nodes - 1;
        let fewer = (nodes >= named.max(setup.checks.min_nodes) && setup.roles.is_empty())
            .then(|| Cluster { nodes, ..setup.clone() });

        let (min, max) = setup.sync_us;
        let steady_disks = [min, max].map(|us| Cluster { sync_us: (us, us), ..setup.clone() });
        let perfect_clocks = Cluster { clocks: Vec::new(), ..setup.clone() };

        let long_timeout = setup
            .short_stream_timeout
            .then(|| Cluster { short_stream_timeout: false, ..setup.clone() });

        let untraced = setup.traced_lines.then(|| Cluster { traced_lines: false, ..setup.clone() });

        let fewer_fault_points = (0..setup.fault_points.len()).map(|index| {
            let mut cluster = setup.clone();
            cluster.fault_points.remove(index);
            cluster
        });

        fewer
            .into_iter()
            .chain(fewer_fault_points)
            .chain(steady_disks)
            .chain([perfect_clocks])
            .chain(long_timeout)
            .chain(untraced)
            .collect()
    }
}
