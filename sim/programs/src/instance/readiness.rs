//! The readiness of an instance, for which a run's requests and faults wait.

use std::time::Duration;

use harness::{
    Spec, Violation,
    guest::{CONFIGURATION, Machine},
};
use sim_image::host::executable::CommandLine;
use sim_linux::{
    launch::{
        recipe::{Readiness, Recipe},
        service::DeclaredPorts,
    },
    supervision::{Exit, Step},
};

use super::{Instance, restart_count::exhausted, shell::Shell};

/// How often a node polls whether another has announced the end of the set-up, and the least time for which it does.
const SET_UP_POLL: Duration = Duration::from_millis(100);
const MIN_SET_UP_LIMIT: Duration = Duration::from_secs(120);

impl<S: Spec> Instance<S> {
    /// Lets the other nodes know of a step that precedes its readiness. A rehearsal fails if its workers keep crashing.
    pub(super) fn watch_start(
        &mut self,
        step: &Step,
        machine: &Machine<'_>,
    ) -> Result<(), Violation> {
        if self.has_started || !machine.is_starting() {
            return Ok(());
        }
        let stack = &self.run.stack_start;
        self.service_start.count_calls(step.cost, machine.uptime(), stack);

        let Recipe { readiness, service, .. } = &*self.recipe;
        let has_ports = service.ports.as_ref().is_some_and(|ports| *ports != DeclaredPorts::None);
        let has_crashed = self.run.early_errors.borrow().contains_key(&machine.id());
        stack.set_pending(machine.id(), (readiness.is_some() || has_ports) && !has_crashed);

        let is_watched = machine.is_rehearsal() && service.ports.is_some() && self.has_program;
        if is_watched && self.service_start.is_crash_loop(step, machine.id(), stack) {
            let what = "keeps starting processes that fail, and does not become ready";
            return Err(self.violation(CONFIGURATION, what));
        }
        Ok(())
    }

    /// Runs its hooks, and updates the readiness.
    pub(super) fn check_readiness(&mut self, shell: &mut Shell<'_, '_>) -> Result<(), Violation> {
        if let Some(hooks) = &mut self.hooks
            && hooks.advance(shell)?
        {
            self.hooks = None;
        }

        self.has_started = self.has_started || self.shows_sign(shell)?;
        if self.has_started && self.hooks.is_none() {
            self.run.stack_start.set_pending(shell.machine.id(), false);
            self.is_ready = self.is_set_up(shell)?;
        }
        Ok(())
    }

    /// Returns whether it shows its sign of readiness. A rehearsal, and a job in any run, fail if that takes too long.
    fn shows_sign(&mut self, shell: &mut Shell<'_, '_>) -> Result<bool, Violation> {
        let Recipe { readiness, start_limit, .. } = shell.recipe;
        let is_job = matches!(readiness, Some(Readiness::Job { .. }));

        let awaited = match readiness {
            Some(Readiness::Listening(port)) if !shell.machine.network().is_listening(*port) => {
                format!(
                    "does not listen on port {port} (its ports are {:?})",
                    shell.supervisor.listening_ports()
                )
            }
            Some(Readiness::Logged(text)) => format!("has not logged {text:?}"),
            Some(Readiness::Announced) => "has not called its SDK's `setup_complete`".into(),
            Some(Readiness::Probe(line))
                if shell.machine.is_starting()
                    && self.start_command.advance("`ready.command`", line, None, shell)?
                        != Some(Exit::Code(0)) =>
            {
                "does not pass its `ready.command`".into()
            }
            Some(Readiness::Healthy)
                if shell.machine.is_starting() && !self.is_healthy(shell)? =>
            {
                "does not pass its health check".into()
            }
            Some(Readiness::Job { command, is_retried })
                if !self.has_job_succeeded(command, *is_retried, shell)? =>
            {
                "has not succeeded".into()
            }
            Some(_) => return Ok(true),
            None => return Ok(self.listens_or_idles(shell)),
        };

        if !is_job && !shell.machine.is_rehearsal() {
            return Ok(false);
        }
        if shell.machine.uptime() < *start_limit {
            shell.wake_at(*start_limit);
            return Ok(false);
        }

        let is_health = matches!(readiness, Some(Readiness::Healthy));
        let remedy = match shell.recipe.container {
            _ if is_health => "correct it, or give it longer with `start_period` or `ready.within`",
            Some(_) => {
                "correct its command, or give it longer with `ready.within` in a [[role]] of its name"
            }
            None => "correct its command, or give it longer with `ready.within`",
        };
        let what = format!("{awaited} after {start_limit:?} of simulated time; {remedy}");
        let ending = self.start_command.ending(shell);
        if is_job {
            return Err(shell.mistake("the job", &format!("{what}. {ending}")));
        }

        let probe = if is_health { "The health check" } else { "`ready.command`" };
        let mut violation = self.violation(CONFIGURATION, what);
        violation
            .what
            .extend((!ending.is_empty()).then(|| format!("\n{probe} has failed. {ending}")));
        Err(violation)
    }

    /// Returns whether a program without a sign of readiness has started. Only that of a service takes any time.
    fn listens_or_idles(&mut self, shell: &mut Shell<'_, '_>) -> bool {
        let Some(ports) = &shell.recipe.service.ports else { return true };

        // One that has ended with code 0 may never run for long enough.
        let has_succeeded = shell.stable_at.is_zero();
        // A further wait would skip the plan's faults. Saved scenarios have warm-ups that do not allow for any.
        let has_warmed_up = !shell.machine.is_rehearsal() && shell.machine.may_have_faults();

        !shell.machine.is_starting()
            || has_succeeded
            || has_warmed_up
            || self.service_start.has_ended(ports, &self.run.stack_start, shell)
    }

    fn has_job_succeeded(
        &mut self,
        line: &CommandLine,
        is_retried: bool,
        shell: &mut Shell<'_, '_>,
    ) -> Result<bool, Violation> {
        let Some(exit) = self.start_command.advance("the job", line, None, shell)? else {
            return Ok(false);
        };

        let attempt = self.start_command.began..shell.machine.uptime();
        let what = match shell.recipe.service.max_restarts {
            _ if exit == Exit::Code(0) => return Ok(true),
            _ if !is_retried => exit.to_string(),
            Some(limit) if !self.restart_count.allows_another(attempt, limit) => {
                format!("{exit}, {}", exhausted(limit))
            }
            _ => return Ok(false),
        };
        let ending = self.start_command.ending(shell);
        Err(shell.mistake("the job", &format!("{what}. {ending}")))
    }

    fn is_healthy(&mut self, shell: &mut Shell<'_, '_>) -> Result<bool, Violation> {
        let Some(health) = &shell.recipe.health else { return Ok(true) };
        let timeout = Some(health.timeout);
        let exit =
            self.start_command.advance("the health check", &health.command, timeout, shell)?;
        Ok(exit == Some(Exit::Code(0)))
    }

    /// Returns whether the set-up of the cluster is complete, or no longer awaited.
    fn is_set_up(&self, shell: &mut Shell<'_, '_>) -> Result<bool, Violation> {
        if !shell.recipe.awaits_set_up || !shell.machine.is_starting() || self.run.is_set_up.get() {
            return Ok(true);
        }

        let uptime = shell.machine.uptime();
        let limit = shell.recipe.start_limit.max(MIN_SET_UP_LIMIT);
        if shell.machine.is_rehearsal() && uptime >= limit {
            let what = format!(
                "no service has announced `setup_complete` within {limit:?} of simulated time. If none does, set \
                 `setup_complete = false`"
            );
            return Err(Violation::new(CONFIGURATION, what));
        }
        shell.wake_at(uptime + SET_UP_POLL);
        Ok(false)
    }
}
