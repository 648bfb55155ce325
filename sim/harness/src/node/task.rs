//! Tasks: the commands and requests that a run starts on a node, beside its program.
//!
//! The harness decides when a task runs, and what its result means. The node's guest knows what it does.

use std::{any::Any, sync::Arc, time::Duration};

use sim_engine::{check::linearizability::Wording, record::history::RecordedOperation};

use super::boxed_spec::{BoxedRequest, BoxedState, BoxedValue};

/// The number of one execution of a task, which is unique within a run.
pub type TaskId = u64;

/// The default time limit of a test command that no fault can delay.
const DEFAULT_TEST_TIMEOUT: Duration = Duration::from_secs(600);

/// A task of a role.
#[derive(Clone, Debug)]
pub struct Task {
    /// The name that the test has given it.
    pub name: String,
    /// Its purpose, which decides when it runs.
    pub kind: TaskKind,
    /// Its role, if an earlier role has a task of the same name.
    pub role: Option<String>,
    pub(crate) test_timeout: Duration,
    /// Whether its input has the faults and the node of each operation, besides the history.
    pub(crate) reads_run: bool,
}

impl Task {
    /// Returns whether it is an action, which checks nothing.
    pub fn is_action(&self) -> bool {
        matches!(self.kind, TaskKind::Action { .. })
    }

    /// Creates a task, whose name is unique within its role.
    pub fn new(name: &str, kind: TaskKind) -> Self {
        Self {
            name: name.into(),
            kind,
            role: None,
            test_timeout: DEFAULT_TEST_TIMEOUT,
            reads_run: false,
        }
    }

    /// Sets the simulated time that it may take without faults, if it is a test command.
    #[must_use]
    pub fn with_test_timeout(mut self, timeout: Duration) -> Self {
        self.test_timeout = timeout;
        self
    }

    /// Sets whether its input has the faults and the node of each operation, if it is a check.
    #[must_use]
    pub fn reading_run(mut self, reads_run: bool) -> Self {
        self.reads_run = reads_run;
        self
    }

    /// Returns the name by which a plan distinguishes it from the tasks of other roles.
    pub fn qualified_name(&self, role: &str) -> String {
        format!("{role}/{}", self.name)
    }

    /// Returns the name under which a sweep counts it.
    pub fn label(&self) -> String {
        let noun = match self.kind {
            TaskKind::Action { .. } => "action",
            TaskKind::Check { .. } => "check",
            TaskKind::Test(_) => "test command",
        };
        let role = self.role.as_ref().map(|role| format!(" of {role}")).unwrap_or_default();
        format!("{noun} {:?}{role}", self.name)
    }
}

/// The point of a run at which a task starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TaskKind {
    /// At planned times. It may fail.
    Action {
        /// The mean time between two starts, unless the generator chooses it.
        interval: Option<Duration>,
    },
    /// After the final requests, with the history as its input, until it succeeds.
    Check {
        /// The time for which it is retried.
        within: Duration,
        /// Whether it runs on each node of the role, and not only on the first.
        on_each_node: bool,
    },
    /// As its stage says. It must not fail.
    Test(TestStage),
}

/// The stage of a test command, in the terms of Antithesis's test templates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TestStage {
    /// One of these runs before any fault.
    First,
    /// Repeatedly, beside other parallel drivers.
    ParallelDriver,
    /// Repeatedly, beside no other driver.
    SerialDriver,
    /// Once, as the only driver of its run.
    SingletonDriver,
    /// Repeatedly, beside any driver.
    Anytime,
    /// After healing, as the last command of its run.
    Eventually,
    /// The same, if no test command was interrupted.
    Finally,
}

impl TaskKind {
    /// Returns whether its starts are entries of a plan.
    pub fn is_planned(self) -> bool {
        self.is_driver() || matches!(self, Self::Action { .. } | Self::Test(TestStage::Anytime))
    }

    /// Returns whether it is a test command that makes load.
    pub fn is_driver(self) -> bool {
        self.is_exclusive() || self == Self::Test(TestStage::ParallelDriver)
    }

    /// Returns whether no other driver may run beside it.
    pub(crate) fn is_exclusive(self) -> bool {
        matches!(self, Self::Test(TestStage::SerialDriver | TestStage::SingletonDriver))
    }
}

/// An instruction to a guest.
#[derive(Debug)]
pub enum Instruction {
    /// Starts a task.
    Start {
        /// The number of this execution.
        id: TaskId,
        /// The name of the task.
        name: String,
        /// Its input.
        input: Vec<u8>,
    },
    /// Ends an execution with an error.
    Cancel(TaskId),
}

/// The names and the format in which users see the requests of a role.
pub trait Vocabulary: Send + Sync {
    /// Returns the name of a request's operation.
    fn operation(&self, request: &dyn Any) -> String;

    /// Describes a request for a story, such as `put b 33`.
    fn request(&self, request: &dyn Any) -> String;

    /// Describes the result of a request for a story, unless that is null or empty.
    fn result(&self, request: &dyn Any, response: &dyn Any) -> Option<String>;

    /// Describes a request and its response, in one line.
    fn sample(&self, request: &dyn Any, response: &dyn Any) -> String;

    /// Formats an operation as a line of the history that a check reads. `error` is the node's own text.
    fn history_line(
        &self,
        operation: &RecordedOperation<&dyn Any, &dyn Any>,
        error: Option<&str>,
    ) -> String;

    /// Returns whether the client can send a request. That of a saved scenario may be for an operation or a route that is gone.
    fn can_send(&self, _request: &dyn Any) -> bool {
        true
    }

    /// Returns whether a response only states that the client has sent nothing.
    fn is_skipped(&self, _response: &dyn Any) -> bool {
        false
    }
}

/// The words for a test's requests and responses: those of its vocabulary, or else their `Debug` output.
#[derive(Clone, Default)]
pub(crate) struct RequestWording(pub(super) Option<Arc<dyn Vocabulary>>);

impl Wording<BoxedState> for RequestWording {
    fn request(&self, request: &BoxedRequest) -> String {
        let Some(vocabulary) = &self.0 else { return format!("{request:?}") };
        vocabulary.request(request.as_any())
    }

    fn response(&self, request: &BoxedRequest, response: &BoxedValue) -> String {
        let Some(vocabulary) = &self.0 else { return format!("{response:?}") };
        let absent = if request.is_read_only() { "null" } else { "ok" };
        vocabulary.result(request.as_any(), response.as_any()).unwrap_or_else(|| absent.into())
    }
}

/// The part that a role of programs has in a run, apart from its main program.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Duties {
    /// Its tasks.
    pub tasks: Vec<Task>,
    /// The roles that must be ready before its first start.
    pub after: Vec<String>,
    /// Whether requests and faults wait until it is ready.
    pub holds_load: bool,
    /// Whether it only runs commands. If it is also reliable, as a job is, no outage is spent on it.
    pub has_no_server: bool,
    /// The names of its requests, if it takes any.
    pub vocabulary: Option<Arc<dyn Vocabulary>>,
    /// The names of its nodes, unless those are its own with a number.
    pub host_names: Vec<String>,
    /// The digest of its image, if it has one.
    pub image: Option<String>,
    /// What its description alone shows that no run checks.
    pub gaps: Vec<String>,
    /// The error of a rehearsal whose start-up shows no assertion, if the test has nothing else to check.
    pub error_without_assertions: Option<String>,
}

impl Duties {
    /// Returns the task of this name.
    pub fn task(&self, name: &str) -> Option<&Task> {
        self.tasks.iter().find(|task| task.name == name)
    }

    /// Returns whether a run begins with a phase in which only the nodes start.
    pub(crate) fn needs_start_up(&self) -> bool {
        self.holds_load || !self.after.is_empty() || !self.tasks.is_empty()
    }
}
