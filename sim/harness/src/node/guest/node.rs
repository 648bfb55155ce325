//! The adapter that presents a [`Guest`] as a [`Node`].

use std::{panic::resume_unwind, time::Duration};

use sim_engine::{
    check::{spec::Spec, violation::Violation},
    input::plan::Conditions,
    platform::{
        kernel::{Signal, Usage},
        tcp::{
            capture::SentPacket,
            loopback::Loopback,
            packet::{self, Packet, Payload, Portable, Segment},
            sockets::Sockets,
        },
        topology::NodeId,
    },
};

use super::{machine::Machine, network::Network};
use crate::node::{
    context::{Context, RequestId},
    interface::{Input, Io, Kernel, Node},
    timers::Timers,
};

/// Code that runs on a simulated machine, and never waits.
#[allow(clippy::missing_errors_doc, reason = "an error fails the run")]
pub trait Guest: Sized + 'static {
    /// The requests that it serves.
    type Spec: Spec;

    /// Starts the guest, initially and after each crash.
    fn start(machine: &mut Machine<'_>) -> Result<Self, Violation>;

    /// Takes a request. [`run`](Self::run) follows.
    fn request(&mut self, id: RequestId, request: <Self::Spec as Spec>::Request);

    /// Does all that it can, and returns the uptime by which it must run again.
    fn run(&mut self, machine: &mut Machine<'_>) -> Result<Option<Duration>, Violation>;

    /// Removes the next answer to a request. `None` in place of a response is a rejection.
    fn take_reply(&mut self) -> Option<(RequestId, Option<<Self::Spec as Spec>::Response>)>;

    /// Returns whether it has finished starting.
    fn is_ready(&self) -> bool;

    /// Does what the kernel does for a process that is killed.
    fn kill(&mut self);
}

type Message = Packet<(), ()>;

/// The [`Node`] that runs the guest `G`.
pub struct Hosted<G> {
    guest: G,
    stack: Stack,
}

/// The network stack of a guest's machine.
pub(super) struct Stack {
    pub(super) network: Network,
    loopback: Loopback,
    timers: Timers,
}

impl Stack {
    pub(super) fn new(context: &Context) -> Self {
        let Context { id, site, incarnation, platform, process_seed, .. } = context;
        let sockets = Sockets::new(*id, site.clone(), *incarnation, *platform, *process_seed);
        sockets.lock().captured = context.exports.is_some().then(Vec::new);
        Self {
            network: Network(sockets),
            loopback: Loopback::new(*process_seed),
            timers: Timers::default(),
        }
    }

    /// Moves the clock, and delivers a message with the segments that are due on the loopback interface.
    pub(super) fn receive(
        &mut self,
        message: Option<(NodeId, Payload<(), ()>)>,
        context: &Context,
    ) {
        let now = context.uptime;
        let table = &mut *self.network.0.lock();
        // No task waits on a guest's sockets.
        let wakers = &mut Vec::new();

        // Every field is named, so that a new condition cannot be overlooked here.
        let Conditions {
            fragmentation,
            task_reordering: _,
            thread_stalls: _,
            torn_log: _,
            process_crash: _,
            stop_requests: _,
            is_upgraded: _,
            is_paused,
            is_healed,
        } = context.conditions;
        table.is_fragmenting = fragmentation > 0;
        table.is_paused = is_paused;
        table.is_healed = is_healed;
        table.advance(now, wakers);
        table.deliver_all_at_once();

        while let Some(segment) = self.loopback.receive(now) {
            table.receive(context.id, segment, wakers);
        }
        match message {
            Some((from, Payload::Segment(segment))) => table.receive(from, segment, wakers),
            Some((from, Payload::Udp(datagram))) => {
                table.udp.receive(context.id, from, datagram, wakers)
            }
            _ => {}
        }
    }

    /// Returns the packets that are due for other nodes, and sets a timer for the next of them or for `deadline`.
    fn transmit(
        &mut self,
        deadline: Option<Duration>,
        context: &mut Context,
    ) -> Result<Vec<(NodeId, Message)>, Violation> {
        let mut packets = Vec::new();
        let due = self.collect(context, &mut packets)?;
        if let Some(next) = deadline.into_iter().chain(due).min() {
            self.timers.wake_by(next, context);
        }
        context.has_live_kernel = self.network.0.lock().has_live_kernel();
        Ok(packets)
    }

    /// Adds the packets that are due to a list, and returns the uptime of the stack's next event.
    pub(super) fn collect(
        &mut self,
        context: &Context,
        packets: &mut Vec<(NodeId, Message)>,
    ) -> Result<Option<Duration>, Violation> {
        let now = context.uptime;
        let table = &mut *self.network.0.lock();

        for (to, datagram) in table.udp.take_sent() {
            packets.push((to, Packet(Payload::Udp(datagram))));
        }
        for segment in table.captured.iter_mut().flat_map(std::mem::take) {
            capture_loopback(&segment, context);
        }
        let due = table.transmit(&mut |to, segment| {
            if to == context.id {
                capture_loopback(&segment, context);
                self.loopback.send(now, segment);
            } else {
                packets.push((to, Packet(Payload::Segment(segment))));
            }
        })?;

        Ok(due.into_iter().chain(self.loopback.next_arrival()).min())
    }
}

/// Adds a segment within the node to the exports of a replay.
fn capture_loopback(segment: &Segment, context: &Context) {
    let Some((exports, volume)) = context.exports.as_ref().zip(context.volume.as_ref()) else {
        return;
    };

    let packet = Portable::Segment(segment.clone());
    let sent = SentPacket { at_us: volume.time(), from: context.id, to: context.id, packet };
    exports.collected().loopback.push(sent);
}

/// Fails the run from within a step.
fn fail<T>(violation: Violation) -> T {
    resume_unwind(Box::new(violation))
}

impl<G: Guest> Hosted<G> {
    /// Takes one step: delivers a message, runs the guest unless it is paused, and sends the packets.
    fn handle(&mut self, message: Option<(NodeId, Payload<(), ()>)>, io: &mut Io<Self>) {
        self.stack.receive(message, &io.context);
        let deadline = if io.context.conditions.is_paused { None } else { self.run_guest(io) };

        for (to, packet) in self.stack.transmit(deadline, &mut io.context).unwrap_or_else(fail) {
            io.send(to, packet);
        }
    }

    /// Runs the guest, sends its replies, and returns the uptime by which it must run again.
    fn run_guest(&mut self, io: &mut Io<Self>) -> Option<Duration> {
        let machine = &mut Machine { context: &mut io.context, network: &self.stack.network };
        let deadline = self.guest.run(machine).unwrap_or_else(fail);

        while let Some((id, response)) = self.guest.take_reply() {
            match response {
                Some(response) => io.reply(id, response),
                None => io.reject(id),
            }
        }
        deadline
    }

    fn signal(&mut self, signal: Signal, io: &mut Io<Self>) {
        let message = match signal {
            Signal::Wake => None,
            Signal::Import(from, portable) => {
                match *portable.downcast().expect("a kernel exports only this type") {
                    Portable::Segment(segment) => Some((from, Payload::Segment(segment))),
                    Portable::Udp(datagram) => Some((from, Payload::Udp(datagram))),
                    Portable::Answer(..) => None,
                }
            }
        };
        self.handle(message, io);
    }

    fn close_streams(&mut self) -> Vec<(NodeId, Message)> {
        self.guest.kill();
        let segments = self.stack.network.0.lock().close_all().into_iter();
        segments.map(|(to, segment)| (to, Packet(Payload::Segment(segment)))).collect()
    }
}

impl<G: Guest> Node for Hosted<G> {
    type Message = Message;
    type Record = ();
    type Spec = G::Spec;

    const KERNEL: Option<Kernel<Self>> = Some(Kernel {
        summarize: Packet::summarize,
        refuse: Packet::refuse,
        resets: Packet::resets,
        export: Packet::export,
        signal: Self::signal,
        close_streams: Self::close_streams,
        set_clocks: |_, _| {},
        final_usage: |node| Usage {
            has_streams: node.stack.network.0.lock().has_streams,
            ..Usage::default()
        },
        is_ready: |node| node.guest.is_ready(),
        // Its destructor ends real processes, and is not the code under test.
        leak: drop,
    });

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        let stack = Stack::new(&io.context);
        let machine = &mut Machine { context: &mut io.context, network: &stack.network };
        let mut node = Self { guest: G::start(machine).unwrap_or_else(fail), stack };
        node.handle(None, io);
        node
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Input::Message(from, Packet(payload)) => return self.handle(Some((from, payload)), io),
            Input::Request(id, request) => self.guest.request(id, request),
            Input::Timer(tag) => self.stack.timers.fired(tag),
            Input::Synced(_) => {}
        }
        self.handle(None, io);
    }

    fn disconnected(&mut self, peer: NodeId, io: &mut Io<Self>) {
        self.stack.network.0.lock().disconnect(peer, &mut Vec::new());
        self.handle(None, io);
    }

    fn describe(Packet(payload): &Message) -> Option<String> {
        packet::describe(payload, |()| None, |()| None)
    }
}
