//! The director of a run. After each instant it applies the commands of clients and scripts, takes the administrative steps, and
//! fails the run if one of them does not end.

use std::{collections::VecDeque, rc::Rc, time::Duration};

use super::{
    adapter::{Adapter, Timer, running_nodes},
    boxed_spec::{BoxedRequest, BoxedValue},
    checks::{Checks, run_check},
    context::NodeId,
    layout::Layout,
    link::{AdminTask, Command, Probe, Slot},
    membership::AdminStep,
    role::Purpose,
    scenario::{Call, Plan},
    shared::Shared,
    site::ConfigValue,
    view::Nodes,
};
use crate::{
    check::violation::Violation,
    events::log::Happened,
    input::scenario::{Wanted, Wish as _},
    record::{history::Outcome, tally::Topic},
    run::{LIVENESS, Run},
    util::text::{length, one_line},
    world::MISUSE,
};

/// The property that is violated if a script returns an error, or does not end.
pub(crate) const SCRIPT: &str = "script";
/// The prefix under which a tally counts the administrative steps that have ended.
pub(crate) const ADMIN_STEP: &str = "administrative step ";
/// The event of a run in which the condition of `load_after` has held.
pub(crate) const READY: &str = "the cluster is ready";
/// The time limit for one attempt at an administrative step, as a multiple of the client timeout.
const STEP_TIMEOUTS: u64 = 4;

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
    steps: VecDeque<Wanted<AdminStep>>,
    current_step: Option<CurrentStep>,
    waits: Vec<Wait>,
    requests: Vec<ScriptRequest>,
    /// The time by which the script must end, while it runs.
    script_deadline_us: Option<u64>,
    /// The number of events in the log when the conditions were last polled, unless one has been added since.
    polled_events: Option<u64>,
    /// The time of the latest wake-up that has been scheduled.
    wake_at_us: Option<u64>,
}

impl<'a> Director<'a> {
    /// Takes over a run that has not started.
    pub(super) fn new(plan: &'a Plan, run: &mut NodeRun<'_>) -> Self {
        let checks = &plan.cluster.checks;
        let layout = plan.cluster.layout();
        let shared = run.operator_mut().shared.clone();
        let has_script = !layout.hosts_for(Purpose::Script).is_empty();

        let control = run.control_mut();
        control.has_own_clients = checks.has_role_for(Purpose::Client);
        control.heals_on_demand = has_script;
        control.held_clients = checks.readiness.as_ref().map(|_| Vec::new());

        let world = run.world_mut();
        for spare in (0..layout.roles.len()).flat_map(|role| layout.topology.spares(role)) {
            world.hold_back(spare);
        }
        for text in &shared.drawn_configs {
            world.log.tell(0, || Happened::Said("config", one_line(text)));
        }

        let mut steps = plan.changes.clone();
        steps.sort_by_key(|step| step.at_ms);
        let mut director = Self {
            plan,
            checks,
            layout,
            shared,
            steps: steps.into(),
            current_step: None,
            waits: Vec::new(),
            requests: Vec::new(),
            script_deadline_us: has_script.then_some(checks.script_limit_us),
            polled_events: None,
            wake_at_us: None,
        };
        director.prepare(run, 0);
        director.schedule_wake(run);
        director
    }

    /// Prepares the instant `at_us`.
    #[inline]
    pub(super) fn prepare(&self, run: &NodeRun<'_>, at_us: u64) {
        let is_warm = at_us >= self.plan.cluster.warm_up_ms * 1_000;
        self.shared.link.fault_points.borrow_mut().is_active = is_warm && run.healed_at().is_none();
    }

    /// Does what the latest instant of the run calls for.
    #[inline]
    pub(super) fn direct(&mut self, run: &mut NodeRun<'_>) {
        if self.plan.cluster.roles.is_empty() && self.checks.readiness.is_none() || run.is_over() {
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
                self.apply(run, host, command)?;
            }
        }

        self.poll_conditions(run)?;
        self.begin_due_steps(run)?;
        self.return_outcomes(run);
        self.check_deadlines(run)?;
        self.schedule_wake(run);
        Ok(())
    }

    fn apply(
        &mut self,
        run: &mut NodeRun<'_>,
        host: NodeId,
        command: Command,
    ) -> Result<(), Violation> {
        match command {
            Command::Complete(request, outcome) => {
                run.complete_operation(request as usize, outcome)
            }
            Command::Request(node, request, outcome) => {
                self.check_request(node, &request)?;
                let index = run.invoke_extra(node, Call(request));
                self.requests.push(ScriptRequest { host, index, outcome });
            }
            Command::BeginFault(kind) => run.begin_open_fault(kind),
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
                self.script_deadline_us = None;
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

    fn check_request(&self, node: NodeId, request: &BoxedRequest) -> Result<(), Violation> {
        if self.layout.entry_hosts().contains(&node) && self.checks.spec().accepts(request) {
            return Ok(());
        }
        let message = format!(
            "the script sends {request:?} to n{node}, which does not take the requests of the workload"
        );
        Err(Violation::new(MISUSE, message))
    }

    fn change_by_script(&self, run: &mut NodeRun<'_>, step: &AdminStep) {
        tell(run, SCRIPT, step.to_string());
        self.change_hosts(run, step);
    }

    /// Does the harness's part of a step that precedes the test's.
    fn change_hosts(&self, run: &mut NodeRun<'_>, step: &AdminStep) {
        self.shared.membership.borrow_mut().apply(step);
        match *step {
            AdminStep::Add(node) => run.world_mut().join(node, self.shared.clone(), Vec::new()),
            AdminStep::Fail(node) => run.stop_for_good(node),
            AdminStep::Wipe(node) => run.wipe(node),
            AdminStep::Remove(_) | AdminStep::Custom(..) => {}
        }
    }

    /// Begins the steps that are due, one at a time. Those that have not begun when the faults heal are skipped.
    fn begin_due_steps(&mut self, run: &mut NodeRun<'_>) -> Result<(), Violation> {
        if run.healed_at().is_some() {
            self.steps.clear();
        }
        while self.current_step.is_none()
            && run.control_mut().held_clients.is_none()
            && let Some(Wanted { kind: step, .. }) =
                self.steps.pop_front_if(|it| it.at_ms * 1_000 <= run.world().at())
        {
            if !self.shared.membership.borrow().allows(&step) {
                continue;
            }
            let task = self.task_of(&step)?;
            tell(run, "admin", step.to_string());
            self.change_hosts(run, &step);
            self.current_step = Some(CurrentStep { step, last_error: None });

            let admin = self.layout.hosts_for(Purpose::Admin).start;
            if let Some((task, host)) = task.zip(run.world().hosts.node(admin)) {
                host.link.inbox.borrow_mut().admin_task = Some(task);
                self.shared.is_admin_busy.set(true);
                wake(run, admin);
            } else {
                self.end_step(run);
            }
        }
        Ok(())
    }

    /// Returns the test's part of a step, if it has one.
    fn task_of(&self, step: &AdminStep) -> Result<Option<AdminTask>, Violation> {
        let timeout = Duration::from_micros(STEP_TIMEOUTS * self.plan.cluster.client_timeout_us);
        let task = |handler: &ConfigValue, argument| AdminTask {
            handler: handler.clone(),
            argument,
            timeout,
        };
        let role = step.node().and_then(|node| self.layout.role_of(node));

        let (handler, argument) = match step {
            AdminStep::Add(node) => (role.and_then(|role| role.on_add.as_ref()), *node),
            AdminStep::Remove(node) | AdminStep::Fail(node) => {
                (role.and_then(|role| role.on_remove.as_ref()), *node)
            }
            AdminStep::Wipe(node) => (role.and_then(|role| role.on_wipe.as_ref()), *node),
            AdminStep::Custom(name, choice) => {
                let known = self.checks.admin_steps.iter().find(|(known, _)| known == name);
                let unknown = || {
                    Violation::new(MISUSE, format!("the test has no `admin_step` named {name:?}"))
                };
                (Some(&known.ok_or_else(unknown)?.1), *choice)
            }
        };
        Ok(handler.map(|handler| task(handler, argument)))
    }

    fn end_step(&mut self, run: &mut NodeRun<'_>) {
        let Some(CurrentStep { step, .. }) = self.current_step.take() else { return };
        if self.shared.is_admin_busy.replace(false) {
            tell(run, "admin", format!("done: {step}"));
        }
        run.world_mut().tally.add_checks(format!("{ADMIN_STEP}{}", step.name()), 1);
        if let AdminStep::Remove(node) = step {
            run.stop_for_good(node);
        }
    }

    /// Polls the conditions for which the load and the scripts wait.
    fn poll_conditions(&mut self, run: &mut NodeRun<'_>) -> Result<(), Violation> {
        let is_held = run.control_mut().held_clients.is_some();
        // A run with a story has further instants, without events. They must not change its course.
        let events = run.world().log.events();
        if !is_held && self.waits.is_empty() || self.polled_events.replace(events) == Some(events) {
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
            tell(run, "phase", "the cluster is ready".into());
            let is_in_time = run.healed_at().is_none();
            run.world_mut().tally.add_many(Topic::Event, READY, u64::from(is_in_time));
            run.release_load();
        }
        for wait in ended {
            wake(run, wait.host);
        }
        Ok(())
    }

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

    /// Returns the oldest operation of the test's own clients after healing, with the time by which it must end.
    fn client_deadline(&self, run: &NodeRun<'_>) -> Option<(usize, u64)> {
        let healed_at = run.healed_at().filter(|_| self.checks.has_role_for(Purpose::Client))?;
        let index = run.oldest_pending()?;
        Some((index, healed_at.max(run.history()[index].invoked_us) + self.checks.time_limit_us()))
    }

    fn step_deadline_us(&self, run: &NodeRun<'_>) -> Option<u64> {
        self.current_step.as_ref().and(run.healed_at()).map(|at| at + self.checks.time_limit_us())
    }

    fn check_deadlines(&self, run: &NodeRun<'_>) -> Result<(), Violation> {
        let is_past = |deadline_us: u64| run.world().at() >= deadline_us;
        let limit = || length(self.checks.time_limit_us());

        if let Some((index, _)) = self.client_deadline(run).filter(|(_, at)| is_past(*at)) {
            let operation = &run.history()[index];
            let (node, action) = (operation.node, &operation.action);
            let is_unread = run.world().hosts.node(node).is_some_and(|host| {
                host.link
                    .inbox
                    .borrow()
                    .operations
                    .iter()
                    .any(|(request, _)| *request == index as u64)
            });
            let cause = if is_unread {
                "has not taken it with `next`; look for an await without a timeout before that call"
            } else {
                "has not completed it; look for an await without a timeout, or for retries that never succeed"
            };
            let message = format!(
                "operation {index}, {action:?}, is open after {} without faults: n{node} {cause}",
                limit()
            );
            return Err(Violation::new(LIVENESS, message));
        }

        if let Some(CurrentStep { step, last_error }) = &self.current_step
            && self.step_deadline_us(run).is_some_and(is_past)
        {
            let error = last_error.as_deref().unwrap_or("none");
            let message = format!(
                "the step \"{}\", {step}, has not succeeded {} after healing. Its last error: {error}",
                step.name(),
                limit()
            );
            return Err(Violation::new(LIVENESS, message));
        }

        if let Some(deadline_us) = self.script_deadline_us.filter(|at| is_past(*at)) {
            let cause = self.waits.first().map_or_else(
                || "It waits in its own code; look for an await without a timeout".into(),
                |wait| format!("It waits until {:?}", wait.name),
            );
            let message = format!(
                "the script has not ended after {} (`script_limit`). {cause}",
                length(deadline_us)
            );
            return Err(Violation::new(SCRIPT, message));
        }
        Ok(())
    }

    /// Makes sure that the run has an instant at the next deadline or step, even if the cluster is idle.
    fn schedule_wake(&mut self, run: &mut NodeRun<'_>) {
        let now_us = run.world().at();
        let step_at_us = self.steps.front().map(|step| step.at_ms * 1_000);
        let times = [
            step_at_us.filter(|at| *at > now_us || self.wake_at_us.is_none()),
            self.client_deadline(run).map(|(_, at)| at),
            self.step_deadline_us(run),
            self.script_deadline_us,
        ];

        let Some(next_us) = times.into_iter().flatten().min() else { return };
        if self.wake_at_us.is_none_or(|at| at <= now_us || next_us < at) {
            self.wake_at_us = Some(next_us);
            run.world_mut().wake_operator(next_us.max(now_us));
        }
    }
}

/// Lets a host see what the run has for it.
fn wake(run: &mut NodeRun<'_>, host: NodeId) {
    run.world_mut().fire_now(host, Timer::Wake);
}

/// Adds a line to the log and the story.
fn tell(run: &mut NodeRun<'_>, label: &'static str, text: String) {
    let world = run.world_mut();
    let at = world.at();
    world.log.record_line(at, &text);
    world.log.tell(at, || Happened::Said(label, text));
}
