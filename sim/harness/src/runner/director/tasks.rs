//! The tasks that are running, and the planned ones that wait for their turn.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use sim_engine::{
    check::violation::Violation,
    platform::topology::NodeId,
    record::omission::NODE_DOWN,
    story::{COMMAND, COMMAND_RESULT},
    world::site_state::Occasion,
};

use super::{Director, NodeRun, log_line, wake};
use crate::{
    node::{
        checks::{CONFIGURATION, own_property},
        membership::AdminStep,
        task::{Instruction, Task, TaskId, TaskKind},
    },
    verdict::{escapes::NOT_CHECKED, outcomes},
};

/// The maximum number of tasks that run on a node at once.
const MAX_RUNNING: usize = 8;

/// A task, with the node on which it runs.
#[derive(Clone, Copy)]
pub(super) struct Assignment<'a> {
    pub(super) task: &'a Task,
    pub(super) node: NodeId,
}

impl Assignment<'_> {
    /// Records that a planned task does not start.
    fn omit(self, run: &mut NodeRun<'_>, reason: &'static str) {
        let at_us = run.world().at();
        let step = AdminStep::Task(self.task.name.clone(), self.node);
        run.world_mut().omit_step(at_us, &step, reason);
    }
}

struct Execution<'a> {
    assignment: Assignment<'a>,
    /// The number of the node's starts. A further one has ended the task.
    starts: u32,
    deadline: Option<Duration>,
    is_canceled: bool,
}

#[derive(Default)]
pub(super) struct Tasks<'a> {
    queued: VecDeque<Assignment<'a>>,
    running: BTreeMap<TaskId, Execution<'a>>,
    last_id: TaskId,
    pub(super) has_started_driver: bool,
    /// Whether a fault or the end of the load has cut a test command short.
    pub(super) has_interrupted_test: bool,
    /// The result of the latest of the final checks, until it is taken.
    pub(super) final_result: Option<Result<(), String>>,
}

impl Tasks<'_> {
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    fn has_running_test(&self) -> bool {
        let is_test = |task: &Task| matches!(task.kind, TaskKind::Test(_));
        self.running.values().any(|it| !it.is_canceled && is_test(it.assignment.task))
    }

    /// Returns whether the running tasks allow another to start.
    fn admits(&self, Assignment { task, node }: Assignment<'_>) -> bool {
        let running = || self.running.values().map(|it| it.assignment);
        let conflicts = |other: Assignment<'_>| match (task.kind, other.task.kind) {
            (TaskKind::Action { .. }, _) => other.node == node && other.task.name == task.name,
            (one, other) => {
                one.is_driver() && other.is_driver() && (one.is_exclusive() || other.is_exclusive())
            }
        };
        running().filter(|other| other.node == node).count() < MAX_RUNNING
            && !running().any(conflicts)
    }
}

impl<'a> Director<'a> {
    /// Returns the tasks of some kinds, on the first member of their roles, or on each if they ask for that.
    pub(super) fn assignments(&self, is_wanted: impl Fn(TaskKind) -> bool) -> Vec<Assignment<'a>> {
        let membership = self.shared.membership.borrow();
        let mut assignments = Vec::new();

        for (index, role) in self.layout.roles.iter().enumerate() {
            for task in role.duties.tasks.iter().filter(|task| is_wanted(task.kind)) {
                let is_for_each = matches!(task.kind, TaskKind::Check { on_each_node: true, .. });
                let members =
                    self.layout.topology.hosts(index).filter(|node| membership.is_member(*node));
                let nodes = members.take(if is_for_each { usize::MAX } else { 1 });
                assignments.extend(nodes.map(|node| Assignment { task, node }));
            }
        }
        assignments
    }

    /// Queues a task that the plan names.
    pub(super) fn queue_task(&mut self, name: &str, node: NodeId) -> Result<(), Violation> {
        let roles = self.layout.roles;
        let task =
            self.layout.topology.role_of(node).and_then(|role| roles[role].duties.task(name));
        let Some(task) = task.filter(|task| task.kind.is_planned()) else {
            let message = format!(
                "the scenario runs {name:?} on n{node}, which has no such action or test command"
            );
            return Err(Violation::new(CONFIGURATION, message));
        };

        self.tasks.queued.push_back(Assignment { task, node });
        Ok(())
    }

    /// Starts a task, and returns false if its node is down.
    pub(super) fn start_task(
        &mut self,
        run: &mut NodeRun<'_>,
        assignment: Assignment<'a>,
        input: Vec<u8>,
        timeout: Option<Duration>,
    ) -> bool {
        let Assignment { task, node } = assignment;
        let hosts = &run.world().hosts;
        let Some((machine, host)) = hosts.get(node).zip(hosts.node(node)) else { return false };

        self.tasks.has_started_driver |= task.kind.is_driver();
        self.tasks.last_id += 1;
        let id = self.tasks.last_id;
        let instruction = Instruction::Start { id, name: task.name.clone(), input };
        host.link.inbox.borrow_mut().instructions.push_back(instruction);

        let deadline = timeout.map(|timeout| run.world().elapsed() + timeout);
        self.tasks.running.insert(
            id,
            Execution { assignment, starts: machine.starts, deadline, is_canceled: false },
        );
        if !matches!(task.kind, TaskKind::Check { .. }) {
            log_line(run, COMMAND, format!("n{node} starts the {}", task.label()));
        }
        wake(run, node);
        true
    }

    /// Ends the tasks that have lost their node or their time, and starts those whose turn it is.
    pub(super) fn continue_tasks(&mut self, run: &mut NodeRun<'_>) {
        if self.tasks.is_idle() && self.tasks.queued.is_empty() {
            self.shared.has_running_tasks.set(false);
            return;
        }

        self.drop_lost_tasks(run);
        self.cancel_overdue_tasks(run);

        // As with requests, those that have not begun when the faults heal are skipped.
        if run.healed_at().is_some() {
            for assignment in self.tasks.queued.drain(..) {
                assignment.omit(run, "it still waits for another task when the faults heal");
            }
        }

        // A driver does not overtake another, or a serial one might wait forever.
        let mut has_waiting_driver = false;
        for assignment in std::mem::take(&mut self.tasks.queued) {
            let is_driver = assignment.task.kind.is_driver();
            if self.tasks.admits(assignment) && !(is_driver && has_waiting_driver) {
                if !self.start_task(run, assignment, Vec::new(), None) {
                    assignment.omit(run, NODE_DOWN);
                }
            } else {
                has_waiting_driver |= is_driver;
                self.tasks.queued.push_back(assignment);
            }
        }
        self.shared.has_running_tasks.set(!self.tasks.is_idle());

        // A test command has a time limit of its own, which may be longer than the cluster's.
        if self.tasks.has_running_test() {
            run.control_mut().busy_at_us = run.world().at();
        }
    }

    /// Lets the world know which nodes run an action, so that it can distinguish the sites of that from those of the load.
    pub(super) fn publish_actions(&self, run: &mut NodeRun<'_>) {
        let assignments = self.tasks.running.values().map(|execution| execution.assignment);
        run.world_mut().sites.running_actions = assignments
            .filter_map(|assignment| Some((assignment.node, self.occasion_of(assignment)?)))
            .collect();
    }

    /// Returns the occasion that a task brings about, if it is an action.
    pub(super) fn occasion_of(
        &self,
        Assignment { task, node }: Assignment<'_>,
    ) -> Option<Occasion> {
        let role = self.layout.topology.role_of(node)?;
        let tasks = &self.layout.roles[role].duties.tasks;
        let index = tasks.iter().position(|other| other.name == task.name)?;
        matches!(task.kind, TaskKind::Action { .. })
            .then_some(Occasion::Action { role, task: index })
    }

    fn drop_lost_tasks(&mut self, run: &mut NodeRun<'_>) {
        let is_lost = |_: &TaskId, execution: &mut Execution<'_>| {
            let machine = run.world().hosts.get(execution.assignment.node);
            machine.is_none_or(|it| it.node.is_none() || it.starts != execution.starts)
        };

        for (_, execution) in Vec::from_iter(self.tasks.running.extract_if(.., is_lost)) {
            let task = execution.assignment.task;
            self.tasks.has_interrupted_test |= matches!(task.kind, TaskKind::Test(_));
            self.record_result(run, execution.assignment, &Err("its node has stopped".into()));
        }
    }

    fn cancel_overdue_tasks(&mut self, run: &mut NodeRun<'_>) {
        // A planned task has no limit while faults may delay it.
        let healed_at = run.healed_at().map(Duration::from_micros);
        let liveness_limit = Duration::from_micros(self.checks.time_limit_us());

        for (id, execution) in self.tasks.running.iter_mut().filter(|(_, it)| !it.is_canceled) {
            let Assignment { task, node } = execution.assignment;
            let is_awaited =
                self.plan.cluster.awaits_tests && matches!(task.kind, TaskKind::Test(_));
            let limit =
                if is_awaited { task.test_timeout.max(liveness_limit) } else { liveness_limit };
            execution.deadline = execution.deadline.or(healed_at.map(|at| at + limit));

            if execution.deadline.is_some_and(|at| at <= run.world().elapsed())
                && let Some(host) = run.world().hosts.node(node)
            {
                execution.is_canceled = true;
                host.link.inbox.borrow_mut().instructions.push_back(Instruction::Cancel(*id));
                wake(run, node);
            }
        }
    }

    pub(super) fn task_deadline(&self) -> Option<Duration> {
        self.tasks.running.values().filter(|it| !it.is_canceled).filter_map(|it| it.deadline).min()
    }

    /// Takes a node's report. The failure of a test command fails the run.
    pub(super) fn end_task(
        &mut self,
        run: &mut NodeRun<'_>,
        id: TaskId,
        result: Result<(), String>,
    ) -> Result<(), Violation> {
        let Some(Execution { assignment, is_canceled, .. }) = self.tasks.running.remove(&id) else {
            return Ok(());
        };
        self.record_result(run, assignment, &result);

        let kind = assignment.task.kind;
        let (TaskKind::Test(_), Err(error)) = (kind, result) else { return Ok(()) };

        // A driver may run until it is stopped.
        if is_canceled && kind.is_planned() {
            let gap = format!(
                "{NOT_CHECKED}whether the {} hangs: some runs killed it after healing, and so skipped any `finally_` command",
                assignment.task.label()
            );
            run.world_mut().tally.add_checks(gap, 1);
            self.tasks.has_interrupted_test = true;
            return Ok(());
        }
        Err(self.task_failure(assignment, &error))
    }

    fn record_result(
        &mut self,
        run: &mut NodeRun<'_>,
        Assignment { task, node }: Assignment<'_>,
        result: &Result<(), String>,
    ) {
        // A check counts once, when it holds.
        if result.is_ok() || task.kind.is_planned() {
            let verb = if result.is_ok() { "succeeds" } else { "fails" };
            log_line(run, COMMAND_RESULT, format!("the {} {verb} on n{node}", task.label()));

            let error = result.as_ref().err().map(String::as_str);
            outcomes::count(&task.label(), error, &mut run.world_mut().tally);
        }
        if self.final_checks.is_some() {
            self.tasks.final_result = Some(result.clone());
        }
    }

    /// Returns the violation of a task's own property. In a rehearsal that is a mistake in the test.
    pub(super) fn task_failure(
        &self,
        Assignment { task, node }: Assignment<'_>,
        error: &str,
    ) -> Violation {
        if self.plan.cluster.is_rehearsal {
            let message = format!(
                "the {} fails on n{node} without any fault or request: {error}",
                task.label()
            );
            return Violation::new(CONFIGURATION, message);
        }
        Violation::new(own_property(&task.name), format!("on n{node}: {error}"))
    }
}
