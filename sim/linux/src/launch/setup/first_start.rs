//! The first start of a container, as its set-up. An entrypoint then creates its database once, and not in each run.
//!
//! The container starts alone, becomes ready, stays so for a while, and gets its stop signal. Its disk is then that of a second
//! `docker compose up`.
//!
//! For a service without a health check, or with dependencies, this is a *trial*. That fails at the first packet to another node, because
//! the disk would then record an outage that the real stack never has.

use std::time::{Duration, Instant};

use harness::guest::{LoneMachine, Machine};
use sim_image::host::executable::CommandLine;

use super::limits::{REAL_TIME_LIMIT, TIME_LIMIT};
use crate::{
    launch::{
        node_command::NodeCommand,
        program_log::ProgramLog,
        recipe::{Readiness, Recipe},
        target::Supervisor,
    },
    supervision::Exit,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// An entrypoint may run a temporary server, which passes a health check. This outlasts one.
const SETTLING_TIME: Duration = Duration::from_secs(5);
/// The time within which a probe must end, and the program after its stop signal.
const STEP_LIMIT: Duration = Duration::from_secs(30);
/// The system calls of an idle server within the settling time. A tick of 10 ms with a few calls takes half of them.
const MAX_IDLE_CALLS: u64 = 5_000;

/// The exit code of a runtime that SIGTERM has ended in good order, such as the JVM.
const TERMINATED: i32 = 143;

pub(super) fn is_trial(recipe: &Recipe) -> bool {
    recipe.may_initialize_once && recipe.setup.is_empty()
}

pub(super) fn keeps_first_start(recipe: &Recipe) -> bool {
    recipe.initializes_once || is_trial(recipe)
}

pub(super) struct FirstStart<'a> {
    pub(super) recipe: &'a Recipe,
    pub(super) host: &'a mut LoneMachine,
    pub(super) supervisor: &'a mut Supervisor,
    /// The node that waits for it, and shows its progress.
    pub(super) node: &'a Machine<'a>,
    pub(super) log: ProgramLog,
    pub(super) began: Instant,
    /// The work of the container since the latest test of its readiness.
    pub(super) calls: u64,
}

impl FirstStart<'_> {
    /// Runs it to its end. An error completes a sentence about the container.
    pub(super) fn run(&mut self) -> Result<(), String> {
        let limit = self.recipe.start_limit.min(TIME_LIMIT - 3 * STEP_LIMIT);
        let mut was_ready = false;
        loop {
            let is_ready = self.is_ready()?;
            if is_ready && was_ready {
                break;
            }
            if !is_ready && self.host.machine().uptime() > limit {
                return Err("does not become ready alone".into());
            }

            was_ready = is_ready;
            self.keep_running(if is_ready { SETTLING_TIME } else { POLL_INTERVAL }, || false)?;
        }

        self.supervisor.terminate();
        match self.run_for(STEP_LIMIT, || false)? {
            Some(Exit::Code(0 | TERMINATED)) => Ok(()),
            Some(exit) => Err(format!("{exit} after its stop signal")),
            None => Err("does not end after its stop signal".into()),
        }
    }

    fn is_ready(&mut self) -> Result<bool, String> {
        match (&self.recipe.readiness, &self.recipe.health) {
            (Some(Readiness::Listening(port)), _) => {
                Ok(self.host.machine().network().is_listening(*port))
            }
            (Some(Readiness::Probe(line)), _) => self.succeeds(line, STEP_LIMIT),
            (_, Some(health)) => self.succeeds(&health.command, health.timeout.min(STEP_LIMIT)),
            _ => {
                // A server may open its port long before it has written its files.
                let is_idle = std::mem::take(&mut self.calls) <= MAX_IDLE_CALLS;
                Ok(is_idle && !self.supervisor.listening_ports().is_empty())
            }
        }
    }

    fn succeeds(&mut self, line: &CommandLine, timeout: Duration) -> Result<bool, String> {
        let mut command = NodeCommand::start(
            line,
            Vec::new(),
            self.recipe,
            &self.host.machine(),
            self.supervisor,
        )?;
        self.keep_running(timeout, || command.exit().is_some())?;

        let has_succeeded = command.exit() == Some(Exit::Code(0));
        command.kill(self.supervisor, &self.host.machine());
        Ok(has_succeeded)
    }

    /// Like [`run_for`](Self::run_for), for a time in which the program must not exit.
    fn keep_running(&mut self, time: Duration, is_done: impl Fn() -> bool) -> Result<(), String> {
        match self.run_for(time, is_done)? {
            Some(exit) => Err(format!("{exit} when it runs alone")),
            None => Ok(()),
        }
    }

    /// Runs the machine for some time, or until a condition holds. Returns the exit of the program, if that comes first.
    fn run_for(
        &mut self,
        time: Duration,
        is_done: impl Fn() -> bool,
    ) -> Result<Option<Exit>, String> {
        let end = self.host.machine().uptime() + time;
        while self.began.elapsed() < REAL_TIME_LIMIT {
            let machine = self.host.machine();
            let uptime = machine.uptime();
            let step = self.supervisor.run(uptime, machine.now(), false);
            self.calls += step.cost;
            let lines = self.log.extend(&step.log, false);
            self.node.show_set_up(1, uptime, lines.last().map(String::as_str));

            if let Some(failure) = step.failure {
                return Err(failure.what);
            }
            if step.exit.is_some() || is_done() || uptime >= end {
                return Ok(step.exit);
            }
            let deadline = step.deadline.map_or(end, |deadline| deadline.min(end));
            self.host.advance(Some(deadline)).map_err(|limit| limit.what)?;
            if is_trial(self.recipe) && self.host.has_addressed_others() {
                return Err("needs another node".into());
            }
        }
        Err(format!("takes more than {REAL_TIME_LIMIT:?} of real time"))
    }
}
