//! The administrative steps of a run.

use std::time::Duration;

use sim_engine::{
    check::violation::Violation,
    input::scenario::{AdminOperation as _, ScheduledAdminOperation},
    platform::site::ConfigValue,
    record::omission::{AFTER_HEALING, NOT_PERMITTED},
    world::MISUSE,
};

use super::{ADMIN_STEP, CurrentStep, Director, NodeRun, log_line, wake};
use crate::{
    node::{link::AdminTask, membership::AdminStep, role::Purpose},
    verdict::properties::SCRIPT,
};

/// The time limit for one attempt at an administrative step, as a multiple of the client timeout.
const STEP_TIMEOUTS: u64 = 4;

impl Director<'_> {
    pub(super) fn change_by_script(&self, run: &mut NodeRun<'_>, step: &AdminStep) {
        log_line(run, SCRIPT, step.to_string());
        self.change_hosts(run, step);
    }

    /// Does the harness's part of a step that precedes the test's.
    fn change_hosts(&self, run: &mut NodeRun<'_>, step: &AdminStep) {
        self.shared.membership.borrow_mut().apply(step);
        match *step {
            AdminStep::Add(node) => run.world_mut().join(node, self.shared.clone(), Vec::new()),
            AdminStep::Fail(node) => run.stop_for_good(node),
            AdminStep::Wipe(node) => run.wipe(node),
            AdminStep::Remove(_) | AdminStep::Custom(..) | AdminStep::Task(..) => {}
        }
    }

    /// Begins the steps that are due, one at a time. Those that have not begun when the faults heal are skipped.
    pub(super) fn begin_due_steps(&mut self, run: &mut NodeRun<'_>) -> Result<(), Violation> {
        if run.healed_at().is_some() {
            for step in self.steps.drain(..) {
                run.world_mut().omit_step(step.at_ms * 1_000, &step.kind, AFTER_HEALING);
            }
        }

        while self.current_step.is_none()
            && run.control_mut().held_clients.is_none()
            && let Some(ScheduledAdminOperation { kind: step, at_ms }) =
                self.steps.pop_front_if(|it| it.at_ms * 1_000 <= run.world().at())
        {
            if let AdminStep::Task(name, node) = &step {
                self.queue_task(name, *node)?;
                continue;
            }
            if !self.shared.membership.borrow().allows(&step) {
                let text = format!("skipped, because the roles do not allow it now: {step}");
                log_line(run, "admin", text);
                run.world_mut().omit_step(at_ms * 1_000, &step, NOT_PERMITTED);
                continue;
            }

            let task = self.task_of(&step)?;
            log_line(run, "admin", step.to_string());
            self.change_hosts(run, &step);
            self.current_step = Some(CurrentStep { step, last_error: None });

            // The step ends when the test's code reports success, or at once if the test has none for it.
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
            AdminStep::Task(_, node) => (None, *node),
            AdminStep::Custom(name, choice) => {
                let known = self.checks.admin_steps.iter().find(|(known, _)| known == name);
                let Some((_, handler)) = known else {
                    let message = format!("the test has no `admin_step` named {name:?}");
                    return Err(Violation::new(MISUSE, message));
                };
                (Some(handler), *choice)
            }
        };
        Ok(handler.map(|handler| task(handler, argument)))
    }

    pub(super) fn end_step(&mut self, run: &mut NodeRun<'_>) {
        let Some(CurrentStep { step, .. }) = self.current_step.take() else { return };
        if self.shared.is_admin_busy.replace(false) {
            log_line(run, "admin", format!("done: {step}"));
        }

        run.world_mut().tally.add_checks(format!("{ADMIN_STEP}{}", step.name()), 1);
        if let AdminStep::Remove(node) = step {
            run.stop_for_good(node);
        }
    }
}
