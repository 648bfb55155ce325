//! The part of a node's environment that does not depend on its types: its identity, clocks and limits, and the effects
//! that carry no value of the node's own.

use std::{
    any::Any,
    cell::Cell,
    collections::BTreeSet,
    fmt::{Debug, Display},
    panic::resume_unwind,
    sync::Arc,
    time::Duration,
};

use rustc_hash::FxHashMap;
use sim_engine::{
    check::violation::Violation,
    disk::volume::Volume,
    events::annotation::Annotation,
    input::{
        date::Date,
        plan::{CodeSite, Conditions, ThreadSites},
    },
    platform::{
        exports::Exports,
        kernel::Platform,
        limits::{sampled_weight, too_many_effects},
        prefix_cache::CacheAccess,
        site::Site,
        topology::NodeId,
    },
    record::{
        cpu_time::CpuLedger, host_reads::HostReads, live_status::LiveStatus, wait_loops::WaitLoops,
    },
    util::{
        panics::{describe_panic, forget_panics},
        random::{Random, derive_seed},
    },
    world::MISUSE,
};

use super::{boxed_spec::BoxedValue, watchdog::Progress};

/// The id of a client request, unique within a run.
pub type RequestId = u64;

/// The answer to a request: its response, or `None` for a rejection.
pub(crate) type Reply = Option<BoxedValue>;

/// The `Message` of a node that has no peers, such as a storage engine. [`Sim`](crate::Sim) then runs a single node by default.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum NoMessage {}

/// A message or a reply that leaves a node.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Outgoing<M> {
    Message(NodeId, M),
    Reply(RequestId, Reply),
}

/// The effects of one step, apart from its messages, replies and records.
#[derive(Default)]
pub(crate) struct Effects {
    /// Tags, with their delays in microseconds.
    pub(crate) timers: Vec<(u64, u64)>,
    pub(crate) notes: Vec<String>,
    pub(crate) assertions: Vec<(&'static str, bool)>,
    pub(crate) hints: Vec<&'static str>,
    /// The requests that got a second, different answer.
    pub(crate) conflicts: Vec<RequestId>,
    pub(crate) guest: Option<Box<GuestEffects>>,
    /// The number of calls that had an effect.
    count: u64,
}

/// The effects that only a program has.
#[derive(Default)]
pub(crate) struct GuestEffects {
    /// The hash of its system calls, and their descriptions.
    pub(crate) digest: Option<u64>,
    pub(crate) lines: Vec<String>,
    /// Its log and its stalls, for the story.
    pub(crate) annotations: Vec<Annotation>,
    /// The sites that the step has passed.
    pub(crate) marks: Vec<CodeSite>,
    /// What it was refused, or has done beyond the simulation's control.
    pub(crate) gaps: Vec<String>,
    /// The assertions in its code that a sweep must reach, each with whether this step has.
    pub(crate) assertions: Vec<(String, bool)>,
}

/// The payload that unwinds a step with too many effects.
pub(super) struct TooManyEffects;

/// A process's positions in its log, and its clients.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Ledger {
    /// The position of the last appended record.
    pub(crate) appended: u64,
    /// The position of the last durable record.
    pub(crate) synced: u64,
    /// The requests whose clients are connected to this process and have no answer yet.
    pub(crate) open: BTreeSet<RequestId>,
}

impl Ledger {
    /// Creates the ledger of a process that has recovered this many records.
    pub(crate) fn new(recovered: u64) -> Self {
        Self { appended: recovered, synced: recovered, open: BTreeSet::new() }
    }

    pub(super) fn accept(&mut self, request: RequestId) {
        self.open.insert(request);
    }
}

/// The state behind an [`Io`](super::interface::Io).
pub(crate) struct Context {
    pub(crate) id: NodeId,
    /// The number of hosts, of all roles.
    pub(crate) nodes: u32,
    pub(crate) site: Arc<Site>,
    /// The seed of [`random`](Self::random).
    pub(crate) seed: u64,
    /// The seed of an async service, which differs for each process of a run.
    pub(crate) process_seed: u64,
    pub(crate) platform: Platform,
    /// Whether its kernel has sockets to serve during a pause, as of the last step.
    pub(crate) has_live_kernel: bool,
    /// The node's files. A model has none.
    pub(crate) volume: Option<Volume>,
    /// Whether the node collects its effects by itself, and passes on only those that precede a crash point.
    pub(crate) defers_effects: bool,
    pub(crate) is_rehearsal: bool,
    /// The settings of the scenario that only a program uses.
    pub(crate) thread_order: u64,
    pub(crate) min_sleep: Duration,
    pub(crate) traces_lines: bool,
    pub(crate) has_literal_sites: bool,
    pub(crate) date: Option<Date>,
    pub(crate) time_of_day_us: u64,
    pub(crate) prefix_cache: Option<CacheAccess>,
    pub(crate) cpu_time: Option<CpuLedger>,
    pub(crate) live_status: Option<LiveStatus>,
    /// The seed that replaces `process_seed` after a shared boot.
    pub(crate) seed_after_boot: Option<u64>,
    pub(crate) host_reads: Option<HostReads>,
    pub(crate) wait_loops: Option<WaitLoops>,
    pub(crate) exports: Option<Arc<Exports>>,
    /// The faults within the node that are active in this step.
    pub(crate) conditions: Conditions,
    pub(crate) listed_stalls: Vec<String>,
    pub(crate) thread_sites: ThreadSites,
    /// The number of restarts in the run, up to and including the start of this process.
    pub(crate) incarnation: u32,
    /// The flags that are set, each with whether the node has read it since the last report.
    pub(crate) flags: Vec<(&'static str, Cell<bool>)>,
    /// The wall clock, as the time since the Unix epoch.
    pub(crate) now: Duration,
    pub(crate) uptime: Duration,
    /// The generator, from its first use on.
    pub(crate) random: Option<Box<Random>>,
    pub(crate) appended: u64,
    pub(crate) synced: u64,
    /// One more than the highest request id so far.
    pub(crate) issued: u64,
    pub(crate) keeps_notes: bool,
    pub(crate) effects: Effects,
    pub(super) max_effects: u64,
    pub(crate) progress: Arc<Progress>,
    /// The first answer to each request. It is not part of a model's state.
    answers: FxHashMap<RequestId, Reply>,
}

impl Context {
    pub(crate) fn new(
        id: NodeId,
        nodes: u32,
        site: Arc<Site>,
        flags: &[&'static str],
        max_effects: u64,
        progress: Arc<Progress>,
    ) -> Self {
        Self {
            id,
            nodes,
            site,
            seed: 0,
            process_seed: 0,
            platform: Platform::default(),
            has_live_kernel: false,
            volume: None,
            defers_effects: false,
            is_rehearsal: false,
            thread_order: 0,
            min_sleep: Duration::ZERO,
            traces_lines: false,
            has_literal_sites: false,
            date: None,
            time_of_day_us: 0,
            prefix_cache: None,
            cpu_time: None,
            live_status: None,
            seed_after_boot: None,
            host_reads: None,
            wait_loops: None,
            exports: None,
            conditions: Conditions::default(),
            listed_stalls: Vec::new(),
            thread_sites: ThreadSites::default(),
            incarnation: 0,
            flags: flags.iter().map(|flag| (*flag, Cell::new(false))).collect(),
            now: Duration::ZERO,
            uptime: Duration::ZERO,
            random: None,
            appended: 0,
            synced: 0,
            issued: 0,
            keeps_notes: true,
            effects: Effects::default(),
            max_effects,
            progress,
            answers: FxHashMap::default(),
        }
    }

    /// Seeds a step of a model. Outside a fair schedule, the seed follows from what the state holds anyway, so that it adds
    /// no states by itself.
    pub(crate) fn seed_model_step(&mut self, fair_steps: u64, restarts: u32) {
        let of_state = || derive_seed([0, restarts.into(), self.issued]);
        self.seed = if fair_steps > 0 { fair_steps } else { of_state() };
    }

    /// Seeds a process of a model.
    pub(crate) fn seed_model_process(&mut self) {
        self.process_seed = derive_seed([0, self.id.into(), self.incarnation.into()]);
    }

    /// Returns whether the step has passed a crash point between two file operations. Its further effects never happen.
    #[inline]
    pub(super) fn is_past_crash_point(&self) -> bool {
        !self.defers_effects && self.volume.as_ref().is_some_and(Volume::has_struck)
    }

    /// Counts one more effect. Beyond the limit it unwinds, which is the only way out of a loop in the node.
    pub(super) fn count_effect(&mut self) {
        self.effects.count += 1;
        if self.effects.count > self.max_effects {
            resume_unwind(Box::new(TooManyEffects));
        }
    }

    /// Counts a message that follows `earlier` outputs in its step. A large one counts as several effects.
    pub(super) fn count_message(&mut self, earlier: usize, message: &dyn Debug) {
        self.effects.count += sampled_weight(earlier, message);
        self.count_effect();
    }

    pub(super) fn has_flag(&self, name: &str) -> bool {
        let Some((_, is_read)) = self.flags.iter().find(|(flag, _)| *flag == name) else {
            return false;
        };
        is_read.set(true);
        true
    }

    pub(super) fn set_timer(&mut self, tag: u64, after: Duration) {
        const YEAR_US: u128 = 365 * 86_400 * 1_000_000;
        self.count_effect();
        self.effects.timers.push((tag, after.as_micros().clamp(1, YEAR_US) as u64));
    }

    pub(crate) fn random(&mut self) -> &mut Random {
        let create = || Box::new(Random::new(self.seed, &format!("node {}", self.id)));
        self.random.get_or_insert_with(create)
    }

    pub(super) fn note(&mut self, text: &dyn Display) {
        self.count_effect();
        if self.keeps_notes && !self.is_past_crash_point() {
            self.effects.notes.push(text.to_string());
        }
    }

    pub(super) fn hint(&mut self, name: &'static str) {
        self.count_effect();
        self.effects.hints.push(name);
    }

    pub(crate) fn sometimes(&mut self, name: &'static str, condition: bool) {
        self.count_effect();
        self.effects.assertions.push((name, condition && !self.is_past_crash_point()));
    }

    /// Fails if a message has no receiver.
    pub(super) fn check_receiver(&self, to: NodeId) -> Result<(), Violation> {
        let Self { id, nodes, .. } = self;
        if (1..=*nodes).contains(&to) {
            return Ok(());
        }
        let message = format!("n{id} sent a message to n{to}, but the nodes are n1 to n{nodes}");
        Err(Violation::new(MISUSE, message))
    }

    /// Records an answer, and returns whether a client waits for it.
    pub(crate) fn answer(
        &mut self,
        ledger: &mut Ledger,
        request: RequestId,
        reply: &Reply,
    ) -> Result<bool, Violation> {
        if request >= self.issued {
            let message =
                format!("n{} answered request {request}, which no client has sent", self.id);
            return Err(Violation::new(MISUSE, message));
        }

        let is_first = ledger.open.remove(&request);
        if is_first {
            self.answers.insert(request, reply.clone());
        } else if self.answers.get(&request).is_some_and(|first| first != reply) {
            // Without its first answer, a request is reported only once.
            self.answers.remove(&request);
            self.effects.conflicts.push(request);
        }
        Ok(is_first)
    }

    /// Reports to the watchdog that a step begins. Fails if the step is known not to return.
    pub(super) fn begin_step(&self) -> Result<(), Violation> {
        self.progress.count();
        if let Some(step) = self.progress.reached() {
            self.progress.count();
            return Err(step.violation());
        }
        forget_panics();
        Ok(())
    }

    /// Returns the violation for which a step has unwound. The node's own panic goes on, with its location.
    pub(crate) fn violation_of(&mut self, panic: Box<dyn Any + Send>) -> Violation {
        if panic.is::<TooManyEffects>() {
            self.effects = Effects::default();
            return too_many_effects(self.id, self.max_effects);
        }
        // An async node reports a violation by unwinding.
        *panic.downcast().unwrap_or_else(|panic| resume_unwind(Box::new(describe_panic(&*panic))))
    }
}
