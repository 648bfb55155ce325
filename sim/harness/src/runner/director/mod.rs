//! The director of a run. After each instant it applies the commands of clients and scripts, takes the administrative steps, and
//! fails the run if one of them does not end.

mod burst;
mod deadlines;
mod final_checks;
pub(crate) mod probe;
mod start_up;
mod steps;
mod tasks;

use std::{
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    time::Duration,
};

use sim_engine::{
    check::violation::Violation,
    events::log::StoryEvent,
    input::{fault::FaultKind, scenario::ScheduledAdminOperation},
    platform::topology::NodeId,
    record::{cpu_time::Phase, fault_log::FaultLog, history::Outcome, tally::Topic},
    run::{RUNAWAY, Run},
    util::{sort, text::one_line},
    world::MISUSE,
};

use crate::{
    node::{
        adapter::{Adapter, Timer, running_nodes},
        boxed_spec::{BoxedRequest, BoxedValue},
        checks::{Checks, run_check},
        layout::Layout,
        link::{Command, Probe, Slot},
        membership::AdminStep,
        role::Purpose,
        scenario::{Call, Plan},
        shared::Shared,
        view::Nodes,
    },
    verdict::properties::SCRIPT,
};

/// The prefix under which a tally counts the administrative steps that have ended.
pub(crate) const ADMIN_STEP: &str = "administrative step ";
/// The event of a run in which the condition of `load_after` has held.
pub(crate) const READY: &str = "the cluster is ready";
/// The counter in which a rehearsal reports the time at which all nodes are ready.
pub const START_UP_US: &str = "start-up, in microseconds";

/// The maximum number of commands in a run, under the default `max_steps`. Each takes only a microsecond of simulated time.
const MAX_COMMANDS: u64 = 20_000;

type NodeRun<'a> = Run<'a, Adapter>;

/// A condition for which a host waits.
struct Wait {
    host: NodeId,
    name: String,
    probe: Probe,
}

/// An operation of a script.
struct ScriptRequest {
    host: NodeId,
    index: usize,
    outcome: Slot<Outcome<BoxedValue>>,
}

/// An administrative step that the test's code is taking.
struct CurrentStep {
    step: AdminStep,
    last_error: Option<String>,
}

pub(super) struct Director<'a> {
    plan: &'a Plan,
    checks: &'a Checks,
    layout: Layout<'a>,
    shared: Rc<Shared>,
    /// The administrative steps that have yet to begin, in time order.
    steps: VecDeque<ScheduledAdminOperation<AdminStep>>,
    current_step: Option<CurrentStep>,
    start_up: Option<start_up::StartUp>,
    probe: Option<probe::RecoveryProbe<'a>>,
    is_warm: bool,
    tasks: tasks::Tasks<'a>,
    final_checks: Option<final_checks::FinalChecks<'a>>,
    waits: Vec<Wait>,
    requests: Vec<ScriptRequest>,
    /// For each client whose function has returned since its last operation, how it last did.
    ended_sessions: BTreeMap<NodeId, Result<(), String>>,
    /// The number of commands that scripts and administrative steps have given.
    commands: u64,
    /// The time by which the script must end, while it runs.
    script_deadline: Option<Duration>,
    /// The number of events in the log when the conditions were last polled, unless one has been added since.
    polled_events: Option<u64>,
    /// The time of the latest wake-up that has been scheduled.
    wake_at: Option<Duration>,
}

impl<'a> Director<'a> {
    /// Takes over a run that has not started.
    pub(super) fn new(plan: &'a Plan, run: &mut NodeRun<'_>) -> Self {
        let checks = &plan.cluster.checks;
        let layout = plan.cluster.layout();
        let shared = run.operator_mut().shared.clone();
        let has_script = !layout.hosts_for(Purpose::Script).is_empty();

        let control = run.control_mut();
        control.ends_on_demand = plan.cluster.thorough_reads
            || checks.tasks().next().is_some()
            || checks.final_reads_limit.is_some();
        control.has_own_clients = checks.has_role_for(Purpose::Client);
        control.heals_on_demand = has_script || plan.cluster.is_rehearsal || plan.cluster.is_probe;
        control.held_clients = checks.readiness.as_ref().map(|_| Vec::new());

        let world = run.world_mut();
        world.fault_log = checks.tasks().any(|task| task.reads_run).then(FaultLog::default);
        world.sites.are_literal = plan.cluster.literal_sites;
        if let Some(boot_seed) = plan.cluster.boot_seed {
            world.begin_shared_boot(boot_seed, plan.network.usual);
        }
        for spare in (0..layout.roles.len()).flat_map(|role| layout.topology.spares(role)) {
            world.hold_back(spare);
        }
        for text in &shared.drawn_configs {
            world.log.tell(0, || StoryEvent::Said("config", one_line(text)));
        }

        let mut steps = plan.changes.clone();
        sort::by_key(&mut steps, |step| step.at_ms);
        let mut director = Self {
            plan,
            checks,
            layout,
            shared,
            steps: steps.into(),
            current_step: None,
            start_up: None,
            probe: None,
            is_warm: false,
            tasks: tasks::Tasks::default(),
            final_checks: None,
            waits: Vec::new(),
            requests: Vec::new(),
            ended_sessions: BTreeMap::new(),
            commands: 0,
            script_deadline: has_script.then_some(checks.script_limit),
            polled_events: None,
            wake_at: None,
        };
        director.begin_start_up(run);
        director.prepare(run, 0);
        director.schedule_wake(run);
        director
    }

    /// Prepares the instant `at_us`.
    #[inline]
    pub(super) fn prepare(&mut self, run: &mut NodeRun<'_>, at_us: u64) {
        let is_warm = at_us >= self.plan.cluster.warm_up_ms * 1_000;
        self.shared.link.fault_points.borrow_mut().is_active = is_warm && run.healed_at().is_none();

        if is_warm && self.start_up.is_none() && !std::mem::replace(&mut self.is_warm, true) {
            self.end_warm_up(run);
        }
        if self.is_warm {
            let phase = if run.healed_at().is_none() { Phase::Load } else { Phase::Checks };
            self.shared.link.phase.set(phase);
        }
        if let Some(status) = &self.checks.live_status {
            status.advance(self.shared.link.phase.get().name(), at_us);
        }
    }

    fn end_warm_up(&mut self, run: &mut NodeRun<'_>) {
        let world = run.world_mut();
        if self.plan.cluster.boot_seed.is_some() {
            world.end_shared_boot(self.plan.seed, self.plan.network.usual);
        }
        if self.plan.cluster.settled_disks {
            for volume in world.hosts.nodes().filter_map(|node| world.volume(node)) {
                volume.settle();
            }
        }
        if self.checks.run_settings().watches_sites {
            // A run that heals on demand has no planned end.
            let is_open_ended = self.plan.cluster.is_probe || self.plan.cluster.is_rehearsal;
            let end_us = if is_open_ended { u64::MAX } else { self.plan.heal_at_ms * 1_000 };
            world.watch_sites(Some(end_us));
        }
    }

    /// Does what the latest instant of the run calls for.
    #[inline]
    pub(super) fn direct(&mut self, run: &mut NodeRun<'_>) {
        // A cluster without roles has no clients, scripts or administrative steps of the test's own.
        let is_idle = self.plan.cluster.roles.is_empty()
            && self.checks.readiness.is_none()
            && self.checks.final_reads_limit.is_none();
        if is_idle || run.is_over() {
            return;
        }

        let result = self.try_direct(run);
        if let Some(violation) = run.world().violated.clone().or(result.err()) {
            run.fail(violation);
        }
    }

    fn try_direct(&mut self, run: &mut NodeRun<'_>) -> Result<(), Violation> {
        // A command may cause a step, and that further commands.
        while !self.shared.link.commands.borrow().is_empty() {
            for (host, command) in self.shared.link.commands.take() {
                self.count(host, &command)?;
                self.apply(run, host, command)?;
            }
        }

        self.continue_start_up(run);
        self.poll_conditions(run)?;
        self.begin_due_steps(run)?;
        for (name, node) in std::mem::take(&mut run.world_mut().sites.wanted_actions) {
            self.queue_task(&name, node)?;
        }
        self.continue_tasks(run);
        self.continue_probe(run);
        self.publish_actions(run);
        self.continue_final_checks(run)?;
        self.return_outcomes(run);
        self.check_deadlines(run)?;
        self.schedule_wake(run);
        Ok(())
    }

    /// Counts a command, and fails beyond [`MAX_COMMANDS`].
    fn count(&mut self, host: NodeId, command: &Command) -> Result<(), Violation> {
        self.commands += u64::from(matches!(
            command,
            Command::Acknowledge(_) | Command::Wait(..) | Command::Request(..)
        ));

        let limit = self.checks.scaled(MAX_COMMANDS);
        if self.commands <= limit {
            return Ok(());
        }
        let message = format!(
            "n{host} exceeded {limit} calls of `Control`; look for a loop that never sleeps, or raise `max_steps`"
        );
        Err(Violation::new(RUNAWAY, message))
    }

    fn apply(
        &mut self,
        run: &mut NodeRun<'_>,
        host: NodeId,
        command: Command,
    ) -> Result<(), Violation> {
        match command {
            Command::Complete(request, outcome) => {
                self.ended_sessions.remove(&host);
                run.complete_operation(request as usize, outcome);
            }
            Command::EndSession(result) => _ = self.ended_sessions.insert(host, result),
            Command::Request(node, request, outcome) => {
                self.check_request(node, &request)?;
                let index = run.invoke_extra(node, Call(request));
                self.requests.push(ScriptRequest { host, index, outcome });
            }
            Command::BeginFault(kind) => {
                self.check_fault(host, &kind)?;
                run.begin_open_fault(kind);
            }
            Command::EndFault(kind) => run.end_open_fault(&kind),
            Command::Start(node) => {
                if !self.shared.membership.borrow().allows(&AdminStep::Add(node)) {
                    let message = format!(
                        "n{host} starts n{node}, which is not an unused spare; see `restart`"
                    );
                    return Err(Violation::new(MISUSE, message));
                }
                self.change_by_script(run, &AdminStep::Add(node));
            }
            Command::Stop(node) => self.change_by_script(run, &AdminStep::Fail(node)),
            Command::Wipe(node) => self.change_by_script(run, &AdminStep::Wipe(node)),
            Command::Wait(name, probe) => {
                self.waits.push(Wait { host, name, probe });
                self.polled_events = None;
            }
            Command::EndTask(task, result) => self.end_task(run, task, result)?,
            Command::EndStep(Ok(())) => self.end_step(run),
            Command::EndStep(Err(error)) => {
                if let Some(current) = &mut self.current_step {
                    current.last_error = Some(error);
                }
            }
            Command::EndScript(result) => {
                result.map_err(|error| {
                    Violation::new(SCRIPT, format!("n{host} returned an error: {error}"))
                })?;
                self.script_deadline = None;
                run.world_mut().tally.add_checks(SCRIPT, 1);
                run.heal_now();
            }
            Command::Acknowledge(slot) => {
                slot.set(Some(()));
                wake(run, host);
            }
        }
        Ok(())
    }

    fn check_fault(&self, host: NodeId, kind: &FaultKind) -> Result<(), Violation> {
        let is_gone = |node: &NodeId| !self.shared.membership.borrow().is_member(*node);
        let gone = kind.nodes().into_iter().find(is_gone);
        let Some(node) = gone.filter(|_| matches!(kind, FaultKind::Crash(_))) else {
            return Ok(());
        };

        let message = format!(
            "n{host} crashes or restarts n{node}, which has stopped for good or is an unused spare"
        );
        Err(Violation::new(MISUSE, message))
    }

    fn check_request(&self, node: NodeId, request: &BoxedRequest) -> Result<(), Violation> {
        if self.layout.entry_hosts().contains(&node) && self.checks.spec().accepts(request) {
            return Ok(());
        }
        let message = format!(
            "the script sends {request:?} to n{node}, which does not take the requests of the workload"
        );
        Err(Violation::new(MISUSE, message))
    }

    /// Polls the conditions for which the load and the scripts wait.
    fn poll_conditions(&mut self, run: &mut NodeRun<'_>) -> Result<(), Violation> {
        let is_held = run.control_mut().held_clients.is_some() && self.start_up.is_none();
        if !is_held && self.waits.is_empty() {
            return Ok(());
        }

        // A run with a story has further instants, without events. They must not change its course.
        let events = run.world().log.events();
        if self.polled_events.replace(events) == Some(events) {
            return Ok(());
        }

        let nodes = running_nodes(&run.world().hosts, run.world().at(), |_| true);
        let last = self.checks.progress.last_node();
        let readiness = self.checks.readiness.as_ref().filter(|_| is_held);
        let is_ready = run_check(last, || readiness.is_some_and(|(_, holds)| holds(&nodes)))?;
        let ended: Vec<Wait> = run_check(last, || {
            self.waits.extract_if(.., |wait| (wait.probe)(Nodes(&nodes))).collect()
        })?;

        if is_ready {
            log_line(run, "phase", "the cluster is ready".into());
            let is_in_time = run.healed_at().is_none();
            run.world_mut().tally.add_many(Topic::Event, READY, u64::from(is_in_time));
            run.release_load();
        }
        for wait in ended {
            wake(run, wait.host);
        }
        Ok(())
    }

    /// Hands the outcomes of the operations that have ended to the scripts that wait for them.
    fn return_outcomes(&mut self, run: &mut NodeRun<'_>) {
        for request in std::mem::take(&mut self.requests) {
            let operation = &run.history()[request.index];
            if operation.returned.is_some() {
                request.outcome.set(Some(operation.outcome.clone()));
                wake(run, request.host);
            } else {
                self.requests.push(request);
            }
        }
    }
}

/// Lets a host see what the run has for it.
fn wake(run: &mut NodeRun<'_>, host: NodeId) {
    run.world_mut().fire_now(host, Timer::Wake);
}

/// Adds a line to the log and the story.
fn log_line(run: &mut NodeRun<'_>, label: &'static str, text: String) {
    let world = run.world_mut();
    let at = world.at();
    world.log.record_line(at, &text);
    world.log.tell(at, || StoryEvent::Said(label, text));
}
