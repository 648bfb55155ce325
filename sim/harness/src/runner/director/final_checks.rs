//! The end of a run: the final reads are repeated until they have converged, and each check until it holds.

use std::{collections::VecDeque, time::Duration};

use sim_engine::{check::violation::Violation, record::tally::Tally};

use super::{Director, NodeRun, burst::Burst, tasks::Assignment};
use crate::{
    node::{
        checks::CONFIGURATION,
        task::{TaskKind, TestStage},
    },
    verdict::{check_input::CheckInput, properties::check_history},
};

/// The pause before the first retry. Each further one doubles the time that has passed, because an attempt starts a process.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The least time that one attempt at a check may take.
const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
enum FinalCheck<'a> {
    /// The other nodes get the final reads too.
    OtherNodes,
    /// The history must pass its check within this time.
    Convergence(Duration),
    Task(Assignment<'a>),
}

impl FinalCheck<'_> {
    /// Returns the time for which it is retried.
    fn limit(self) -> Duration {
        match self {
            Self::OtherNodes => Duration::ZERO,
            Self::Convergence(limit) => limit,
            Self::Task(assignment) => match assignment.task.kind {
                TaskKind::Check { within, .. } => within,
                // A test command is only retried if its node has stopped.
                TaskKind::Action { .. } | TaskKind::Test(_) => assignment.task.test_timeout,
            },
        }
    }
}

pub(super) struct FinalChecks<'a> {
    remaining: VecDeque<FinalCheck<'a>>,
    /// The time of the first attempt at the front one.
    since: Duration,
    retry_at: Option<Duration>,
    /// It comes last, so that the checks' input does not have its requests.
    burst: Burst,
}

impl<'a> Director<'a> {
    pub(super) fn retry_at(&self) -> Option<Duration> {
        self.final_checks.as_ref()?.retry_at
    }

    /// Takes the next steps of the final checks, if the run has reached them.
    pub(super) fn continue_final_checks(&mut self, run: &mut NodeRun<'_>) -> Result<(), Violation> {
        let now = run.world().elapsed();

        while run.awaits_end() && self.tasks.is_idle() && self.retry_at().is_none_or(|at| at <= now)
        {
            let mut checks =
                self.final_checks.take().map_or_else(|| self.list_final_checks(now), Ok)?;
            let Some(&check) = checks.remaining.front() else {
                let has_burst = self.plan.cluster.final_burst > 0;
                if !has_burst || self.continue_burst(&mut checks.burst, run)? {
                    run.end_now();
                }
                self.final_checks = Some(checks);
                break;
            };

            let deadline = checks.since + check.limit();
            let is_retry = checks.retry_at.take().is_some();
            match (self.attempt(run, check, is_retry)?, check) {
                (None, _) => {}
                (Some(Ok(())), _) => {
                    checks.remaining.pop_front();
                    checks.since = now;
                }
                (Some(Err(_)), _) if now < deadline => {
                    checks.retry_at =
                        Some(deadline.min(now + MIN_RETRY_DELAY.max(now - checks.since)));
                }
                (Some(Err(error)), FinalCheck::Task(assignment)) => {
                    return Err(self.task_failure(assignment, &error));
                }
                // The check of the history, which ends every run, reports it.
                (Some(Err(_)), FinalCheck::Convergence(_) | FinalCheck::OtherNodes) => {
                    run.end_now()
                }
            }
            self.final_checks = Some(checks);
        }
        Ok(())
    }

    fn list_final_checks(&self, now: Duration) -> Result<FinalChecks<'a>, Violation> {
        let mut tasks = self.assignments(|kind| matches!(kind, TaskKind::Check { .. }));
        tasks.extend(self.final_commands()?);

        let convergence = self.checks.final_reads_limit.map(FinalCheck::Convergence);
        let has_reads =
            !self.checks.every_node_serves && !(self.checks.spec().final_reads)().is_empty();
        let other_nodes =
            (self.plan.cluster.thorough_reads && has_reads).then_some(FinalCheck::OtherNodes);
        let remaining = other_nodes
            .into_iter()
            .chain(convergence)
            .chain(tasks.into_iter().map(FinalCheck::Task))
            .collect();
        Ok(FinalChecks { remaining, since: now, retry_at: None, burst: Burst::default() })
    }

    /// Returns the test commands that end the run. Each may destroy what another needs, so a generated plan chooses one.
    fn final_commands(&self) -> Result<Vec<Assignment<'a>>, Violation> {
        // They may assume that a driver has run.
        if !self.tasks.has_started_driver && self.checks.tasks().any(|task| task.kind.is_driver()) {
            return Ok(Vec::new());
        }

        let mut commands = self.assignments(|kind| kind == TaskKind::Test(TestStage::Eventually));
        commands.extend(self.assignments(|kind| kind == TaskKind::Test(TestStage::Finally)));
        let may_run = |command: &Assignment<'_>| {
            command.task.kind == TaskKind::Test(TestStage::Eventually)
                || !self.tasks.has_interrupted_test
        };

        let chosen = &self.plan.cluster.final_commands;
        if chosen.is_empty() {
            return Ok(commands.into_iter().filter(may_run).collect());
        }

        for name in chosen {
            let is_named = |command: &&Assignment<'_>| {
                let role = self.layout.role_of(command.node);
                role.is_some_and(|role| command.task.qualified_name(&role.name) == *name)
            };
            let Some(command) = commands.iter().find(is_named) else {
                let message = format!(
                    "the scenario ends with {name:?}, but the test has no such `eventually_` or `finally_` command"
                );
                return Err(Violation::new(CONFIGURATION, message));
            };
            if may_run(command) {
                return Ok(vec![*command]);
            }
        }
        Ok(Vec::new())
    }

    /// Returns the result of the latest attempt at a check, or else begins one. The outer error is a mistake in the test.
    fn attempt(
        &mut self,
        run: &mut NodeRun<'_>,
        check: FinalCheck<'a>,
        is_retry: bool,
    ) -> Result<Option<Result<(), String>>, Violation> {
        let assignment = match check {
            FinalCheck::Task(assignment) => assignment,
            FinalCheck::OtherNodes => {
                run.read_at_other_nodes();
                return Ok(Some(Ok(())));
            }
            FinalCheck::Convergence(_) if is_retry => {
                run.repeat_final_reads();
                return Ok(None);
            }
            FinalCheck::Convergence(_) => {
                let result =
                    check_history(&self.plan.cluster, run.history(), &mut Tally::default());
                return Ok(Some(result.map_err(|violation| violation.what)));
            }
        };
        if let Some(result) = self.tasks.final_result.take() {
            return Ok(Some(result));
        }

        let input = self.input_of(assignment, run)?;
        let is_test = matches!(assignment.task.kind, TaskKind::Test(_));
        let timeout = if is_test { check.limit() } else { check.limit().max(MIN_ATTEMPT_TIMEOUT) };
        let has_started = self.start_task(run, assignment, input.into_bytes(), Some(timeout));
        Ok((!has_started).then(|| Err("the node is down".into())))
    }

    fn input_of(&self, assignment: Assignment<'_>, run: &NodeRun<'_>) -> Result<String, Violation> {
        let task = assignment.task;
        let input =
            CheckInput { checks: self.checks, history: run.history(), link: &self.shared.link };
        let Some(log) = run.world().fault_log.as_ref().filter(|_| task.reads_run) else {
            return Ok(input.history_text());
        };

        input.run_text(log, &self.layout.topology.names()).map_err(|cause| {
            Violation::new(CONFIGURATION, format!("the {} cannot start: {cause}", task.label()))
        })
    }
}
