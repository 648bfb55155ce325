//! The times by which clients, administrative steps and scripts must end.

use super::{CurrentStep, Director, NodeRun, SCRIPT};
use crate::{check::violation::Violation, node::role::Purpose, run::LIVENESS, util::text::length};

impl Director<'_> {
    /// Returns the oldest operation of the test's own clients after healing, with the time by which it must end.
    fn client_deadline(&self, run: &NodeRun<'_>) -> Option<(usize, u64)> {
        let healed_at = run.healed_at().filter(|_| self.checks.has_role_for(Purpose::Client))?;
        let index = run.oldest_pending()?;
        Some((index, healed_at.max(run.history()[index].invoked_us) + self.checks.time_limit_us()))
    }

    fn step_deadline_us(&self, run: &NodeRun<'_>) -> Option<u64> {
        self.current_step.as_ref().and(run.healed_at()).map(|at| at + self.checks.time_limit_us())
    }

    /// Fails if a client's operation, the current administrative step or the script has run past its deadline.
    pub(super) fn check_deadlines(&self, run: &NodeRun<'_>) -> Result<(), Violation> {
        let is_past = |deadline_us: u64| run.world().at() >= deadline_us;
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
    pub(super) fn schedule_wake(&mut self, run: &mut NodeRun<'_>) {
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
