//! The model checker's builder: a thin typed layer over [`Checker`].

mod boxed_process;
mod checker;
mod fair;
mod space;
mod state;
mod transition;

use std::{fmt, hash::Hash, marker::PhantomData, path::PathBuf, time::Duration};

use sim_engine::platform::{site::Config, topology::NodeId};

pub use self::checker::Exploration;
use self::{boxed_process::BoxedProcess, checker::Checker, state::ClientRequest};
use crate::{
    node::{
        boxed_node::{NodeType, agreement, predicate},
        boxed_spec::BoxedRequest,
        checks::truncate_to_micros,
        interface::{Node, Request},
    },
    verdict::failure::Failure,
};

/// A model checker, which explores every order of events in a small cluster of `N`. It is built on stateright, and
/// needs the cargo feature `model`.
///
/// [`Sim`](crate::Sim) samples long runs at random. A model runs the same [`Node`] on a few requests that you list, and
/// tries every order of those requests, the message deliveries, the timers and the faults within its budgets. It checks
/// linearizability and the invariants in every state, that no order deadlocks, and that some order answers every
/// request.
///
/// The state space grows exponentially, so start with three nodes and two requests, and use a release build.
///
/// # Example
///
/// This register replies before its write is durable. The bug needs a crash, so the model finds it once it may inject
/// one:
///
/// ```
/// use harness::{
///     Input, Io, Model, NoMessage, Node,
///     specs::{Register, RegisterRequest::{Read, Write}},
/// };
///
/// // The checker copies and compares nodes.
/// #[derive(Clone, PartialEq, Eq, Hash)]
/// struct Server {
///     value: u64,
/// }
///
/// impl Node for Server {
///     type Message = NoMessage;
///     type Record = u64;
///     type Spec = Register;
///
///     fn start(_: &mut Io<Self>, recovered: Vec<u64>) -> Self {
///         Self { value: recovered.last().copied().unwrap_or(0) }
///     }
///
///     fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
///         let Input::Request(id, request) = input else { return };
///         if let Write(value) = request {
///             self.value = value;
///             io.append(value);
///         }
///         io.reply(id, self.value); // It should be `reply_after_sync`.
///     }
/// }
///
/// let model = Model::<Server>::new().nodes(1).request(1, Write(7)).request(1, Read);
/// # let directory = tempfile::tempdir().unwrap();
/// # let model = model.directory(directory.path());
/// model.check();
///
/// let failure = model.crashes(1).run().unwrap_err();
/// assert_eq!(failure.violation.property, "linearizability");
/// ```
///
/// # Limits
///
/// - The node sees no time: its clocks are zero, and any timer may fire at any point.
/// - A model has no roles, own clients, administrative steps, fault points or workloads beyond a [`Spec`](crate::Spec).
/// - States are compared by a 64-bit hash.
#[must_use = "a model does nothing until `check` or `run` is called"]
#[derive_where::derive_where(Clone)]
pub struct Model<N: Node> {
    inner: Checker,
    node: PhantomData<fn() -> N>,
}

impl<N: Node> Default for Model<N> {
    fn default() -> Self {
        Self::new()
    }
}

/// The options.
impl<N: Node> Model<N> {
    /// Creates a model with the defaults, and no requests.
    pub fn new() -> Self {
        Self { inner: Checker::new(NodeType::of::<N>()), node: PhantomData }
    }

    /// Sets the number of nodes, from 1 to 10. Default: 3.
    pub fn nodes(mut self, count: u32) -> Self {
        self.inner.nodes = count;
        self
    }

    /// Adds a request to `node`; a system with clients needs from 1 to 16. Requests start in the order of these calls,
    /// each at any time, so they may overlap.
    pub fn request(mut self, node: NodeId, request: Request<N>) -> Self {
        let request = BoxedRequest::new::<N::Spec>(request);
        self.inner.requests.push(ClientRequest { node, request });
        self
    }

    /// Sets how many messages may be lost. Any message can also be delayed indefinitely. Default: 0.
    pub fn losses(mut self, count: u8) -> Self {
        self.inner.budget.losses = count;
        self
    }

    /// Sets how many messages may be duplicated. Default: 0.
    pub fn duplicates(mut self, count: u8) -> Self {
        self.inner.budget.duplicates = count;
        self
    }

    /// Sets how often a node may crash and restart. With crashes, the end of an fsync is an event of its own; without, it
    /// follows the append at once. Default: 0.
    pub fn crashes(mut self, count: u8) -> Self {
        self.inner.budget.crashes = count;
        self
    }

    /// Sets how many timers may fire. Default: 0.
    pub fn timeouts(mut self, count: u8) -> Self {
        self.inner.budget.timeouts = count;
        self
    }

    /// Sets whether links behave as under [`Sim::ordered_links`](crate::Sim::ordered_links). A loss is then a disconnect.
    /// Default: `false`.
    pub fn ordered_links(mut self, enabled: bool) -> Self {
        self.inner.ordered_links = enabled;
        self
    }

    /// Sets a flag, which nodes read with [`Io::has_flag`](crate::Io::has_flag). The exploration fails if no node reads it.
    /// By default there is none.
    pub fn flag(mut self, name: &'static str) -> Self {
        self.inner.checks.flags.push(name);
        self
    }

    /// Hands a value to the nodes, which read it with [`Io::config`](crate::Io::config).
    pub fn config(mut self, value: impl std::any::Any + Send + Sync) -> Self {
        self.inner.checks.configs.push(Config::fixed(value));
        self
    }

    /// Adds an invariant, which must hold of the nodes in every state. By default there is none.
    pub fn always(
        mut self,
        name: &'static str,
        holds: impl Fn(&[&N]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.inner.checks.always.push((name, predicate(holds)));
        self
    }

    /// Adds a condition that the nodes must reach from every state in which all requests have started. Each such state is
    /// continued by one *fair schedule*, in which no fault occurs, and timers fire on time and beyond their budget.
    pub fn eventually(
        mut self,
        name: &'static str,
        holds: impl Fn(&[&N]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.inner.checks.eventually(name, predicate(holds));
        self
    }

    /// Requires that `view`, which returns a node's replicated state, is [`eventually`](Self::eventually) equal on all nodes.
    pub fn converges<V: PartialEq + fmt::Debug>(
        mut self,
        view: impl Fn(&N) -> V + Send + Sync + 'static,
    ) -> Self {
        self.inner.checks.converges(agreement(view));
        self
    }

    /// Requires that the nodes [`eventually`](Self::eventually) send no message for `period`, at most an hour.
    pub fn goes_quiet(mut self, period: Duration) -> Self {
        self.inner.checks.quiet_period = Some(truncate_to_micros(period));
        self
    }

    /// Repeats each [fair schedule](Self::eventually) with every set of up to `nodes` nodes cut off. The rest must reach the
    /// conditions, and serve a read and a write. Default: 0.
    pub fn tolerates(mut self, nodes: u32) -> Self {
        self.inner.checks.tolerated = nodes;
        self
    }

    /// Sets the time limit of a [fair schedule](Self::eventually), at most an hour. `None` allows deadlocks, and that no
    /// order answers every request. Default: 30 s.
    pub fn liveness(mut self, limit: Option<Duration>) -> Self {
        self.inner.checks.liveness_limit = limit.map(truncate_to_micros);
        self
    }

    /// Sets the real time after which a step counts as endless. Its thread runs on until the process exits. Default: 5 s.
    pub fn step_timeout(mut self, limit: Duration) -> Self {
        self.inner.checks.step_timeout = limit;
        self
    }

    /// Sets the search steps that the linearizability checker may take for each key. `None` turns the check off. Default:
    /// [`DEFAULT_BUDGET`](crate::linearizability::DEFAULT_BUDGET).
    pub fn linearizability_budget(mut self, steps: Option<u64>) -> Self {
        self.inner.checks.linearizability = steps;
        self
    }

    /// Sets the number of transitions after which the exploration stops and fails as incomplete. It bounds time and memory.
    /// Default: 10,000,000.
    pub fn max_transitions(mut self, count: usize) -> Self {
        self.inner.max_transitions = count.max(1);
        self
    }

    /// Sets the directory for a counterexample and its report. Default: `target/harness/TEST/`.
    pub fn directory(mut self, path: impl Into<PathBuf>) -> Self {
        self.inner.output.directory = Some(path.into());
        self
    }
}

/// Running.
impl<N> Model<N>
where
    N: Node + Clone + Eq + Hash + Send + Sync,
    N::Message: Eq + Hash + Send + Sync,
    N::Record: Eq + Hash + Send + Sync,
{
    /// Explores the model as a test. See [`run`](Self::run).
    ///
    /// # Panics
    ///
    /// Panics on a failure, with its story and the command that replays it.
    #[track_caller]
    #[allow(clippy::print_stdout, reason = "the test runner captures only this macro")]
    pub fn check(&self) {
        match self.inner.summary(BoxedProcess::start::<N>) {
            Ok(summary) => println!("{summary}"),
            Err(failure) => panic!("\n{failure}\n"),
        }
    }

    /// Explores every state, breadth first.
    ///
    /// # Errors
    ///
    /// Returns a shortest counterexample, saved as a scenario with an HTML report. Also fails if the exploration is
    /// incomplete, or if no order of events answers every request.
    pub fn run(&self) -> Result<Exploration, Box<Failure>> {
        self.inner.run(BoxedProcess::start::<N>)
    }
}
