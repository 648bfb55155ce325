//! The end of an instance: its exit, and its core files.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use harness::{
    Spec, Violation,
    guest::{CONFIGURATION, EXIT, Guest as _, Machine},
};
use sim_linux::{
    launch::recipe::Readiness,
    supervision::{CoreFile, Exit},
};

use super::{Instance, restart_count::exhausted};

/// The time after an allowed exit before the program restarts, as a service manager's.
const RESTART_DELAY: Duration = Duration::from_millis(250);
/// The uptime within which an exit counts as a failure to restart, even if the program is ready.
const RECOVERY_TIME: Duration = Duration::from_millis(500);

/// The same for a container, whose entrypoint may take that long to reach its program.
const CONTAINER_RECOVERY_TIME: Duration = Duration::from_secs(5);
/// The delay of a container doubles after each such error, as under Docker, up to this number of times.
const MAX_DOUBLINGS: u32 = 4;

const SIGTERM: i32 = 15;

/// The number of allowed exits before its readiness after which a rehearsal takes a program for broken.
const MAX_FAILED_STARTS: u32 = 10;
/// The same for a container while another node is starting, which it may need. Its delays then add up to over a minute.
const MAX_FAILED_STARTS_BESIDE_OTHERS: u32 = 20;

#[derive(Default)]
struct FailedStarts(AtomicU32);

impl<S: Spec> Instance<S> {
    /// Fails the run for an exit that is neither requested nor allowed, or else schedules the restart.
    pub(super) fn handle_exit(
        &mut self,
        exit: Exit,
        machine: &mut Machine<'_>,
    ) -> Result<(), Violation> {
        let stop_signal = self.recipe.container.as_ref().map_or(SIGTERM, |it| it.stop_signal);
        let is_requested = self.restart_at.is_some()
            && !matches!(exit, Exit::Signal { number, .. } if number != stop_signal);
        if self.recipe.may_finish && !is_requested && exit == Exit::Code(0) {
            self.finish(machine);
            return Ok(());
        }

        if self.is_client() || self.is_unable_to_start(exit, machine) {
            let is_loop = self.recipe.container.is_some() && self.recipe.allows_exit;
            let rule = if is_loop && self.is_ready {
                " at each start"
            } else if is_loop {
                " at each start, before it is ready"
            } else {
                ", but must run until the test ends"
            };
            if is_loop {
                machine.set_failed_restart(None);
            }
            return Err(self.violation(CONFIGURATION, format_args!("{exit}{rule}")));
        }

        let is_failed_restart = self.is_recovering
            && !self.has_settled(machine)
            && !is_requested
            && exit != Exit::Code(0);
        let what =
            if is_failed_restart { self.failed_restart(exit, machine) } else { exit.to_string() };
        if !is_requested && !self.recipe.allows_exit {
            // Allowing the exit would not help a program that cannot restart, and would hide a crash.
            let advice = match self.recipe.container {
                _ if is_failed_restart || matches!(exit, Exit::Signal { .. }) => "",
                Some(_) => ", which `allows_exit` or a compose file's `restart` would allow",
                None => ", which `allows_exit` would allow",
            };
            return Err(self.violation(EXIT, format_args!("{what}{advice}")));
        }

        if let Some(limit) = self.recipe.service.max_restarts.filter(|_| !is_requested)
            && !self.restart_count.allows_another(Duration::ZERO..machine.uptime(), limit)
        {
            return Err(self.violation(EXIT, format_args!("{exit}, {}", exhausted(limit))));
        }

        if !is_requested && exit == Exit::Code(0) {
            machine.not_checked("ends with code 0 by itself, and runs again; `restart = \"never\"` makes a job that runs once");
        }
        machine.set_failed_restart(is_failed_restart.then(|| self.violation(EXIT, &what).what));
        machine.note(what);

        self.kill();
        self.supervisor = None;
        let delay = if is_requested { Duration::ZERO } else { self.restart_delay(exit, machine) };
        self.restart_at = Some(machine.uptime() + delay);
        Ok(())
    }

    /// Describes an exit after a restart, before the program has settled.
    fn failed_restart(&self, exit: Exit, machine: &Machine<'_>) -> String {
        let uptime = machine.uptime();
        match &self.recipe.readiness {
            // A program may log that line only at its first start, and have served since its restart.
            Some(Readiness::Logged(text)) if uptime >= self.recovery_time() => format!(
                "{exit}, {:.1} s after a restart since which it has not logged {text:?}",
                uptime.as_secs_f64()
            ),
            _ => format!("cannot restart: it {exit}"),
        }
    }

    /// Counts an exit in a rehearsal, and returns whether no further start is worth the wait.
    fn is_unable_to_start(&self, exit: Exit, machine: &Machine<'_>) -> bool {
        // A container may seem ready, and then crash at each start.
        let is_container = self.recipe.container.is_some();
        let is_early_crash = is_container
            && self.recipe.allows_exit
            && exit != Exit::Code(0)
            && !self.has_settled(machine);
        if !machine.is_rehearsal() || self.is_ready && !is_early_crash {
            return false;
        }

        let may_lack_another =
            is_container && self.run.stack_start.has_pending_besides(machine.id());
        let limit =
            if may_lack_another { MAX_FAILED_STARTS_BESIDE_OTHERS } else { MAX_FAILED_STARTS };
        let failed_starts = machine.volume().kernel_memory::<FailedStarts>();
        !self.recipe.allows_exit || failed_starts.0.fetch_add(1, Ordering::Relaxed) >= limit
    }

    /// Restarts the node without its program, which has done its work.
    fn finish(&mut self, machine: &mut Machine<'_>) {
        machine.not_checked("ends with code 0 by itself, and so counts as a job that is done");
        machine.note("has exited with code 0, and is done");
        machine.set_failed_restart(None);
        self.run.finished.borrow_mut().insert(machine.id());

        self.kill();
        self.supervisor = None;
        self.restart_at = Some(machine.uptime());
    }

    fn has_settled(&self, machine: &Machine<'_>) -> bool {
        self.is_ready && machine.uptime() >= self.recovery_time()
    }

    fn recovery_time(&self) -> Duration {
        if self.recipe.container.is_some() { CONTAINER_RECOVERY_TIME } else { RECOVERY_TIME }
    }

    fn restart_delay(&self, exit: Exit, machine: &Machine<'_>) -> Duration {
        if self.recipe.container.is_none() {
            return RESTART_DELAY;
        }

        let mut early_errors = self.run.early_errors.borrow_mut();
        let count = early_errors.entry(machine.id()).or_default();
        *count = match exit {
            Exit::Code(0) => 0,
            _ if self.has_settled(machine) => 1,
            _ => *count + 1,
        };
        RESTART_DELAY * (1 << count.saturating_sub(1).min(MAX_DOUBLINGS))
    }

    /// Returns the uptime from which its program counts as running for good. One that has ended with code 0 need not.
    pub(super) fn stable_at(&self, machine: &Machine<'_>) -> Duration {
        let has_succeeded = self.run.early_errors.borrow().get(&machine.id()) == Some(&0);
        if has_succeeded || !self.has_program { Duration::ZERO } else { CONTAINER_RECOVERY_TIME }
    }

    /// Withdraws the report of a failed restart, once this one has succeeded.
    pub(super) fn confirm_recovery(&mut self, machine: &mut Machine<'_>) {
        if self.is_recovering && self.has_settled(machine) {
            self.is_recovering = false;
            machine.set_failed_restart(None);
        }
    }

    pub(super) fn report_cores(&self, files: Vec<Result<CoreFile, String>>) {
        let Some((exports, _)) = &self.cores else { return };
        for file in files {
            exports.add_core(file.map(|file| file.to_string()));
        }
    }
}

/// A run that stops drops its instances as they are, even those of paused nodes.
impl<S: Spec> Drop for Instance<S> {
    fn drop(&mut self) {
        if let Some((exports, prefix)) = &self.cores
            && let Some(supervisor) = &mut self.supervisor
            && exports.are_cores_due()
        {
            let files = supervisor.write_cores(prefix);
            self.report_cores(files);
        }
    }
}
