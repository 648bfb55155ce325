//! The readiness of an instance, for which a run's requests and faults wait.

use std::time::Duration;

use harness::{Spec, Violation, guest::CONFIGURATION};

use super::{Instance, shell::Shell};
use crate::{
    host::executable::CommandLine,
    launch::recipe::{Readiness, Recipe},
    supervision::Exit,
};

/// How often a node polls whether another has announced the end of the set-up, and the least time for which it does.
const SET_UP_POLL: Duration = Duration::from_millis(100);
const MIN_SET_UP_LIMIT: Duration = Duration::from_secs(120);

impl<S: Spec> Instance<S> {
    /// Updates the readiness. A rehearsal, and a job in any run, fail if it takes too long.
    pub(super) fn check_readiness(&mut self, shell: &mut Shell<'_, '_>) -> Result<(), Violation> {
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
            _ => {
                self.is_ready = self.is_set_up(shell)?;
                return Ok(());
            }
        };

        if !is_job && !shell.machine.is_rehearsal() {
            return Ok(());
        }
        if shell.machine.uptime() < *start_limit {
            shell.wake_at(*start_limit);
            return Ok(());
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

    fn has_job_succeeded(
        &mut self,
        line: &CommandLine,
        is_retried: bool,
        shell: &mut Shell<'_, '_>,
    ) -> Result<bool, Violation> {
        match self.start_command.advance("the job", line, None, shell)? {
            Some(Exit::Code(0)) => Ok(true),
            Some(exit) if !is_retried => {
                let ending = self.start_command.ending(shell);
                Err(shell.mistake("the job", &format!("{exit}. {ending}")))
            }
            _ => Ok(false),
        }
    }

    fn is_healthy(&mut self, shell: &mut Shell<'_, '_>) -> Result<bool, Violation> {
        let Some(health) = &shell.recipe.health else { return Ok(true) };
        if !self.has_been_healthy {
            let timeout = Some(health.timeout);
            let exit =
                self.start_command.advance("the health check", &health.command, timeout, shell)?;
            self.has_been_healthy = exit == Some(Exit::Code(0));
        }
        Ok(self.has_been_healthy)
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
