//! The command whose success makes a node ready: a job, or the probe of a server.

use std::time::Duration;

use harness::Violation;
use sim_image::host::executable::CommandLine;
use sim_linux::{launch::node_command::NodeCommand, supervision::Exit};

use super::shell::Shell;

/// The least pause between two attempts. It grows with the uptime, because each starts a process.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct StartCommand {
    /// The latest attempt.
    command: Option<NodeCommand>,
    pub(super) began: Duration,
    has_timed_out: bool,
    retry_at: Option<Duration>,
}

impl StartCommand {
    /// Starts an attempt if one is due, and returns the exit of one that has just ended. One that exceeds the timeout is killed.
    pub(super) fn advance(
        &mut self,
        subject: &str,
        line: &CommandLine,
        timeout: Option<Duration>,
        shell: &mut Shell<'_, '_>,
    ) -> Result<Option<Exit>, Violation> {
        let uptime = shell.machine.uptime();
        let mut exit = None;

        match (&mut self.command, self.retry_at) {
            (Some(command), None) => {
                shell.limit(command, timeout.map(|timeout| self.began + timeout));
                self.has_timed_out |= command.has_timed_out;
                exit = shell.poll(command)?;
                self.retry_at = exit.map(|_| uptime + MIN_RETRY_DELAY.max(uptime / 4));
            }
            (Some(_), Some(at)) if uptime < at => {}
            _ => {
                self.command = Some(shell.start(subject, line, Vec::new())?);
                self.began = uptime;
                self.retry_at = None;
            }
        }

        if let Some(at) = self.retry_at {
            shell.wake_at(at);
        }
        Ok(exit)
    }

    /// Ends the latest attempt, and describes the end of its log.
    pub(super) fn ending(&mut self, shell: &mut Shell<'_, '_>) -> String {
        let Some(command) = &mut self.command else { return String::new() };
        let has_timed_out = self.has_timed_out || command.has_timed_out;
        shell.kill(command);
        let cause = if has_timed_out { "An attempt has timed out. " } else { "" };
        format!("{cause}{}", command.log.ending())
    }
}
