//! A service on its own runtime, which turns the events of a node into tasks.

use std::{panic::resume_unwind, pin::Pin, rc::Rc, time::Duration};

use derive_where::derive_where;
use rustc_hash::FxHashSet;
use tokio::sync::SetOnce;

use super::{
    executor::Executor,
    interface::{Boot, Effect, Env, PayloadOf, Refusal, Service},
    packet::{Id, Packet, Payload},
};
use crate::{
    check::{spec::Spec, violation::Violation},
    explore::sweep::DETERMINISM,
    node::{
        context::{NodeId, RequestId},
        interface::{Input, Node},
    },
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
}

struct Dispatcher<S: Service> {
    env: Env<S>,
    service: Rc<SetOnce<S>>,
    served: ServedCalls,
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
        let executor = Executor::new(boot.id, boot.seed);
        let env = Env::new(boot, recovered as u64);
        Self {
            executor,
            dispatcher: Dispatcher { env, service: Rc::default(), served: ServedCalls::default() },
        }
    }

    pub(super) fn service(&self) -> Option<&S> {
        self.dispatcher.service.get()
    }

    pub(super) fn status(&self) -> Option<String> {
        self.executor.enter(|| self.service()?.status())
    }

    /// Sets the wall clock for the next step, and whether it needs notes.
    pub(super) fn prepare(&self, now: Duration, keeps_notes: bool) {
        let mut state = self.dispatcher.env.lock();
        (state.now, state.keeps_notes) = (now, keeps_notes);
    }

    /// Handles an event. A violation unwinds, as the payload of a panic.
    pub(super) fn step(&mut self, uptime: Duration, event: Event<S>) -> Step<S> {
        self.try_step(uptime, event).unwrap_or_else(|violation| resume_unwind(Box::new(violation)))
    }

    fn try_step(&mut self, uptime: Duration, event: Event<S>) -> Result<Step<S>, Violation> {
        let Self { executor, dispatcher } = self;
        dispatcher.env.lock().is_stepping = true;
        let mut event = Some(event);
        let mut deliver =
            || dispatcher.dispatch(uptime, event.take().expect("a step has one delivery"));
        let turn = executor.run(uptime, &mut deliver)?;

        let (env, mut state) = (&dispatcher.env, dispatcher.env.lock());
        (state.is_stepping, state.weight) = (false, 0);
        if state.is_used_outside {
            let message = format!(
                "the `Env` of n{} was used outside its runtime. The likely cause is a real thread, or a `static` that \
                 several nodes share",
                env.id()
            );
            return Err(Violation::new(DETERMINISM, message));
        }
        let mut effects = std::mem::take(&mut state.effects);
        let mut send = |to, segment| effects.push(Effect::Send(to, Payload::Segment(segment)));
        let deadline =
            env.sockets.lock().transmit(&mut send)?.into_iter().chain(turn.deadline).min();
        Ok(Step { effects, deadline, has_run_tasks: turn.polls > 0 })
    }
}

impl<S: Service> Dispatcher<S> {
    fn dispatch(&mut self, uptime: Duration, event: Event<S>) {
        let env = &self.env;
        env.sockets.update(|table, wakers| table.advance(uptime, wakers));
        match event {
            Event::Start(recovered) => {
                let (env, service) = (env.clone(), self.service.clone());
                spawn(Box::pin(async move { drop(service.set(S::start(env, recovered).await)) }));
            }
            Event::Request(id, request) => {
                let (env, service) = (env.clone(), self.service.clone());
                spawn(Box::pin(async move {
                    match service.wait().await.request(request).await {
                        Ok(response) => env.emit(Effect::Reply(id, Some(response))),
                        Err(Refusal::Rejected) => env.emit(Effect::Reply(id, None)),
                        Err(Refusal::Unknown) => {}
                    }
                }));
            }
            Event::Message(from, payload) => self.receive(from, payload),
            Event::Timer => {}
            Event::Synced(position) => {
                let mut state = env.lock();
                state.synced = position;
                let durable: Vec<_> =
                    state.syncs.extract_if(.., |(needed, _)| *needed <= position).collect();
                drop(state);
                durable.into_iter().for_each(|(_, task)| _ = task.send(()));
            }
            Event::Disconnected(peer) => {
                env.sockets.update(|table, wakers| table.disconnect(peer, wakers));
            }
        }
    }

    fn receive(&mut self, from: NodeId, payload: PayloadOf<S>) {
        match payload {
            Payload::Datagram(call) => {
                let service = self.service.clone();
                spawn(Box::pin(async move { drop(service.wait().await.serve(from, call).await) }));
            }
            Payload::Call(id, call) if self.served.insert(from, id) => {
                let (env, service) = (self.env.clone(), self.service.clone());
                spawn(Box::pin(async move {
                    if let Some(answer) = service.wait().await.serve(from, call).await {
                        env.emit(Effect::Send(from, Payload::Answer(id, answer)));
                    }
                }));
            }
            Payload::Call(..) => {}
            Payload::Answer(id, answer) => {
                let caller = self.env.lock().calls.remove(&id);
                if let Some(caller) = caller {
                    let _ = caller.send(answer);
                }
            }
            Payload::Segment(segment) => {
                self.env.sockets.update(|table, wakers| table.receive(from, segment, wakers));
            }
        }
    }
}

impl<S: Service> Drop for Instance<S> {
    fn drop(&mut self) {
        let Dispatcher { env, service, .. } = &mut self.dispatcher;
        env.lock().is_stepping = false;
        env.sockets.lock().crash();
        // A destructor may spawn a task, which needs a runtime.
        self.executor.enter(|| drop(std::mem::take(service)));
    }
}
