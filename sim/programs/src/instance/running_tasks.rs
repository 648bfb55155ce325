//! The actions, checks and test commands that run on a node.

use std::{collections::BTreeMap, time::Duration};

use harness::{
    Violation,
    guest::{Instruction, TaskId},
    low_level::sort,
    workload::Requests,
};
use sim_history::operations::{Call, OwnOperations, OwnRequest};
use sim_linux::{launch::node_command::NodeCommand, supervision::Exit};

use super::{
    driver::{Answer, Driver, Route},
    service_test::ServiceTest,
    shell::Shell,
    task::{ACTION, TaskBody},
};
use crate::protocol::Decoded;

enum Progress {
    /// With the uptime at which it is killed, if it has a timeout of its own.
    Command(NodeCommand, Option<Duration>),
    Request(Driver<Requests<OwnOperations>>),
    Stability,
    ServiceTest(ServiceTest),
}

struct RunningTask {
    name: String,
    progress: Progress,
}

#[derive(Default)]
pub(super) struct RunningTasks(BTreeMap<TaskId, RunningTask>);

impl RunningTasks {
    /// Names them, in sentences of an error.
    pub(super) fn describe(&self) -> String {
        let names = sort::set(self.0.values().map(|task| &task.name));
        names.iter().map(|name| format!("It runs {name:?}. ")).collect()
    }

    /// Follows the run's instructions, and reports the tasks that have ended.
    pub(super) fn advance(
        &mut self,
        bodies: &BTreeMap<String, TaskBody>,
        shell: &mut Shell<'_, '_>,
    ) -> Result<(), Violation> {
        while let Some(instruction) = shell.machine.take_instruction() {
            match instruction {
                Instruction::Start { id, name, input } => {
                    let progress = Progress::start(&name, &bodies[&name], input, shell)?;
                    self.0.insert(id, RunningTask { name, progress });
                }
                Instruction::Cancel(id) => {
                    if let Some(task) = self.0.remove(&id) {
                        let error = task.progress.cancel(shell);
                        shell.machine.end_task(id, Err(error));
                    }
                }
            }
        }

        for (id, mut task) in std::mem::take(&mut self.0) {
            match task.progress.poll(shell)? {
                Some(result) => shell.machine.end_task(id, result),
                None => _ = self.0.insert(id, task),
            }
        }
        Ok(())
    }
}

impl Progress {
    fn start(
        name: &str,
        body: &TaskBody,
        input: Vec<u8>,
        shell: &mut Shell<'_, '_>,
    ) -> Result<Self, Violation> {
        match body {
            TaskBody::Command(line) => {
                Ok(Self::Command(shell.start(&format!("{name:?}"), line, input)?, None))
            }
            TaskBody::Stability => Ok(Self::Stability),
            TaskBody::ServiceTest => Ok(Self::ServiceTest(ServiceTest::new(shell))),
            TaskBody::Health => {
                let health = shell.recipe.health.as_ref().expect("each node of the role has one");
                let command = shell.start("the health check", &health.command, Vec::new())?;
                Ok(Self::Command(command, Some(shell.machine.uptime() + health.timeout)))
            }
            TaskBody::Request { port, codec } => {
                let mut driver =
                    Driver::new(codec.clone(), Route::Port(*port), &shell.recipe.names);
                driver.request(0, OwnRequest(Call::new(ACTION.name)));
                Ok(Self::Request(driver))
            }
        }
    }

    fn cancel(self, shell: &mut Shell<'_, '_>) -> String {
        let mut command = match self {
            Self::Command(command, _) => command,
            Self::ServiceTest(test) => return test.cancel(shell),
            Self::Request(_) | Self::Stability => return "there is no reply".into(),
        };
        shell.kill(&mut command);
        format!(
            "the command has not ended in time (`within` for a check, `test_timeout` for a test command, `liveness` for an action). {}",
            command.log.ending()
        )
    }

    /// Returns the result, once there is one.
    fn poll(&mut self, shell: &mut Shell<'_, '_>) -> Result<Option<Result<(), String>>, Violation> {
        match self {
            Self::Command(command, end) => {
                shell.limit(command, *end);
                Ok(shell.poll(command)?.map(|exit| match exit {
                    Exit::Code(0) => Ok(()),
                    _ if command.has_timed_out => {
                        Err(format!("it has timed out. {}", command.log.ending()))
                    }
                    Exit::Code(_) if command.log.last_line().is_some() => Err(command.log.tail()),
                    _ => Err(format!("the command {exit}. {}", command.log.ending())),
                }))
            }
            Self::ServiceTest(test) => test.poll(shell),
            Self::Stability if shell.machine.uptime() >= shell.stable_at => Ok(Some(Ok(()))),
            Self::Stability => {
                shell.wake_at(shell.stable_at);
                Ok(None)
            }
            Self::Request(driver) => {
                let exchanged = driver.exchange(shell.machine, shell.supervisor);
                exchanged.map_err(|what| shell.mistake("the program", &what))?;

                Ok(driver.answers.pop().map(|(_, answer)| match answer {
                    Answer::Reply(Decoded::Ok(_)) => Ok(()),
                    Answer::Unsent(error)
                    | Answer::Reply(Decoded::Failed(error) | Decoded::Unknown(error)) => Err(error),
                    Answer::Reply(_) => Err("the connection has closed".into()),
                }))
            }
        }
    }
}
