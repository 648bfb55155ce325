//! The interface between an async service and the harness: the [`Service`] trait, and the [`Env`] through which it acts.

use std::{
    any::Any,
    collections::BTreeMap,
    fmt::{self, Debug, Display},
    future::{pending, ready},
    io,
    ops::RangeInclusive,
    rc::Rc,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use derive_where::derive_where;
use sim_engine::{
    check::{spec::Spec, violation::Violation},
    disk::volume::Volume,
    platform::{
        kernel::Platform,
        limits::{sampled_weight, too_many_effects},
        site::Site,
        tcp::{
            packet::{Id, Packet, Payload},
            sockets::Sockets,
        },
        topology::NodeId,
    },
    util::random::Random,
};
use tokio::sync::oneshot;

use super::{
    executor::abort,
    stream::{Listener, Stream},
};
use crate::node::{
    context::{Context, RequestId},
    interface::{Io, Node},
    link::ProcessLink,
};

/// One node of an async system under test. It runs on a tokio runtime of its own, and its futures need not be `Send`.
///
/// The harness calls [`start`](Self::start) at each boot, and [`request`](Self::request) for each request of a client.
/// The service reaches its peers and its log through the [`Env`] that it gets at the start. Wrap it in
/// [`Async`](super::Async) to run it under [`Sim`](crate::Sim).
///
/// Requests and calls that arrive before `start` has returned wait for it. So `start` must not wait for a peer: spawn a
/// task for that.
///
/// # Example
///
/// It needs `--cfg tokio_unstable`.
///
/// ```ignore
#[doc = include_str!("../../../examples/async/service.rs")]
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a service that the harness can run",
    note = "implement `harness::service::Service`"
)]
pub trait Service: Sized + 'static {
    /// A message to a peer, for [`Env::call`] and [`Env::send`]. Its `Debug` output goes into the event log, so it must be
    /// deterministic. Use `()` if the service has only streams.
    type Call: Clone + Debug + Send;
    /// The response to a call.
    type Answer: Clone + Debug + Send;
    /// A record of the node's write-ahead log. Use `()` if the service persists nothing.
    type Record: Clone + Debug + Send;
    /// The sequential specification that the system implements, such as [`specs::Kv`](crate::specs::Kv).
    type Spec: Spec;

    /// Starts the service, initially and after each crash. `recovered` holds the records that were durable, oldest first.
    fn start(env: Env<Self>, recovered: Vec<Self::Record>) -> impl Future<Output = Self>;

    /// Serves a client's request, in a task of its own.
    fn request(
        &self,
        request: <Self::Spec as Spec>::Request,
    ) -> impl Future<Output = Result<<Self::Spec as Spec>::Response, Refusal>>;

    /// Serves a peer's call or datagram, in a task of its own. `None` sends no answer, which is the default.
    fn serve(&self, from: NodeId, call: Self::Call) -> impl Future<Output = Option<Self::Answer>> {
        let _ = (from, call);
        ready(None)
    }

    /// Returns a few words on the service's state, such as its role and term. Stories and reports show each change. By
    /// default there is none.
    fn status(&self) -> Option<String> {
        None
    }

    /// Describes a call for stories and reports, by default with `Debug`. `None` omits it from stories.
    fn describe_call(call: &Self::Call) -> Option<String> {
        Some(format!("{call:?}"))
    }

    /// Like [`describe_call`](Self::describe_call), for an answer.
    fn describe_answer(answer: &Self::Answer) -> Option<String> {
        Some(format!("{answer:?}"))
    }
}

/// The ways in which a request fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// The request has not taken effect, and never will.
    Rejected,
    /// The request may take effect, now or later. The client gets no response, and times out.
    Unknown,
}

pub(super) type PayloadOf<S> = Payload<<S as Service>::Call, <S as Service>::Answer>;

/// Returns the link of the process whose task is running.
///
/// # Panics
///
/// Panics under `Model`, and outside a step.
pub(super) fn current_link() -> Rc<ProcessLink> {
    ProcessLink::current()
        .expect("a node reaches other roles only from its tasks, and not under `Model`")
}

/// The startup parameters of a node.
#[derive(Clone)]
#[derive_where(PartialEq, Eq, Hash)]
pub(super) struct Boot {
    pub(super) id: NodeId,
    nodes: u32,
    #[derive_where(skip)]
    site: Arc<Site>,
    pub(super) seed: u64,
    incarnation: u32,
    pub(super) platform: Platform,
    pub(super) skips_destructors: bool,
    flags: Vec<&'static str>,
    max_effects: u64,
    #[derive_where(skip)]
    volume: Option<Volume>,
}

impl Boot {
    pub(super) fn of(context: &Context) -> Self {
        Self {
            id: context.id,
            nodes: context.nodes,
            site: context.site.clone(),
            seed: context.process_seed,
            platform: context.platform,
            skips_destructors: context.progress.skips_destructors,
            incarnation: context.incarnation,
            flags: context.flags.iter().map(|(flag, _)| *flag).collect(),
            max_effects: context.max_effects,
            volume: context.volume.clone(),
        }
    }

    /// Returns the seed of the process's generator with this number.
    fn generator_seed(&self, number: u64) -> u64 {
        xxhash_rust::xxh3::xxh3_64_with_seed(&number.to_le_bytes(), self.seed)
    }
}

/// An effect of a task, which passes to [`Io`] at the end of the step.
#[derive_where(Clone, Debug)]
#[derive_where(PartialEq; S::Call, S::Answer, S::Record)]
pub(super) enum Effect<S: Service> {
    Send(NodeId, PayloadOf<S>),
    /// `None` is a rejection.
    Reply(RequestId, Option<<S::Spec as Spec>::Response>),
    Append(S::Record),
    Note(String),
    Hint(&'static str),
    Sometimes(&'static str, bool),
    ReadFlag(&'static str),
}

impl<S: Service> Effect<S> {
    pub(super) fn apply<N>(self, io: &mut Io<N>)
    where
        N: Node<Message = Packet<S::Call, S::Answer>, Record = S::Record, Spec = S::Spec>,
    {
        match self {
            Self::Send(to, payload) => io.send(to, Packet(payload)),
            Self::Reply(request, Some(response)) => io.reply(request, response),
            Self::Reply(request, None) => io.reject(request),
            Self::Append(record) => _ = io.append(record),
            Self::Note(text) => io.note(text),
            Self::Hint(name) => io.hint(name),
            Self::Sometimes(name, condition) => io.sometimes(name, condition),
            Self::ReadFlag(name) => _ = io.has_flag(name),
        }
    }
}

/// The state shared between the tasks of a node and the harness.
pub(super) struct EnvState<S: Service> {
    pub(super) effects: Vec<Effect<S>>,
    /// The number of effects in this step, where a large one counts as several.
    pub(super) weight: u64,
    pub(super) is_stepping: bool,
    /// Whether something has sent or appended between the node's steps.
    pub(super) is_used_outside: bool,
    pub(super) now: Duration,
    pub(super) keeps_notes: bool,
    unread_flags: Vec<&'static str>,
    generators: u64,
    last_call: Id,
    pub(super) calls: BTreeMap<Id, oneshot::Sender<Box<dyn Any + Send>>>,
    appended: u64,
    pub(super) synced: u64,
    /// The tasks that wait for a log position. A `watch` channel would wake them in random order.
    pub(super) syncs: Vec<(u64, oneshot::Sender<()>)>,
}

/// A service's access to its environment: its peers, its log, the wall clock and random numbers. Clones share one node.
///
/// Once the node has crashed, nothing that is done through its `Env` has any effect.
#[derive_where(Clone)]
pub struct Env<S: Service> {
    boot: Arc<Boot>,
    state: Arc<Mutex<EnvState<S>>>,
    pub(super) sockets: Sockets,
}

/// Unregisters a call when its future is dropped.
struct PendingCall<'a, S: Service> {
    env: &'a Env<S>,
    id: Id,
}

impl<S: Service> Drop for PendingCall<'_, S> {
    fn drop(&mut self) {
        self.env.lock().calls.remove(&self.id);
    }
}

impl<S: Service> Env<S> {
    pub(super) fn new(boot: Boot, recovered: u64) -> Self {
        let state = EnvState {
            effects: Vec::new(),
            weight: 0,
            is_stepping: false,
            is_used_outside: false,
            now: Duration::ZERO,
            keeps_notes: true,
            unread_flags: boot.flags.clone(),
            generators: 0,
            last_call: Id { incarnation: boot.incarnation, number: 0 },
            calls: BTreeMap::new(),
            appended: recovered,
            synced: recovered,
            syncs: Vec::new(),
        };

        let sockets =
            Sockets::new(boot.id, boot.site.clone(), boot.incarnation, boot.platform, boot.seed);
        sockets.lock().volume.clone_from(&boot.volume);
        Self { boot: Arc::new(boot), state: Arc::new(Mutex::new(state)), sockets }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, EnvState<S>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn emit(&self, effect: Effect<S>) {
        if let Err(violation) = self.try_emit(effect) {
            abort(violation);
        }
    }

    fn try_emit(&self, effect: Effect<S>) -> Result<(), Violation> {
        let mut state = self.lock();
        if !state.is_stepping {
            state.is_used_outside = true;
            return Ok(());
        }

        state.weight += 1 + sampled_weight(state.effects.len(), &effect);
        if state.weight > self.boot.max_effects {
            // The destructors that run next must not abort again.
            state.is_stepping = false;
            return Err(too_many_effects(self.id(), self.boot.max_effects));
        }

        // What a process does after a crash point never happens.
        if !self.boot.volume.as_ref().is_some_and(Volume::has_struck) {
            state.effects.push(effect);
        }
        Ok(())
    }

    /// Returns this node's number.
    pub fn id(&self) -> NodeId {
        self.boot.id
    }

    pub(super) fn site(&self) -> &Site {
        &self.boot.site
    }

    /// Returns the numbers of all nodes, including this one. In a cluster of several [roles](crate::Role), they are those with
    /// which this node's role starts, so a spare is not among them.
    pub fn nodes(&self) -> RangeInclusive<NodeId> {
        self.site().members.clone()
    }

    /// Returns the size of the smallest majority of the [`nodes`](Self::nodes).
    pub fn majority(&self) -> usize {
        self.site().majority()
    }

    /// Returns the numbers of the nodes with which a role starts.
    ///
    /// # Panics
    ///
    /// Panics if there is no such role.
    #[track_caller]
    pub fn nodes_of(&self, role: &str) -> RangeInclusive<NodeId> {
        self.site().nodes_of(role)
    }

    /// Returns the host name of a node, such as `n2` or `broker1`.
    ///
    /// # Panics
    ///
    /// Panics if there is no such node.
    #[track_caller]
    pub fn name_of(&self, node: NodeId) -> String {
        self.site().name_of(node)
    }

    /// Returns the value of the type `T` that the test has set. See [`Io::config`].
    ///
    /// # Panics
    ///
    /// Panics if there is none.
    #[track_caller]
    pub fn config<T: Any + Send + Sync>(&self) -> Arc<T> {
        self.site().config()
    }

    /// Returns whether the test has set this flag with [`Sim::flag`](crate::Sim::flag).
    pub fn has_flag(&self, name: &str) -> bool {
        let state = &mut *self.lock();
        let first_reads = state.unread_flags.extract_if(.., |flag| *flag == name);
        state.effects.extend(first_reads.map(Effect::ReadFlag));
        self.boot.flags.contains(&name)
    }

    /// Sends a datagram to [`Service::serve`] of a node. The network may lose, duplicate, delay or reorder it.
    pub fn send(&self, to: NodeId, call: S::Call) {
        self.emit(Effect::Send(to, Payload::Datagram(call)));
    }

    /// Calls [`Service::serve`] of a node, and waits for its answer. If either message is lost, it waits forever, so wrap
    /// it in `tokio::time::timeout`.
    ///
    /// A process serves each call at most once, even if the network duplicates it.
    pub async fn call(&self, to: NodeId, call: S::Call) -> S::Answer {
        self.exchange(|id| self.emit(Effect::Send(to, Payload::Call(id, call)))).await
    }

    /// Sends a call with a new id, and waits for its answer.
    pub(super) async fn exchange<A: Any>(&self, send: impl FnOnce(Id)) -> A {
        let (sender, answer) = oneshot::channel();
        let id = self.lock().last_call.advance();
        self.lock().calls.insert(id, sender);
        let _pending = PendingCall { env: self, id };

        send(id);
        match answer.await {
            Ok(answer) => *answer.downcast().expect("only a service that takes a call answers it"),
            Err(_) => pending().await,
        }
    }

    /// Opens a stream to a port of a node.
    ///
    /// # Errors
    ///
    /// Fails with `ConnectionRefused` if nothing listens there, and with `TimedOut` after up to 127 s without a response.
    pub async fn connect(&self, to: NodeId, port: u16) -> io::Result<Stream> {
        Stream::connect(self.sockets.clone(), to, port).await
    }

    /// Listens for streams on a port of this node.
    ///
    /// # Errors
    ///
    /// Fails with `AddrInUse` if the port already has a listener.
    pub fn listen(&self, port: u16) -> io::Result<Listener> {
        Listener::bind(self.sockets.clone(), port, false)
    }

    /// Appends a record to the log. An fsync starts by itself; until it ends, a crash may lose the record, with all later
    /// ones. So two records are not atomic, even if no await lies between them.
    pub fn append(&self, record: S::Record) {
        self.lock().appended += 1;
        self.emit(Effect::Append(record));
    }

    /// Returns a future that completes once the records that were appended before this call are durable.
    pub fn sync(&self) -> impl Future<Output = ()> + Send + use<S> {
        let state = &mut *self.lock();
        let durable = (state.appended > state.synced).then(|| {
            let (sender, durable) = oneshot::channel();
            state.syncs.push((state.appended, sender));
            durable
        });

        async {
            if let Some(durable) = durable
                && durable.await.is_err()
            {
                pending::<()>().await;
            }
        }
    }

    /// Returns the wall clock, as the time since the Unix epoch. Use it instead of `SystemTime`, and
    /// `tokio::time::Instant` instead of std's.
    pub fn now(&self) -> Duration {
        self.lock().now
    }

    /// Returns a seed for a random number generator. It differs for each call, node and restart, and the run's seed
    /// determines it.
    pub fn seed(&self) -> u64 {
        let state = &mut *self.lock();
        state.generators += 1;
        self.boot.generator_seed(state.generators)
    }

    /// Returns a new random number generator, with the next [`seed`](Self::seed).
    pub fn random(&self) -> Random {
        Random::new(self.seed(), "service")
    }

    /// Adds a line to the story of the run. See [`Io::note`].
    pub fn note(&self, text: impl Display) {
        if self.lock().keeps_notes {
            self.emit(Effect::Note(text.to_string()));
        }
    }

    /// Names what the node is doing, such as `"commit"`, so that faults can be aimed at it. See [`Io::hint`].
    pub fn hint(&self, name: &'static str) {
        self.emit(Effect::Hint(name));
    }

    /// Asserts that `condition` is true at least once in a sweep. See [`Io::sometimes`].
    pub fn sometimes(&self, name: &'static str, condition: bool) {
        self.emit(Effect::Sometimes(name, condition));
    }
}

impl<S: Service> Debug for Env<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Env").field("id", &self.id()).finish_non_exhaustive()
    }
}
