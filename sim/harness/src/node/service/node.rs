//! The adapter that presents a [`Service`] as a [`Node`].

use std::time::Duration;

use sim_engine::platform::{
    kernel::Signal,
    tcp::{
        loopback::Loopback,
        packet::{self, Packet, Payload, Portable},
    },
    topology::NodeId,
};

use super::{
    executor::check_build,
    instance::{Event, Instance, Step},
    interface::{Boot, Effect, Env, Service, current_link},
};
use crate::node::{
    boxed_node::BoxedMessage,
    interface::{Input, Io, Kernel, Node},
    timers::Timers,
    view::Nodes,
};

/// The [`Node`] that runs the service `S`, for [`Sim`](crate::Sim).
pub struct Async<S: Service> {
    instance: Instance<S>,
    timers: Timers,
    loopback: Loopback,
}

impl<S: Service> Async<S> {
    /// Returns the service, for invariants and goals, once [`Service::start`] has returned.
    ///
    /// From this call on, `tokio::time::Instant::now` reads this node's clock. As on real machines, compare an instant only
    /// with those of the same node.
    pub fn service(&self) -> Option<&S> {
        self.instance.service()
    }

    fn handle(&mut self, event: Event<S>, io: &mut Io<Self>) {
        self.instance.prepare(&io.context);
        let now = io.uptime();

        let mut deadline = self.step_instance(event, io);
        while let Some(segment) = self.loopback.receive(now) {
            deadline = self.step_instance(Event::Message(io.id(), Payload::Segment(segment)), io);
        }

        if let Some(deadline) = deadline.into_iter().chain(self.loopback.next_arrival()).min() {
            self.timers.wake_by(deadline, &mut io.context);
        }
        io.context.has_live_kernel = self.instance.has_live_kernel();
    }

    /// Passes an event to the service, and returns the uptime at which it needs its next step.
    fn step_instance(&mut self, event: Event<S>, io: &mut Io<Self>) -> Option<Duration> {
        let Step { effects, deadline, .. } = if io.context.conditions.is_paused {
            self.instance.step_kernel(io.uptime(), event)
        } else {
            self.instance.step(io.uptime(), event)
        };

        for effect in effects {
            match effect {
                Effect::Send(to, Payload::Segment(segment)) if to == io.id() => {
                    self.loopback.send(io.uptime(), segment);
                }
                effect => effect.apply(io),
            }
        }
        deadline
    }

    fn signal(&mut self, signal: Signal, io: &mut Io<Self>) {
        let Signal::Import(from, portable) = signal else { return self.handle(Event::Wake, io) };
        let event = match *portable.downcast().expect("a kernel exports only this type") {
            Portable::Segment(segment) => Event::Message(from, Payload::Segment(segment)),
            Portable::Udp(datagram) => Event::Message(from, Payload::Udp(datagram)),
            Portable::Answer(id, answer) => {
                self.instance.import_answer(id, answer);
                Event::Wake
            }
        };
        self.handle(event, io);
    }

    fn close_streams(&mut self) -> Vec<(NodeId, <Self as Node>::Message)> {
        let segments = self.instance.close_streams().into_iter();
        segments.map(|(to, segment)| (to, Packet(Payload::Segment(segment)))).collect()
    }
}

impl<'a> Nodes<'a> {
    /// Returns the services of a role's running nodes, each with its node's number, once they have started. It needs the cargo
    /// feature `async`.
    ///
    /// # Panics
    ///
    /// Panics if there is no such role, or if it runs another service.
    #[track_caller]
    pub fn services<S: Service>(&self, role: &str) -> Vec<(NodeId, &'a S)> {
        let nodes = self.role::<Async<S>>(role).into_iter();
        nodes.filter_map(|node| Some((node.instance.id(), node.service()?))).collect()
    }
}

impl<S: Service> Env<S> {
    /// Like [`call`](Self::call), to a node that runs the service `T`, which may be another than this one. It does not work under
    /// `Model`.
    pub async fn call_service<T: Service>(&self, to: NodeId, call: T::Call) -> T::Answer {
        self.exchange(|id| {
            current_link().send(to, BoxedMessage::new::<Async<T>>(Packet(Payload::Call(id, call))))
        })
        .await
    }
}

impl<S: Service> Node for Async<S> {
    type Message = Packet<S::Call, S::Answer>;
    type Record = S::Record;
    type Spec = S::Spec;

    const LOGS_RECORDS: bool = true;

    const KERNEL: Option<Kernel<Self>> = Some(Kernel {
        summarize: Packet::summarize,
        refuse: Packet::refuse,
        resets: Packet::resets,
        export: Packet::export,
        signal: Self::signal,
        close_streams: Self::close_streams,
        set_clocks: |node, clocks| node.instance.set_clocks(clocks),
        final_usage: |node| node.instance.final_usage(),
        is_ready: |_| true,
        leak: |node| node.instance.leak(),
    });

    fn start(io: &mut Io<Self>, recovered: Vec<S::Record>) -> Self {
        let instance = Instance::new(Boot::of(&io.context), recovered.len());
        let loopback = Loopback::new(io.context.process_seed);
        let mut node = Self { instance, timers: Timers::default(), loopback };
        node.handle(Event::Start(recovered), io);
        node
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        if let Input::Timer(tag) = &input {
            self.timers.fired(*tag);
        }
        self.handle(Event::of(input), io);
    }

    fn disconnected(&mut self, peer: NodeId, io: &mut Io<Self>) {
        self.handle(Event::Disconnected(peer), io);
    }

    fn status(&self) -> Option<String> {
        self.instance.status()
    }

    fn describe(Packet(payload): &Self::Message) -> Option<String> {
        packet::describe(payload, S::describe_call, S::describe_answer)
    }

    fn check_build() -> Result<(), String> {
        check_build()
    }
}

#[cfg(all(test, not(tokio_unstable)))]
mod tests {
    use super::{super::interface::Refusal, *};
    use crate::sim::Sim;

    struct Idle;

    impl Service for Idle {
        type Call = ();
        type Answer = ();
        type Record = ();
        type Spec = ();

        async fn start(_: Env<Self>, _: Vec<()>) -> Self {
            Self
        }

        async fn request(&self, (): ()) -> Result<(), Refusal> {
            Ok(())
        }
    }

    #[test]
    fn build_without_the_flag_fails_with_the_lines_to_add() {
        let violation = Sim::<Async<Idle>>::new().run().unwrap_err().violation;
        assert_eq!(violation.property, "configuration");
        let lines = "[build]\nrustflags = [\"--cfg\", \"tokio_unstable\"]";
        assert!(violation.what.contains(lines), "{violation}");
    }
}
