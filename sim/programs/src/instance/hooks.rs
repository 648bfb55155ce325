//! The `post_start` hooks of a service. They run in their order beside its program, at each start.

use std::time::Duration;

use harness::Violation;
use sim_linux::{launch::node_command::NodeCommand, supervision::Exit};

use super::shell::Shell;

/// The uptime at which the first starts. Docker needs about this long for an `exec`, and hooks come to rely on that.
const START_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Hooks {
    /// The number of those that have ended or are skipped.
    done: usize,
    command: Option<NodeCommand>,
    /// Whether an error is a mistake in the test. A later start may well find the hook's work done, or meet a fault.
    is_first_start: bool,
}

impl Hooks {
    pub(super) fn new(is_first_start: bool) -> Self {
        Self { done: 0, command: None, is_first_start }
    }

    /// Starts and polls the hooks, and returns whether all have ended.
    pub(super) fn advance(&mut self, shell: &mut Shell<'_, '_>) -> Result<bool, Violation> {
        let recipe = shell.recipe;
        while let Some(hook) = recipe.service.hooks.get(self.done) {
            if shell.machine.uptime() < START_DELAY {
                shell.wake_at(START_DELAY);
                return Ok(false);
            }

            let subject = format!("the hook `post_start.{}`", self.done + 1);
            let Some(command) = &mut self.command else {
                self.command = Some(shell.start_hook(&subject, hook)?);
                return Ok(false);
            };

            shell.limit(command, shell.machine.is_rehearsal().then_some(recipe.start_limit));
            let Some(exit) = shell.poll(command)? else { return Ok(false) };
            if exit == Exit::Code(0) {
                self.done += 1;
            } else if command.has_timed_out {
                let limit = recipe.start_limit;
                let ending = command.log.ending();
                let what = format!("has not ended after {limit:?} (`ready.within`). {ending}");
                return Err(shell.mistake(&subject, &what));
            } else if self.is_first_start && shell.machine.is_starting() {
                return Err(shell.mistake(&subject, &format!("{exit}. {}", command.log.ending())));
            } else {
                // Compose does not run the remaining ones either.
                shell.machine.note(format_args!("{subject} {exit}"));
                self.done = recipe.service.hooks.len();
            }
            self.command = None;
        }
        Ok(true)
    }
}
