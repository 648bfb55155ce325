//! The part of a node that runs a tool's command for each request.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use harness::{RequestId, Spec, Violation, workload::Requests};
use sim_history::operations::NamedWorkload;
use sim_image::host::executable::CommandLine;
use sim_linux::{launch::node_command::NodeCommand, supervision::Exit};

use super::{
    driver::{Answer, Answers},
    shell::Shell,
};
use crate::protocol::{Decoded, Tool};

/// The maximum number of commands that overlap, if they may.
const MAX_CONCURRENT: usize = 8;

/// The time for which a command that may overlap waits for others. Each is so short that it would otherwise run alone.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);

/// The simulated time after which a command is killed.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// A [`Tool`], in the terms of a `Spec`.
pub(crate) trait ToolCodec<S: Spec>: Send + Sync {
    fn is_concurrent(&self) -> bool;
    fn encode(&self, request: &S::Request) -> Option<CommandLine>;
    fn decode(
        &self,
        request: &S::Request,
        exit: Exit,
        command: &NodeCommand,
    ) -> Decoded<S::Response>;
}

impl<W: NamedWorkload> ToolCodec<Requests<W>> for Tool<W> {
    fn is_concurrent(&self) -> bool {
        self.is_concurrent
    }

    fn encode(&self, request: &W::Request) -> Option<CommandLine> {
        self.line_of(request)
    }

    fn decode(
        &self,
        request: &W::Request,
        exit: Exit,
        command: &NodeCommand,
    ) -> Decoded<W::Response> {
        self.interpret(request, exit, &command.stdout(), command.log.last_line())
    }
}

struct RunningRequest<S: Spec> {
    id: RequestId,
    request: S::Request,
    command: NodeCommand,
    deadline: Duration,
}

pub(super) struct ToolDriver<S: Spec> {
    codec: Arc<dyn ToolCodec<S>>,
    waiting: VecDeque<(RequestId, S::Request)>,
    running: Vec<RunningRequest<S>>,
    /// The uptime at which the waiting commands start together.
    batch_at: Option<Duration>,
}

impl<S: Spec> ToolDriver<S> {
    pub(super) fn new(codec: Arc<dyn ToolCodec<S>>) -> Self {
        Self { codec, waiting: VecDeque::new(), running: Vec::new(), batch_at: None }
    }

    pub(super) fn request(&mut self, id: RequestId, request: S::Request) {
        self.waiting.push_back((id, request));
    }

    /// Returns the answers of the commands that have ended, and starts those whose turn it is.
    pub(super) fn exchange(&mut self, shell: &mut Shell<'_, '_>) -> Result<Answers<S>, Violation> {
        let uptime = shell.machine.uptime();
        let mut answers = Vec::new();

        for mut call in std::mem::take(&mut self.running) {
            if let Some(exit) = shell.poll(&mut call.command)? {
                answers.push((
                    call.id,
                    Answer::Reply(self.codec.decode(&call.request, exit, &call.command)),
                ));
            } else if call.deadline <= uptime {
                shell.kill(&mut call.command);
                let reason = format!("the command has not ended within {TIME_LIMIT:?}");
                answers.push((call.id, Answer::Reply(Decoded::Unknown(reason))));
            } else {
                shell.wake_at(call.deadline);
                self.running.push(call);
            }
        }

        if self.codec.is_concurrent() && !self.waiting.is_empty() {
            let batch_at = *self.batch_at.get_or_insert(uptime + BATCH_INTERVAL);
            if uptime < batch_at {
                shell.wake_at(batch_at);
                return Ok(answers);
            }
            self.batch_at = None;
        }

        let limit = if self.codec.is_concurrent() { MAX_CONCURRENT } else { 1 };
        while self.running.len() < limit
            && let Some((id, request)) = self.waiting.pop_front()
        {
            let Some(line) = self.codec.encode(&request) else {
                answers.push((id, Answer::Unsent("the tool has no such command".into())));
                continue;
            };
            let command = shell.start(&format!("{request:?}"), &line, Vec::new())?;
            self.running.push(RunningRequest {
                id,
                request,
                command,
                deadline: uptime + TIME_LIMIT,
            });
        }
        Ok(answers)
    }
}
