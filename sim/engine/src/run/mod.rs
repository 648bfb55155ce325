//! Execution of one scenario: load under faults, healing, convergence, the final audit, and the verdict.
//!
//! # Phases
//!
//! Faults may keep a correct system from making progress, so a run demands progress only after they have ended.
//!
//! 1. **Load.** The clients run their operations while faults begin and end.
//! 2. **Converge.** All faults heal. The run polls until no operation is pending and the operator finds the cluster
//!    converged.
//! 3. **Serve.** The *auditor* sends the operator's final requests, one at a time, and retries each until it succeeds.
//! 4. **Settle.** The cluster must converge again, because those requests may have written.
//!
//! Phases 2 and 4, and each request of phase 3, have a deadline in simulated time. If the scenario has `cut_off` nodes,
//! the others first go through phases 2 and 3 without them.
//!
//! The invariants are checked after every step, and the first violation ends the run. The properties of the history are
//! checked at the end.

mod after;
pub mod clients;
mod control;
mod faults;
mod load;
mod omissions;
pub mod operator;
pub mod property;
mod script;
mod verdict;

use std::{
    any::Any,
    collections::{BTreeSet, VecDeque},
    rc::Rc,
    time::Duration,
};

pub use self::verdict::Verdict;
use crate::{
    check::violation::Violation,
    events::log::{Event, Log},
    input::{
        fault::FaultKind,
        plan::{Extension, Plan, PlannedFault},
    },
    interface::system::{PlanOf, RecordedOperationOf, ScenarioOf},
    record::tally::Topic,
    run::{operator::Operator as _, property::HasProperties},
    util::sort,
    world::{Incarnation, Turn, Wake, World},
};

/// The property that is violated if a converged cluster does not serve requests.
pub const LIVENESS: &str = "liveness";
/// The property of a failure that is not a finding: a mistake in the options, an unusable file, or a limit of the simulation.
pub const CONFIGURATION: &str = "configuration";
/// The property that is violated if a node's step, messages or timers exceed a limit.
pub const RUNAWAY: &str = "runaway";
/// The property that is violated if a program exits. The first clause of its message ends with the code or the signal, and
/// the indented lines are the log.
pub const EXIT: &str = "exit";

/// The property that is violated if a run takes too many steps.
pub const STEP_LIMIT: &str = "step limit";
/// The property that is violated if a converged node lacks an acknowledged write.
pub const LOST_WRITE: &str = "lost write";
/// The event that counts aimed faults.
pub const AIMED_FAULT: &str = "aimed fault";

/// Runs a scenario to completion. With `keep_text`, the verdict includes the log's text and the story events.
pub fn run<S: HasProperties>(scenario: &ScenarioOf<S>, keep_text: bool) -> Verdict<S> {
    Run::new(scenario, keep_text).complete()
}

/// Like [`run`], for a plan.
pub fn run_plan<S: HasProperties>(plan: &PlanOf<S>, keep_text: bool) -> Verdict<S> {
    Run::of_plan(plan, keep_text).complete()
}

/// Returns a plan that lists the faults that a run aimed, and so repeats that run without aiming. It can be saved and
/// shrunk. `run` is called only if the plan aims, and must run it with `keep_text`.
pub fn pinned<S: HasProperties, C: Clone>(
    plan: &Plan<C, S::Action, S::Wish>,
    run: impl FnOnce() -> Verdict<S>,
) -> Plan<C, S::Action, S::Wish> {
    let mut plan = plan.clone();
    if plan.extension.aimed.is_active() {
        let verdict = run();
        // A run that panicked outside a step has no events to read.
        if !verdict.told.is_empty() {
            plan.extension.aimed = Default::default();
            plan.extension.faults = verdict.planned_faults().collect();
        }
    }
    plan
}

/// The source of a fault.
#[derive(Clone, Copy, PartialEq)]
pub enum Origin {
    /// The plan lists it.
    Plan,
    /// It is the effect of a planned fault at a site.
    Site,
    /// The run has aimed it, or a script has caused it.
    Run,
}

/// The state of a fault of the scenario, or of a planned one that has begun.
struct FaultState {
    kind: FaultKind,
    for_us: u64,
    origin: Origin,
    is_active: bool,
    /// The time at which it began, and the state of its node then, if the run keeps its text.
    began_us: u64,
    incarnation: Incarnation,
    /// Whether it is a flapping partition that is off, and whether it has ever been.
    is_off: bool,
    has_flapped: bool,
    /// The nodes that a `CrashAll` stopped.
    crashed: Vec<u32>,
}

impl FaultState {
    fn new(kind: FaultKind, for_us: u64, origin: Origin) -> Self {
        Self {
            kind,
            for_us,
            origin,
            is_active: false,
            began_us: 0,
            incarnation: Incarnation::default(),
            is_off: false,
            has_flapped: false,
            crashed: Vec::new(),
        }
    }
}

/// The number of operations that have ended in the same way.
struct OutcomeCount {
    /// The name of the action. It is empty unless the operations succeeded or timed out.
    action: &'static str,
    outcome: &'static str,
    count: u64,
}

/// The phases of a run, in order. A run without `cut_off` nodes skips the two that do without them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The run has not started.
    Ready,
    /// The clients run their operations under faults.
    Load,
    /// All faults have healed, but the `cut_off` nodes are still partitioned.
    ConvergeWithout,
    /// The auditor sends requests to the nodes that are not cut off.
    ServeWithout,
    /// All nodes are healed, and must converge.
    Converge,
    /// The auditor sends the final requests.
    Serve,
    /// The cluster must converge again. Follow-up requests or a liveness probe lead back to `Serve`.
    Settle,
    /// The controller runs checks of its own. It may lead back to `Serve`.
    Check,
    /// The run has completed or failed.
    Over,
}

/// The parts of a run that its controller takes over. By default there are none.
#[derive(Default)]
pub struct Control {
    /// Whether operations have no timeout, because their clients decide when they end.
    pub has_own_clients: bool,
    /// Whether the faults heal at [`Run::heal_now`], and not at the scenario's time.
    pub heals_on_demand: bool,
    /// Whether a run that has settled goes on until [`Run::end_now`].
    pub ends_on_demand: bool,
    /// Whether faults that are due do not begin.
    pub skips_faults: bool,
    /// The latest time at which it had work with a time limit of its own. The limit on convergence does not count until then.
    pub busy_at_us: u64,
    /// The timeout of the operations that begin now, if it is not the scenario's.
    pub(crate) timeout_us: Option<u64>,
    /// The clients that wait for [`Run::release_load`], if the load is held.
    pub held_clients: Option<Vec<usize>>,
}

/// A run in progress. [`run`], or a runtime of the caller's, advances it from one event time to the next.
pub struct Run<'a, S: HasProperties> {
    scenario: &'a ScenarioOf<S>,
    world: World<S>,
    operator: S::Operator,
    control: Control,
    /// Each client's remaining operations, as indices into the scenario's list.
    clients: Vec<VecDeque<usize>>,
    /// Each client's session state.
    sessions: Vec<S::Client>,
    /// The auditor's remaining requests. `audit_since` is when it first tried the front one.
    audit: VecDeque<(u32, S::Action)>,
    audit_since: u64,
    /// Whether the front request has just succeeded, and is being repeated.
    is_repeating: bool,
    history: Vec<RecordedOperationOf<S>>,
    outcome_counts: Vec<OutcomeCount>,
    /// For each operation, the incarnation of the node that received it.
    incarnations: Vec<u32>,
    /// The operations that await a reply, as indices into the history.
    pending: Vec<usize>,
    faults: Vec<FaultState>,
    /// The planned and aimed faults that have yet to begin, in time order. They bypass the event queue, where their
    /// order among simultaneous events would depend on when they were chosen.
    agenda: VecDeque<(PlannedFault, Origin)>,
    cut_off_is_down: bool,
    is_paced: bool,
    /// The operations before this index are due, whatever their times. A fault at a site has advanced them.
    advanced_until: usize,
    /// Whether a node may refuse the auditor's remaining requests.
    is_audit_optional: bool,
    /// The time without a reply after which a client sends its next request, if the plan pipelines them.
    pipeline_after_us: Option<u64>,
    /// The pending operations whose clients have moved on.
    pipelined: BTreeSet<usize>,
    /// For each client, the stalled node that gets its next request, overriding the scenario.
    diverted: Vec<Option<u32>>,
    /// For each operation, whether the node has replied, even late.
    answered: Vec<bool>,
    /// Whether the properties have been checked, and only the liveness probe remains.
    is_probing: bool,
    /// The number of invocations and completions so far. It orders those of the same microsecond in the history.
    logical_time: u64,
    phase: Phase,
    /// The time of the last healing, from which the convergence deadline counts.
    healed_at: u64,
    converged_us: Option<u64>,
    violation: Option<Violation>,
}

impl<'a, S: HasProperties> Run<'a, S> {
    /// Creates a run, which starts at the first call to [`Run::next_at`].
    pub fn new(scenario: &'a ScenarioOf<S>, keep_text: bool) -> Self {
        Self::extended(scenario, &Extension::default(), keep_text)
    }

    /// Like [`Run::new`], for a plan.
    pub fn of_plan(plan: &'a PlanOf<S>, keep_text: bool) -> Self {
        Self::extended(plan, &plan.extension, keep_text)
    }

    fn extended(scenario: &'a ScenarioOf<S>, extension: &Extension, keep_text: bool) -> Self {
        let operator = S::Operator::new(scenario);
        let mut world = World::new(scenario, extension, &operator.birth(), Log::new(keep_text));
        world.has_fixed_nodes = !S::Operator::ADDS_NODES;
        if keep_text {
            world.network.record_fates();
        }

        // The scenario's faults have their states from the start. A planned fault gets one when it begins.
        let faults = scenario.faults.iter().map(|fault| {
            FaultState::new(fault.kind.clone(), fault.for_ms.saturating_mul(1_000), Origin::Plan)
        });
        let mut agenda = extension.faults.clone();
        sort::by_key(&mut agenda, |fault| fault.at_us);

        let count = scenario.operations.iter().map(|op| op.client as usize + 1).max().unwrap_or(0);
        let mut clients = vec![VecDeque::new(); count];
        for (index, operation) in scenario.operations.iter().enumerate() {
            clients[operation.client as usize].push_back(index);
        }

        Self {
            scenario,
            world,
            operator,
            control: Control::default(),
            sessions: (0..count).map(|_| S::client(&scenario.cluster)).collect(),
            clients,
            audit: VecDeque::new(),
            audit_since: 0,
            is_repeating: false,
            history: Vec::with_capacity(scenario.operations.len()),
            outcome_counts: Vec::new(),
            incarnations: Vec::new(),
            pending: Vec::new(),
            faults: faults.collect(),
            agenda: agenda.into_iter().map(|fault| (fault, Origin::Plan)).collect(),
            cut_off_is_down: extension.cut_off_is_down,
            is_paced: extension.paced,
            advanced_until: 0,
            is_audit_optional: false,
            pipeline_after_us: extension.pipeline_after_us,
            pipelined: BTreeSet::new(),
            diverted: vec![None; count],
            answered: Vec::new(),
            is_probing: false,
            logical_time: 0,
            phase: Phase::Ready,
            healed_at: 0,
            converged_us: None,
            violation: None,
        }
    }

    /// Sets further settings, for a system whose setup cannot hold them. A node reads them with
    /// [`Io::tuning`](crate::low_level::system::Io::tuning).
    pub fn tune(&mut self, tuning: impl Any) {
        self.world.tuning = Some(Rc::new(tuning));
    }

    /// Returns the operator, so that it can be configured before the run starts.
    pub fn operator_mut(&mut self) -> &mut S::Operator {
        &mut self.operator
    }

    /// Enables recording of each node's inputs and effects.
    pub fn record_steps(&mut self) {
        self.world.trace = Some(Vec::new());
    }

    /// Installs a callback that receives every message sent, with its send time.
    pub fn meter(&mut self, meter: impl FnMut(u64, &S::Message) + 'static) {
        self.world.meter = Some(Box::new(meter));
    }

    /// Returns the time of the next event in microseconds since the run began, or `None` if the run has ended.
    pub fn next_at(&mut self) -> Option<u64> {
        if self.phase == Phase::Ready {
            self.begin();
        }

        let at = self.world.next_at().filter(|_| self.phase != Phase::Over)?;
        Some(self.agenda.front().map_or(at, |(fault, _)| fault.at_us.min(at)))
    }

    fn complete(mut self) -> Verdict<S> {
        while let Some(at) = self.next_at() {
            self.advance(at);
        }
        self.close()
    }

    /// Returns the number of messages, timers and other events that are pending.
    pub fn pending_events(&self) -> usize {
        self.world.pending_events()
    }

    /// Processes all events that are scheduled for the time `at`.
    pub fn advance(&mut self, at: u64) {
        while self.phase != Phase::Over {
            // Take one event. A fault of the agenda precedes the queued events of the same time. The world handles an
            // event for a node itself, and passes a wake-up back.
            if let Some((fault, origin)) = self.agenda.pop_front_if(|(next, _)| next.at_us == at) {
                self.planned_fault_begins(fault, origin);
            } else if self.world.next_at() != Some(at) {
                return;
            } else if let Some(Turn::Wake(wake)) = self.world.process_next() {
                self.handle_wake(wake);
            }

            // The world cannot reach the clients or the operator, so it leaves them the consequences of the event.
            // Replies come first: a process that replies and then exits has still completed the operation.
            if !self.world.answers.is_empty() {
                self.handle_replies();
            }
            if !self.world.exited.is_empty() || !self.world.damaged.is_empty() {
                self.handle_exits();
            }

            self.schedule_aimed_faults();
            if self.world.sites.wanted_requests > 0 {
                self.advance_requests();
            }
            if let Some(violation) = &self.world.violated {
                self.fail(violation.clone());
            }
        }
    }

    /// Handles processes that exited on their own or found their journals corrupt.
    fn handle_exits(&mut self) {
        for (node, kind) in std::mem::take(&mut self.world.exited) {
            self.on_exit(node, kind);
        }
        for (node, readable) in std::mem::take(&mut self.world.damaged) {
            self.on_corrupt_journal(node, readable);
        }
    }

    /// Acts on a wake-up that the run has scheduled for itself.
    fn handle_wake(&mut self, wake: Wake) {
        match wake {
            Wake::Client(client) => self.invoke_next(client),
            Wake::GiveUp(index) => self.time_out(index),
            Wake::FaultBegins(index) => self.fault_begins(index),
            Wake::FaultEnds(index) => self.fault_ends(index),
            Wake::Flap(index, on) => self.flap(index, on),
            Wake::Script(at) => self.script(at),
            Wake::Restart(node) => self.world.restart(node),
            Wake::Operator => {
                let is_partitioned = self.is_partitioned();
                for node in self.operator.look(&mut self.world, is_partitioned) {
                    self.fail_permanently(node);
                }
            }
            // Each phase schedules its own next wake-up, whose meaning therefore depends on the phase.
            Wake::Phase => match self.phase {
                Phase::Load => self.heal(),
                Phase::ConvergeWithout | Phase::Converge | Phase::Settle => {
                    self.poll_convergence();
                }
                Phase::ServeWithout | Phase::Serve => self.continue_audit(),
                Phase::Ready | Phase::Check | Phase::Over => {}
            },
        }
    }

    fn enter(&mut self, phase: Phase, name: &'static str) {
        self.phase = phase;
        self.operator.phase_began();
        self.world.record(&Event::Phase(name));
    }

    /// Ends the run. Only the first violation is kept.
    pub fn fail(&mut self, violation: Violation) {
        self.violation.get_or_insert(violation);
        self.phase = Phase::Over;
    }

    /// Checks the properties of the run so far, unless it has already failed.
    fn check_properties(&mut self) {
        let flapped = self.faults.iter().filter(|fault| fault.has_flapped);
        let flapped: Vec<_> = flapped.map(|fault| &fault.kind).collect();
        self.operator.over(&mut self.world, &flapped);

        if self.violation.is_none() {
            let evidence = S::evidence(self.scenario, &self.world, &self.operator, &self.history);
            self.violation = S::check_properties(&evidence, &self.history, &mut self.world.tally);
        }
    }

    /// Finishes the run, checks its properties, and returns the verdict.
    pub fn close(mut self) -> Verdict<S> {
        self.violation = self.violation.take().or_else(|| self.never_answered());

        self.world.close();
        for OutcomeCount { action, outcome, count } in &self.outcome_counts {
            let name = format!("{action} {outcome}").trim_start().to_string();
            self.world.tally.add_many(Topic::Operation, name, *count);
        }

        // A run with a liveness probe has checked its properties before the probe.
        if !self.is_probing {
            self.check_properties();
        }
        let key = self.violation.as_ref().and_then(|violation| violation.key.as_deref());
        let held = key.map(|key| S::held(&self.world, &self.operator, key)).unwrap_or_default();

        let simulated_us = self.world.at();
        let World { log, tally, trace, mut network, .. } = self.world;
        let hash = log.hash();
        let events = log.events();
        let (text, told) = log.into_text();
        Verdict {
            violation: self.violation,
            hash,
            events,
            text,
            told,
            tally,
            history: self.history,
            held,
            simulated_us,
            converged_us: self.converged_us,
            cpu_beside: Duration::ZERO,
            trace: trace.unwrap_or_default(),
            sent: network.take_fates(),
        }
    }
}
