//! The command of a service that is the test. It runs once at the end of each run, and of the rehearsal.
//!
//! End-to-end tests do not retry, so they never meet a fault. They do not run before the faults either, because many expect a
//! database without the rows of an earlier run.

use std::time::Duration;

use harness::Violation;
use sim_linux::{launch::node_command::NodeCommand, supervision::Exit};

use super::shell::Shell;

/// The pause before the first attempt, in which a service without a health check can restart and reconnect.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
/// The pause before the second. Together they give the services as long to recover as a check does by default.
const SECOND_PAUSE: Duration = Duration::from_secs(25);

const PASSES_LATE: &str =
    "fails at first after the faults of some runs, and passes when it is repeated";

pub(super) struct ServiceTest {
    /// The uptime at which the next attempt starts.
    start_at: Duration,
    command: Option<NodeCommand>,
    first_error: Option<String>,
}

impl ServiceTest {
    pub(super) fn new(shell: &Shell<'_, '_>) -> Self {
        let pause = if shell.machine.is_rehearsal() { Duration::ZERO } else { FIRST_PAUSE };
        Self { start_at: shell.machine.uptime() + pause, command: None, first_error: None }
    }

    /// Returns the result, once there is one.
    pub(super) fn poll(
        &mut self,
        shell: &mut Shell<'_, '_>,
    ) -> Result<Option<Result<(), String>>, Violation> {
        let Some(command) = &mut self.command else {
            self.start_if_due(shell)?;
            return Ok(None);
        };
        let Some(exit) = shell.poll(command)? else { return Ok(None) };

        if exit == Exit::Code(0) {
            if self.first_error.is_some() {
                shell.machine.not_checked(PASSES_LATE);
            }
            return Ok(Some(Ok(())));
        }

        let error = format!("{exit}. {}", command.log.ending());
        if self.first_error.is_some() || shell.machine.is_rehearsal() {
            return Ok(Some(Err(self.describe(&error))));
        }

        self.first_error = Some(error);
        self.command = None;
        self.start_at = shell.machine.uptime() + SECOND_PAUSE;
        shell.wake_at(self.start_at);
        Ok(None)
    }

    fn start_if_due(&mut self, shell: &mut Shell<'_, '_>) -> Result<(), Violation> {
        if shell.machine.uptime() < self.start_at {
            shell.wake_at(self.start_at);
            return Ok(());
        }

        let line = shell.recipe.service.test.as_ref().expect("its role has resolved it");
        self.command = Some(shell.start("the test", line, Vec::new())?);
        Ok(())
    }

    /// Ends it at its time limit, and returns the error.
    pub(super) fn cancel(mut self, shell: &mut Shell<'_, '_>) -> String {
        let mut error = String::from(
            "has not ended in time; give it longer with `test_timeout` in a [[role]] of its name",
        );
        if let Some(command) = &mut self.command {
            shell.kill(command);
            error += &format!(". {}", command.log.ending());
        }
        self.describe(&error)
    }

    /// Describes the failure. The first attempt has the cause, and the second may only trip over what that has left.
    fn describe(&self, last_error: &str) -> String {
        match &self.first_error {
            None => format!("the service {last_error}"),
            Some(first) if first == last_error => format!("the service fails twice: it {first}"),
            Some(first) => format!("the service {first}\nWhen repeated, it {last_error}"),
        }
    }
}
