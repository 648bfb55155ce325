//! Model checking of a service by replay. A runtime cannot be cloned or compared, so a node's state is its history of inputs.

use std::{
    any::{Any, TypeId},
    cell::RefCell,
    hash::{Hash, Hasher},
    panic::resume_unwind,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use derive_where::derive_where;
use rustc_hash::FxHashMap;
use sim_engine::{
    check::violation::Violation,
    explore::determinism::{CAUSES, DETERMINISM},
    platform::{
        kernel::Usage,
        tcp::packet::{self, Packet, Payload},
        topology::NodeId,
    },
    run::RUNAWAY,
};
use xxhash_rust::xxh3::Xxh3Default;

use super::{
    executor::check_build,
    instance::{Event, Instance, Step},
    interface::{Boot, Effect, Service},
};
use crate::node::interface::{Input, Io, Kernel, Node};

/// The maximum number of inputs in the history of a process.
const MAX_HISTORY: usize = 1_000;

/// The inputs of a process, newest first, with what the service did for each.
struct History<S: Service> {
    parent: Option<Arc<Self>>,
    boot: Arc<Boot>,
    event: Event<S>,
    /// The hash of the boot parameters and all inputs.
    hash: u64,
    effects: Vec<Effect<S>>,
    /// The time from this input until the next timer.
    timer_delay: Option<Duration>,
    status: Option<String>,
}

/// The histories that have been computed, by their hashes. An input that the service ignores maps to `None`.
type Cache<S> = Mutex<FxHashMap<u64, Option<Arc<History<S>>>>>;

thread_local! {
    /// The cache of each service. It lives as long as a state of the exploration does.
    static CACHES: RefCell<FxHashMap<TypeId, Weak<dyn Any + Send + Sync>>> = RefCell::default();
}

/// The [`Node`] that runs the service `S`, for [`Model`](crate::Model). It needs the cargo feature `model`.
///
/// To take a step, it starts the service on a new runtime, replays the node's inputs, and caches the result. Its limits:
///
/// - Two nodes are equal only if they had the same inputs in the same order, so there are more states than for a [`Node`]
///   of the same protocol. Start with two or three nodes and two requests.
/// - The clock of a node moves only when its earliest timer fires, which takes one of the model's `timeouts`. A timer never
///   overtakes an earlier one of the same node. The wall clock is zero.
/// - Random numbers and the branches of `select!` are fixed, and not explored.
/// - Invariants see only [`Node::status`], because no service is kept.
/// - A process may take 1,000 inputs.
#[derive_where(Clone)]
pub struct Replayed<S: Service> {
    cache: Arc<Cache<S>>,
    history: Arc<History<S>>,
    is_timer_set: bool,
}

impl<S: Service> PartialEq for Replayed<S> {
    fn eq(&self, other: &Self) -> bool {
        (self.history.hash, self.is_timer_set) == (other.history.hash, other.is_timer_set)
    }
}

impl<S: Service> Eq for Replayed<S> {}

impl<S: Service> Hash for Replayed<S> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.history.hash, self.is_timer_set).hash(hasher);
    }
}

fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = Xxh3Default::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// A service in the course of a replay.
struct Replay<S: Service> {
    instance: Instance<S>,
    uptime: Duration,
    deadline: Option<Duration>,
}

impl<S: Service> Replay<S> {
    fn step(&mut self, event: &Event<S>) -> Step<S> {
        loop {
            let is_timer = matches!(event, Event::Timer);
            if is_timer {
                self.uptime = self.deadline.unwrap_or(self.uptime);
            }
            let step = self.instance.step(self.uptime, event.clone());
            self.deadline = step.deadline;

            // Tokio also requests steps in which it only reorganizes its timers.
            let is_idle = !step.has_run_tasks && step.effects.is_empty();
            if !is_timer || !is_idle || step.deadline.is_none() {
                return step;
            }
        }
    }
}

impl<S: Service> Replayed<S>
where
    S::Call: Eq + Hash + Sync,
    S::Answer: Eq + Hash + Sync,
    S::Record: Eq + Hash + Sync,
{
    fn cache() -> Arc<Cache<S>> {
        CACHES.with_borrow_mut(|caches| {
            let existing =
                caches.get(&TypeId::of::<S>()).and_then(|cache| cache.upgrade()?.downcast().ok());
            existing.unwrap_or_else(|| {
                let cache = Arc::<Cache<S>>::default();
                let weak: Weak<Cache<S>> = Arc::downgrade(&cache);
                caches.insert(TypeId::of::<S>(), weak);
                cache
            })
        })
    }

    /// Returns the history that `event` leads to, or `None` if the service ignores it.
    fn extend(
        cache: &Cache<S>,
        boot: &Arc<Boot>,
        parent: Option<&Arc<History<S>>>,
        event: Event<S>,
    ) -> Option<Arc<History<S>>> {
        let parent_hash = parent.map_or_else(|| hash_of(boot), |parent| parent.hash);
        let hash = hash_of(&(parent_hash, &event));
        let lock = || cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = lock().get(&hash) {
            return known.clone();
        }

        let mut replay = Self::replay(boot, parent, &event);
        let Step { effects, deadline, has_run_tasks } = replay.step(&event);

        // A call or an answer that runs no task is a duplicate, or has no caller any more. It stays out of the history,
        // so that it adds no state.
        let is_rpc = matches!(event, Event::Message(_, Payload::Call(..) | Payload::Answer(..)));
        let history = (has_run_tasks || !is_rpc).then(|| {
            let timer_delay = deadline.map(|deadline| deadline.saturating_sub(replay.uptime));
            let parent = parent.cloned();
            let boot = boot.clone();
            let status = replay.instance.status();
            Arc::new(History { parent, boot, event, hash, effects, timer_delay, status })
        });

        lock().insert(hash, history.clone());
        history
    }

    /// Brings a new instance to the state in which it takes `next`, and checks that it repeats its effects on the way.
    fn replay(boot: &Boot, parent: Option<&Arc<History<S>>>, next: &Event<S>) -> Replay<S> {
        let fail =
            |property, message: String| resume_unwind(Box::new(Violation::new(property, message)));

        let past: Vec<_> =
            std::iter::successors(parent, |history| history.parent.as_ref()).collect();
        if past.len() >= MAX_HISTORY {
            fail(
                RUNAWAY,
                format!("n{} exceeded {MAX_HISTORY} inputs, the limit of a replay", boot.id),
            );
        }

        let Event::Start(recovered) = past.last().map_or(next, |first| &first.event) else {
            unreachable!("a history begins with the start")
        };
        let instance = Instance::new(boot.clone(), recovered.len());
        let mut replay = Replay { instance, uptime: Duration::ZERO, deadline: None };

        // The recorded effects have been applied already, so these are only compared with them.
        for history in past.into_iter().rev() {
            let first = &history.effects;
            let second = replay.step(&history.event).effects;
            if *first != second {
                let id = boot.id;
                fail(
                    DETERMINISM,
                    format!(
                        "for the same inputs, n{id} first did\n  {first:?}\nand then\n  {second:?}\n{CAUSES}"
                    ),
                );
            }
        }
        replay
    }

    fn handle(&mut self, event: Event<S>, io: &mut Io<Self>) {
        self.is_timer_set &= !matches!(event, Event::Timer);
        if let Some(history) =
            Self::extend(&self.cache, &self.history.boot, Some(&self.history), event)
        {
            self.history = history;
            self.apply(io);
        }
    }

    fn apply(&mut self, io: &mut Io<Self>) {
        for effect in &self.history.effects {
            effect.clone().apply(io);
        }
        if let Some(delay) = self.history.timer_delay.filter(|_| !self.is_timer_set) {
            self.is_timer_set = true;
            io.set_timer(0, delay);
        }
    }
}

impl<S: Service> Node for Replayed<S>
where
    S::Call: Eq + Hash + Sync,
    S::Answer: Eq + Hash + Sync,
    S::Record: Eq + Hash + Sync,
{
    type Message = Packet<S::Call, S::Answer>;
    type Record = S::Record;
    type Spec = S::Spec;

    /// No runtime outlives a step, so only the functions on messages do anything.
    const KERNEL: Option<Kernel<Self>> = Some(Kernel {
        summarize: Packet::summarize,
        refuse: Packet::refuse,
        resets: Packet::resets,
        export: |_| None,
        signal: |_, _, _| {},
        close_streams: |_| Vec::new(),
        set_clocks: |_, _| {},
        is_ready: |_| true,
        final_usage: |_| Usage::default(),
        leak: drop,
    });

    fn start(io: &mut Io<Self>, recovered: Vec<S::Record>) -> Self {
        let cache = Self::cache();
        let history =
            Self::extend(&cache, &Arc::new(Boot::of(&io.context)), None, Event::Start(recovered));
        let history = history.expect("a start is never ignored");
        let mut node = Self { cache, history, is_timer_set: false };
        node.apply(io);
        node
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        self.handle(Event::of(input), io);
    }

    fn disconnected(&mut self, peer: NodeId, io: &mut Io<Self>) {
        self.handle(Event::Disconnected(peer), io);
    }

    fn status(&self) -> Option<String> {
        self.history.status.clone()
    }

    fn describe(Packet(payload): &Self::Message) -> Option<String> {
        packet::describe(payload, S::describe_call, S::describe_answer)
    }

    fn check_build() -> Result<(), String> {
        check_build()
    }
}
