//! A command that runs on a node, with an input, an output and an exit code.
//!
//! Set-up steps, jobs, probes, actions, checks, test commands and the operations of a tool are all such commands.

use std::{cell::RefCell, rc::Rc};

use harness::guest::Machine;
use sim_image::host::executable::CommandLine;

use super::{
    assertions::without_announcements, placeholders::View, program_log::ProgramLog, recipe::Recipe,
    service::Hook, target::Supervisor,
};
use crate::supervision::{Capture, Exit, ProcessArguments};

pub struct NodeCommand {
    capture: Rc<RefCell<Capture>>,
    pub log: ProgramLog,
    pub has_timed_out: bool,
}

fn process_of(
    command: &CommandLine,
    recipe: &Recipe,
    machine: &Machine<'_>,
) -> Result<ProcessArguments, String> {
    let view = View {
        node: machine.id(),
        hosts: &machine.names(),
        roles: &machine.roles(),
        names: &recipe.names,
    };
    recipe.process(&command.program, &command.arguments, view)
}

impl NodeCommand {
    pub fn start(
        command: &CommandLine,
        input: Vec<u8>,
        recipe: &Recipe,
        machine: &Machine<'_>,
        supervisor: &mut Supervisor,
    ) -> Result<Self, String> {
        Self::spawn(&process_of(command, recipe, machine)?, input, supervisor)
    }

    pub fn start_hook(
        hook: &Hook,
        recipe: &Recipe,
        machine: &Machine<'_>,
        supervisor: &mut Supervisor,
    ) -> Result<Self, String> {
        let mut process = process_of(&hook.command, recipe, machine)?;
        hook.adjust(&mut process, recipe.container.as_ref().expect("a service has an image"))?;
        Self::spawn(&process, Vec::new(), supervisor)
    }

    fn spawn(
        process: &ProcessArguments,
        input: Vec<u8>,
        supervisor: &mut Supervisor,
    ) -> Result<Self, String> {
        let mut words = process.words.iter().chain(&process.environment);
        if let Some(word) = words.find(|word| word.contains('\0')) {
            return Err(format!("{word:?} has a zero byte, which no command can have"));
        }
        Ok(Self {
            capture: supervisor.spawn(process, input)?,
            log: ProgramLog::default(),
            has_timed_out: false,
        })
    }

    pub fn exit(&self) -> Option<Exit> {
        self.capture.borrow().exit
    }

    /// Returns the lines that it has written to either output since the last call.
    pub fn take_lines(&mut self, machine: &Machine<'_>) -> Vec<String> {
        let bytes = std::mem::take(&mut self.capture.borrow_mut().log);
        machine.export_log(&bytes);
        self.log.extend(&bytes, self.exit().is_some())
    }

    pub fn stdout(&self) -> Vec<u8> {
        without_announcements(&self.capture.borrow().stdout)
    }

    pub fn kill(&mut self, supervisor: &mut Supervisor, machine: &Machine<'_>) {
        let process = self.capture.borrow().process;
        supervisor.kill_command(process);
        self.take_lines(machine);
    }
}
