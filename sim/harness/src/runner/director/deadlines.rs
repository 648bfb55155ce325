//! The times by which clients, administrative steps and scripts must end.

use std::time::Duration;

use sim_engine::{check::violation::Violation, run::LIVENESS, util::text::length};

use super::{CurrentStep, Director, NodeRun};
use crate::{
    node::{checks::micros, role::Purpose},
    verdict::properties::SCRIPT,
};

impl Director<'_> {
    /// Returns the oldest operation of the test's own clients after healing, with the time by which it must end.
    fn client_deadline(&self, run: &NodeRun<'_>) -> Option<(usize, Duration)> {
        let healed_at = run.healed_at().filter(|_| self.checks.has_role_for(Purpose::Client))?;
        let index = run.oldest_pending()?;
        let start_us = healed_at.max(run.history()[index].invoked_us);
        Some((index, Duration::from_micros(start_us + self.checks.time_limit_us())))
    }

    fn step_deadline(&self, run: &NodeRun<'_>) -> Option<Duration> {
        let healed_at = self.current_step.as_ref().and(run.healed_at())?;
        Some(Duration::from_micros(healed_at + self.checks.time_limit_us()))
    }

    /// Fails if a client's operation, the current administrative step or the script has run past its deadline.
    pub(super) fn check_deadlines(&self, run: &NodeRun<'_>) -> Result<(), Violation> {
        let is_past = |deadline: Duration| run.world().elapsed() >= deadline;
        let limit = || length(self.checks.time_limit_us());

        if let Some((index, _)) = self.client_deadline(run).filter(|(_, at)| is_past(*at)) {
            let operation = &run.history()[index];
            let node = operation.node;
            let action = &operation.action;
            let is_unread = run.world().hosts.node(node).is_some_and(|host| {
                let inbox = host.link.inbox.borrow();
                inbox.operations.iter().any(|(request, _)| *request == index as u64)
            });

            let cause = match self.ended_sessions.get(&node) {
                _ if !is_unread => "has not completed it; look for an await without a timeout, or for retries that never succeed".into(),
                Some(Err(error)) => format!("has returned before taking it, with the error: {error}"),
                Some(Ok(())) => "has returned before taking it; call `next` in a loop".into(),
                None => "has not taken it with `next`; look for an await without a timeout before that call".into(),
            };
            let message = format!(
                "operation {index}, {action:?}, is open after {} without faults: n{node} {cause}",
                limit()
            );
            return Err(Violation::new(LIVENESS, message));
        }

        if let Some(CurrentStep { step, last_error }) = &self.current_step
            && self.step_deadline(run).is_some_and(is_past)
        {
            let error = last_error.as_deref().unwrap_or("none");
            let message = format!(
                "the step \"{}\", {step}, has not succeeded {} after healing. Its last error: {error}",
                step.name(),
                limit()
            );
            return Err(Violation::new(LIVENESS, message));
        }

        if let Some(deadline) = self.script_deadline.filter(|at| is_past(*at)) {
            let cause = self.waits.first().map_or_else(
                || "It waits in its own code; look for an await without a timeout".into(),
                |wait| format!("It waits until {:?}", wait.name),
            );
            let message = format!(
                "the script has not ended after {} (`script_limit`). {cause}",
                length(micros(deadline))
            );
            return Err(Violation::new(SCRIPT, message));
        }
        Ok(())
    }

    /// Makes sure that the run has an instant at the next deadline or step, even if the cluster is idle.
    pub(super) fn schedule_wake(&mut self, run: &mut NodeRun<'_>) {
        let now = run.world().elapsed();
        let step_at = self.steps.front().map(|step| Duration::from_millis(step.at_ms));
        let times = [
            step_at.filter(|at| *at > now || self.wake_at.is_none()),
            self.client_deadline(run).map(|(_, at)| at),
            self.step_deadline(run),
            self.script_deadline,
            self.task_deadline(),
            self.retry_at(),
            self.probe_at(),
        ];

        let Some(next) = times.into_iter().flatten().min() else { return };
        if self.wake_at.is_none_or(|at| at <= now || next < at) {
            self.wake_at = Some(next);
            run.world_mut().wake_operator(micros(next.max(now)));
        }
    }
}
