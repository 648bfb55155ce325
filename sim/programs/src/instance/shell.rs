//! The means by which the parts of an instance run commands, during one step.

use std::time::Duration;

use harness::{
    Violation,
    guest::{CONFIGURATION, Machine},
};
use sim_image::host::executable::CommandLine;
use sim_linux::{
    launch::{node_command::NodeCommand, recipe::Recipe, service::Hook, target::Supervisor},
    supervision::Exit,
};

/// The property that a forbidden line of a log violates.
const FORBIDDEN_LOG: &str = "forbidden log";

pub(super) struct Shell<'a, 'b> {
    pub(super) node: &'a str,
    pub(super) recipe: &'a Recipe,
    pub(super) machine: &'a mut Machine<'b>,
    pub(super) supervisor: &'a mut Supervisor,
    /// The uptime from which the program counts as running for good.
    pub(super) stable_at: Duration,
    /// The earliest uptime at which a part must run again.
    pub(super) deadline: Option<Duration>,
}

impl Shell<'_, '_> {
    pub(super) fn wake_at(&mut self, uptime: Duration) {
        self.deadline = Some(self.deadline.map_or(uptime, |deadline| deadline.min(uptime)));
    }

    pub(super) fn wake_now(&mut self) {
        self.wake_at(self.machine.uptime());
    }

    /// Returns the error for a mistake in the test.
    pub(super) fn mistake(&self, subject: &str, what: &str) -> Violation {
        Violation::new(CONFIGURATION, format!("{subject} on {} {what}", self.node))
    }

    pub(super) fn start(
        &mut self,
        subject: &str,
        line: &CommandLine,
        input: Vec<u8>,
    ) -> Result<NodeCommand, Violation> {
        self.wake_now();
        NodeCommand::start(line, input, self.recipe, self.machine, self.supervisor)
            .map_err(|error| self.mistake(subject, &format!("cannot start: {error}")))
    }

    pub(super) fn start_hook(
        &mut self,
        subject: &str,
        hook: &Hook,
    ) -> Result<NodeCommand, Violation> {
        self.wake_now();
        NodeCommand::start_hook(hook, self.recipe, self.machine, self.supervisor)
            .map_err(|error| self.mistake(subject, &format!("cannot start: {error}")))
    }

    /// Adds a command's new lines to the story, and returns its exit if it has ended.
    pub(super) fn poll(&mut self, command: &mut NodeCommand) -> Result<Option<Exit>, Violation> {
        for line in command.take_lines(self.machine) {
            record_line(&line, self.machine);
            check_line(&line, self.recipe, self.node)?;
        }
        Ok(command.exit())
    }

    /// Kills a command that is still running at an uptime.
    pub(super) fn limit(&mut self, command: &mut NodeCommand, end: Option<Duration>) {
        match end.filter(|_| command.exit().is_none()) {
            Some(end) if end <= self.machine.uptime() => {
                command.has_timed_out = true;
                self.kill(command);
            }
            Some(end) => self.wake_at(end),
            None => {}
        }
    }

    pub(super) fn kill(&mut self, command: &mut NodeCommand) {
        command.kill(self.supervisor, self.machine);
        self.wake_now();
    }
}

/// Adds a line to the story. Its shape becomes part of the step's kind, so that faults can be aimed at a rare message.
pub(super) fn record_line(line: &str, machine: &mut Machine<'_>) {
    machine.mark_line(line);
    machine.log(line);
}

pub(super) fn check_line(line: &str, recipe: &Recipe, node: &str) -> Result<(), Violation> {
    match recipe.forbidden_logs.iter().find(|text| line.contains(*text)) {
        Some(text) => {
            Err(Violation::new(FORBIDDEN_LOG, format!("{node} has logged {text:?}: {line}")))
        }
        None => Ok(()),
    }
}
