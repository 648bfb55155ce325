//! A service on its own runtime, which turns the events of a node into tasks.

use std::{
    any::Any, cell::Cell, panic::resume_unwind, pin::Pin, rc::Rc, task::Waker, time::Duration,
};

use derive_where::derive_where;
use rustc_hash::FxHashSet;
use sim_engine::{
    check::{spec::Spec, violation::Violation},
    explore::sweep::DETERMINISM,
    input::plan::Conditions,
    platform::{
        kernel::{Clocks, TimerLengths, Usage},
        tcp::{
            packet::{Id, Packet, Payload, Segment},
            sockets::Sockets,
        },
        topology::NodeId,
    },
    util::panics::catch_quietly,
};
use tokio::sync::SetOnce;

use super::{
    executor::Executor,
    interface::{Boot, Effect, Env, PayloadOf, Refusal, Service, current_link},
};
use crate::node::{
    checks::micros,
    context::{Context, RequestId},
    interface::{Input, Node},
};

/// Spawns a task. It takes a box, so that tokio's task machinery is compiled here, and not for each future of each service.
fn spawn(task: Pin<Box<dyn Future<Output = ()>>>) {
    tokio::task::spawn_local(task);
}

/// An input to a service.
#[derive_where(Clone)]
#[derive_where(Hash; S::Call, S::Answer, S::Record)]
pub(super) enum Event<S: Service> {
    /// The start, with the recovered records.
    Start(Vec<S::Record>),
    Request(RequestId, <S::Spec as Spec>::Request),
    Message(NodeId, PayloadOf<S>),
    Timer,
    Synced(u64),
    Disconnected(NodeId),
    /// The run has something for the process's link, or an answer has been imported.
    Wake,
}

impl<S: Service> Event<S> {
    pub(super) fn of<N>(input: Input<N>) -> Self
    where
        N: Node<Message = Packet<S::Call, S::Answer>, Spec = S::Spec>,
    {
        match input {
            Input::Request(id, request) => Self::Request(id, request),
            Input::Message(from, Packet(payload)) => Self::Message(from, payload),
            Input::Timer(_) => Self::Timer,
            Input::Synced(position) => Self::Synced(position),
        }
    }
}

/// The result of a step.
pub(super) struct Step<S: Service> {
    pub(super) effects: Vec<Effect<S>>,
    /// The uptime at which the next timer event is due.
    pub(super) deadline: Option<Duration>,
    #[cfg_attr(not(feature = "model"), allow(dead_code, reason = "only a model needs it"))]
    pub(super) has_run_tasks: bool,
}

/// A running service. Dropping it is a crash.
pub(super) struct Instance<S: Service> {
    executor: Executor,
    dispatcher: Dispatcher<S>,
    /// The waits for the runtime's earliest timer so far.
    timers: TimerLengths,
    /// The uptime that the test's callbacks see.
    observed_uptime: Cell<Duration>,
}

struct Dispatcher<S: Service> {
    env: Env<S>,
    service: Rc<SetOnce<S>>,
    served: ServedCalls,
    /// An answer from another type of service, until the step that delivers it.
    imported_answer: Option<(Id, Box<dyn Any + Send>)>,
    /// The tasks whose sockets have become ready during a pause. They wake when the process resumes.
    deferred_wakers: Vec<Waker>,
}

/// The calls that have been served, with their callers.
#[derive(Default)]
struct ServedCalls(FxHashSet<(NodeId, Id)>);

impl ServedCalls {
    /// Adds a call, and returns whether it is new.
    fn insert(&mut self, caller: NodeId, id: Id) -> bool {
        self.0.insert((caller, id))
    }
}

impl<S: Service> Instance<S> {
    /// Creates an instance whose first event must be [`Event::Start`], with `recovered` records.
    pub(super) fn new(boot: Boot, recovered: usize) -> Self {
        let executor = Executor::new(boot.id, boot.seed, boot.platform, boot.skips_destructors);
        let env = Env::new(boot, recovered as u64);
        Self {
            executor,
            dispatcher: Dispatcher {
                env,
                service: Rc::default(),
                served: ServedCalls::default(),
                imported_answer: None,
                deferred_wakers: Vec::new(),
            },
            timers: TimerLengths::default(),
            observed_uptime: Cell::default(),
        }
    }

    /// Returns the service, and makes the node's clock the thread's current one.
    pub(super) fn service(&self) -> Option<&S> {
        self.enter();
        self.dispatcher.service.get()
    }

    fn enter(&self) {
        self.executor.set_clock(self.observed_uptime.get());
        self.executor.stay_entered();
    }

    pub(super) fn id(&self) -> NodeId {
        self.dispatcher.env.id()
    }

    /// Keeps an answer for the next [`Event::Wake`].
    pub(super) fn import_answer(&mut self, id: Id, answer: Box<dyn Any + Send>) {
        self.dispatcher.imported_answer = Some((id, answer));
    }

    pub(super) fn status(&self) -> Option<String> {
        self.service()?.status()
    }

    /// Sets the clocks that the test's callbacks see.
    pub(super) fn set_clocks(&self, Clocks { wall, uptime }: Clocks) {
        self.dispatcher.env.lock().now = wall;
        self.observed_uptime.set(uptime);
        self.enter();
    }

    /// Takes the wall clock and the faults of the next step, and whether it needs notes.
    pub(super) fn prepare(&mut self, context: &Context) {
        let mut state = self.dispatcher.env.lock();
        state.now = context.now;
        state.keeps_notes = context.keeps_notes;

        // Every field is named, so that a new condition cannot be overlooked here.
        let Conditions {
            fragmentation,
            task_reordering,
            torn_log: _,
            process_crash: _,
            thread_stalls: _,
            stop_requests: _,
            is_upgraded: _,
            is_paused,
            is_healed,
        } = context.conditions;
        self.executor.reorder_tasks(task_reordering > 0);

        let mut table = self.dispatcher.env.sockets.lock();
        table.is_fragmenting = fragmentation > 0;
        table.is_paused = is_paused;
        table.is_healed = is_healed;
    }

    pub(super) fn has_live_kernel(&self) -> bool {
        self.dispatcher.env.sockets.lock().has_live_kernel()
    }

    /// Closes the streams, as the kernel does when the process dies, and returns the segments that this sends.
    pub(super) fn close_streams(&mut self) -> Vec<(NodeId, Segment)> {
        self.dispatcher.env.sockets.lock().close_all()
    }

    /// Returns what the service has used. It can take no step afterwards.
    pub(super) fn final_usage(&self) -> Usage {
        let has_streams = self.dispatcher.env.sockets.lock().has_streams;
        Usage { timers: self.timers.union(self.executor.final_timers()), has_streams }
    }

    /// Crashes the service without running its destructors.
    pub(super) fn leak(mut self) {
        self.dispatcher.disconnect_env();
        self.executor.release_thread();
        std::mem::forget(self);
    }

    /// Handles an event. A violation unwinds, as the payload of a panic.
    pub(super) fn step(&mut self, uptime: Duration, event: Event<S>) -> Step<S> {
        self.try_step(uptime, event).unwrap_or_else(|violation| resume_unwind(Box::new(violation)))
    }

    /// Like [`step`](Self::step), for a paused service: its sockets handle the event, and no task runs.
    pub(super) fn step_kernel(&mut self, uptime: Duration, event: Event<S>) -> Step<S> {
        let Dispatcher { env, deferred_wakers: wakers, .. } = &mut self.dispatcher;
        let table = &mut *env.sockets.lock();

        table.advance(uptime, wakers);
        match event {
            Event::Message(from, Payload::Segment(segment)) => table.receive(from, segment, wakers),
            Event::Message(from, Payload::Udp(datagram)) => {
                table.udp.receive(table.node, from, datagram, wakers)
            }
            Event::Disconnected(peer) => table.disconnect(peer, wakers),
            Event::Timer => {}
            _ => unreachable!("any other event waits for the end of the pause"),
        }

        let mut effects = Vec::new();
        let mut send = |to, segment| effects.push(Effect::Send(to, Payload::Segment(segment)));
        let deadline = table
            .transmit(&mut send)
            .unwrap_or_else(|violation| resume_unwind(Box::new(violation)));
        Step { effects, deadline, has_run_tasks: false }
    }

    fn try_step(&mut self, uptime: Duration, event: Event<S>) -> Result<Step<S>, Violation> {
        let Self { executor, dispatcher, timers, .. } = self;

        // Deliver the event and run the tasks. The sockets of `net` find their node through the thread.
        dispatcher.env.lock().is_stepping = true;
        Sockets::set_current(Some(dispatcher.env.sockets.clone()));
        let mut event = Some(event);
        let mut deliver =
            || dispatcher.dispatch(uptime, event.take().expect("a step has one delivery"));
        let turn = executor.run(uptime, &mut deliver);
        Sockets::set_current(None);

        let turn = turn?;
        if let Some(deadline) = turn.deadline {
            timers.insert(micros(deadline.saturating_sub(uptime)));
        }

        let env = &dispatcher.env;
        let mut state = env.lock();
        state.is_stepping = false;
        state.weight = 0;
        if state.is_used_outside {
            let message = format!(
                "the `Env` of n{} was used outside its runtime. The likely cause is a real thread, or a `static` that \
                 several nodes share",
                env.id()
            );
            return Err(Violation::new(DETERMINISM, message));
        }

        // Sockets only buffer while the tasks run, so their packets follow the other effects of the step.
        let mut effects = std::mem::take(&mut state.effects);
        for (to, datagram) in env.sockets.lock().udp.take_sent() {
            effects.push(Effect::Send(to, Payload::Udp(datagram)));
        }
        let mut send = |to, segment| effects.push(Effect::Send(to, Payload::Segment(segment)));
        let socket_deadline = env.sockets.lock().transmit(&mut send)?;

        let deadline = socket_deadline.into_iter().chain(turn.deadline).min();
        Ok(Step { effects, deadline, has_run_tasks: turn.polls > 0 })
    }
}

impl<S: Service> Dispatcher<S> {
    /// Makes the `Env` and the streams inert, as they are after a crash.
    fn disconnect_env(&self) {
        self.env.lock().is_stepping = false;
        self.env.sockets.lock().crash();
    }

    fn dispatch(&mut self, uptime: Duration, event: Event<S>) {
        let env = &self.env;
        env.sockets.update(|table, wakers| {
            wakers.append(&mut self.deferred_wakers);
            table.advance(uptime, wakers);
        });

        match event {
            Event::Start(recovered) => {
                let env = env.clone();
                let service = self.service.clone();
                spawn(Box::pin(async move { drop(service.set(S::start(env, recovered).await)) }));
            }
            Event::Request(id, request) => {
                let env = env.clone();
                let service = self.service.clone();
                spawn(Box::pin(async move {
                    match service.wait().await.request(request).await {
                        Ok(response) => env.emit(Effect::Reply(id, Some(response))),
                        Err(Refusal::Rejected) => env.emit(Effect::Reply(id, None)),
                        Err(Refusal::Unknown) => {}
                    }
                }));
            }
            Event::Message(from, payload) => self.receive(from, payload),
            // The clock has moved, which is all that the timers of the runtime and of the streams need.
            Event::Timer => {}
            Event::Wake => {
                if let Some((id, answer)) = self.imported_answer.take() {
                    self.complete_call(id, answer);
                }
                current_link().wake_waiters();
            }
            Event::Synced(position) => {
                let mut state = env.lock();
                state.synced = position;
                let durable: Vec<_> =
                    state.syncs.extract_if(.., |(needed, _)| *needed <= position).collect();
                drop(state);

                for (_, task) in durable {
                    let _ = task.send(());
                }
            }
            Event::Disconnected(peer) => {
                env.sockets.update(|table, wakers| table.disconnect(peer, wakers));
            }
        }
    }

    fn complete_call(&self, id: Id, answer: Box<dyn Any + Send>) {
        let caller = self.env.lock().calls.remove(&id);
        if let Some(caller) = caller {
            let _ = caller.send(answer);
        }
    }

    fn receive(&mut self, from: NodeId, payload: PayloadOf<S>) {
        match payload {
            Payload::Datagram(call) => {
                let service = self.service.clone();
                spawn(Box::pin(async move { drop(service.wait().await.serve(from, call).await) }));
            }
            Payload::Call(id, call) if self.served.insert(from, id) => {
                let env = self.env.clone();
                let service = self.service.clone();
                spawn(Box::pin(async move {
                    if let Some(answer) = service.wait().await.serve(from, call).await {
                        env.emit(Effect::Send(from, Payload::Answer(id, answer)));
                    }
                }));
            }
            // A duplicate of a call that this process has served.
            Payload::Call(..) => {}
            Payload::Answer(id, answer) => self.complete_call(id, Box::new(answer)),
            Payload::Udp(datagram) => {
                self.env
                    .sockets
                    .update(|table, wakers| table.udp.receive(table.node, from, datagram, wakers));
            }
            Payload::Segment(segment) => {
                self.env.sockets.update(|table, wakers| table.receive(from, segment, wakers));
            }
        }
    }
}

impl<S: Service> Drop for Instance<S> {
    fn drop(&mut self) {
        self.dispatcher.disconnect_env();
        let service = std::mem::take(&mut self.dispatcher.service);
        // A destructor may spawn a task, which needs a runtime. Tokio itself ignores the panics of the tasks' destructors.
        let _ = catch_quietly(|| self.executor.enter(|| drop(service)));
    }
}
