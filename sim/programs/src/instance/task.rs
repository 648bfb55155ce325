//! The actions, checks and test commands of a role.

use std::{fmt, panic::RefUnwindSafe, sync::Arc, time::Duration};

use harness::{
    guest::{Task, TaskKind, TestStage},
    low_level::text::excerpt,
    workload::Requests,
};
use sim_history::operations::{OwnOperations, Signature};
use sim_image::host::executable::{CommandLine, FileSystem};

use super::driver::Codec;
use crate::protocol::{HttpBuilder, HttpRequest, Protocol, RespBuilder, TemplateError};

/// The one operation of an action that is a request.
pub(crate) const ACTION: Signature = Signature { name: "action", arguments: &[], is_own: true };

const DEFAULT_WITHIN: Duration = Duration::from_secs(30);
const STABILITY_LIMIT: Duration = Duration::from_secs(60);
const MAX_WITHIN: Duration = Duration::from_secs(3_600);
const MAX_NAME_BYTES: usize = 160;

/// The work of a task. A `Program` holds it, and is unwind safe.
#[derive(Clone)]
pub(crate) enum TaskBody {
    Command(CommandLine),
    /// The health check of the node on which it runs.
    Health,
    /// The wait until the program has run for a while.
    Stability,
    /// The command of the service that is the test.
    ServiceTest,
    Request {
        port: u16,
        codec: Arc<dyn Codec<Requests<OwnOperations>> + RefUnwindSafe>,
    },
}

impl fmt::Debug for TaskBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(line) => line.fmt(f),
            Self::Stability => f.write_str("a wait"),
            Self::ServiceTest => f.write_str("the command of the service"),
            Self::Health => f.write_str("the health check"),
            Self::Request { port, .. } => write!(f, "a request to port {port}"),
        }
    }
}

#[derive(Clone, Debug)]
enum Work {
    /// The words of a command. Only its role decides where the program is.
    Command(Vec<String>),
    Other(Result<TaskBody, String>),
}

/// A task as a test has defined it. A builder cannot fail, so it carries its mistake.
#[derive(Clone, Debug)]
pub(crate) struct Definition {
    pub(crate) name: String,
    kind: TaskKind,
    work: Work,
    reads_run: bool,
}

impl Definition {
    pub(super) fn command(
        name: String,
        kind: TaskKind,
        words: impl IntoIterator<Item: Into<String>>,
    ) -> Self {
        let work = Work::Command(words.into_iter().map(Into::into).collect());
        Self { name, kind, work, reads_run: false }
    }

    /// Defines the check that each node of a role becomes healthy again within some time.
    pub(crate) fn health(role: &str, within: Duration) -> Self {
        Self {
            name: format!("{role} is healthy"),
            kind: TaskKind::Check { within, on_each_node: true },
            work: Work::Other(Ok(TaskBody::Health)),
            reads_run: false,
        }
    }

    /// Defines the check that no node of a role keeps exiting with an error.
    pub(crate) fn stability(role: &str) -> Self {
        Self {
            name: format!("{role} keeps running"),
            kind: TaskKind::Check { within: STABILITY_LIMIT, on_each_node: true },
            work: Work::Other(Ok(TaskBody::Stability)),
            reads_run: false,
        }
    }

    /// Defines the test that a service is. It follows the checks, so the other services are healthy by then.
    pub(crate) fn service_test(service: &str) -> Self {
        Self {
            name: format!("{service} exits with 0"),
            kind: TaskKind::Test(TestStage::Eventually),
            work: Work::Other(Ok(TaskBody::ServiceTest)),
            reads_run: false,
        }
    }

    /// Returns the parts for the harness and for the node.
    pub(crate) fn resolve(&self, file_system: FileSystem) -> Result<(Task, TaskBody), String> {
        let body = match self.kind {
            _ if self.name.is_empty() || self.name.len() > MAX_NAME_BYTES => {
                Err(format!("its name must have from 1 to {MAX_NAME_BYTES} bytes"))
            }
            TaskKind::Check { within, .. } if within > MAX_WITHIN => {
                Err("`within` must be at most an hour".into())
            }
            TaskKind::Action { interval: Some(Duration::ZERO) } => {
                Err("`every` must be above 0".into())
            }
            _ => match &self.work {
                Work::Command(words) => {
                    CommandLine::resolve(words, file_system).map(TaskBody::Command)
                }
                Work::Other(body) => body.clone(),
            },
        };

        let body = body.map_err(|cause| {
            format!("{:?} cannot start: {cause}", excerpt(self.name.as_bytes()))
        })?;
        Ok((Task::new(&self.name, self.kind).reading_run(self.reads_run), body))
    }
}

/// A property of an application: a command that must exit with 0 once the faults have healed.
///
/// It runs on a node, so it can query the cluster and read that node's disk. Its standard input has the history, with a line
/// of JSON for each operation. Its output is the message of its failure.
#[derive(Clone, Debug)]
#[must_use = "pass it to `Program::check`"]
pub struct Check(pub(crate) Definition);

impl Check {
    /// Creates a check, which runs on each node of its role. Its name is the property of its failure.
    pub fn new(name: impl Into<String>, command: impl IntoIterator<Item: Into<String>>) -> Self {
        let kind = TaskKind::Check { within: DEFAULT_WITHIN, on_each_node: true };
        Self(Definition::command(name.into(), kind, command))
    }

    /// Sets the simulated time, at most an hour, for which it is retried. Default: 30 seconds.
    pub fn within(mut self, limit: Duration) -> Self {
        if let TaskKind::Check { within, .. } = &mut self.0.kind {
            *within = limit;
        }
        self
    }

    /// Replaces its input by one JSON object, with the `operations`, each with its `node`, and the `faults` that have happened.
    pub fn reads_run(mut self) -> Self {
        self.0.reads_run = true;
        self
    }

    /// Runs it only on the first node of its role.
    pub fn on_one_node(mut self) -> Self {
        if let TaskKind::Check { on_each_node, .. } = &mut self.0.kind {
            *on_each_node = false;
        }
        self
    }
}

/// An operator's routine work, such as a compaction or a backup, which runs on a random node of its role at planned times.
///
/// It may fail under faults, but must succeed at least once in a sweep.
#[derive(Clone, Debug)]
#[must_use = "pass it to `Program::action`"]
pub struct Action(pub(crate) Definition);

impl Action {
    /// Creates an action that runs a command.
    pub fn command(
        name: impl Into<String>,
        command: impl IntoIterator<Item: Into<String>>,
    ) -> Self {
        Self(Definition::command(name.into(), TaskKind::Action { interval: None }, command))
    }

    /// Creates an action that sends an HTTP request to a port of the node.
    pub fn http(name: impl Into<String>, port: u16, request: HttpRequest) -> Self {
        Self::request(
            name.into(),
            port,
            HttpBuilder::new().request(ACTION.name, request).build_with(&[ACTION]),
        )
    }

    /// Creates an action that sends a RESP command to a port of the node.
    pub fn resp(
        name: impl Into<String>,
        port: u16,
        command: impl IntoIterator<Item: Into<String>>,
    ) -> Self {
        Self::request(
            name.into(),
            port,
            RespBuilder::new().command(ACTION.name, command).build_with(&[ACTION]),
        )
    }

    pub(crate) fn request(
        name: String,
        port: u16,
        protocol: Result<impl Protocol<Workload = OwnOperations> + RefUnwindSafe, TemplateError>,
    ) -> Self {
        let body = protocol
            .map(|it| TaskBody::Request { port, codec: Arc::new(it) })
            .map_err(|error| error.to_string());
        let kind = TaskKind::Action { interval: None };
        Self(Definition { name, kind, work: Work::Other(body), reads_run: false })
    }

    /// Sets the mean simulated time between two of its starts. By default a run has one to three, and more if faults aim at it.
    pub fn every(mut self, interval: Duration) -> Self {
        self.0.kind = TaskKind::Action { interval: Some(interval) };
        self
    }
}

/// Gives a task the time limit of its role's test commands, if the role has set one.
pub(crate) fn with_test_timeout(task: Task, timeout: Option<Duration>) -> Result<Task, String> {
    match timeout {
        None => Ok(task),
        Some(timeout) if timeout.is_zero() || timeout > MAX_WITHIN => {
            Err("`test_timeout` must be above 0, and at most an hour".into())
        }
        Some(timeout) => Ok(task.with_test_timeout(timeout)),
    }
}
