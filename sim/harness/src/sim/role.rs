//! The builder of a role: a thin typed layer over its options.

use std::{any::Any, fmt::Debug, marker::PhantomData, ops::RangeInclusive};

use sim_engine::{platform::site::Config, util::random::Random};

use super::simulation::{Search, Simulation};
use crate::node::{
    boxed_node::{Goal, NodeType, Predicate, agreement, in_role, predicate},
    interface::{Input, Io, Node},
    role::{ProgramTraits, RoleOptions},
    task::Duties,
};

/// The node type of [`Sim::cluster`](crate::Sim::cluster), whose nodes all belong to named [roles](Role). It has no values.
#[non_exhaustive]
pub enum Roles {}

impl Node for Roles {
    type Message = ();
    type Record = ();
    type Spec = ();

    fn start(_: &mut Io<Self>, _: Vec<()>) -> Self {
        unreachable!("`Sim::cluster` has no nodes of its own")
    }

    fn step(&mut self, _: Input<Self>, _: &mut Io<Self>) {}
}

/// A role with its checks, apart from the type of its nodes.
pub(super) struct BoxedRole {
    pub(super) options: RoleOptions,
    pub(super) always: Vec<(&'static str, Predicate)>,
    pub(super) eventually: Vec<(&'static str, Predicate)>,
    pub(super) agreements: Vec<Goal>,
    /// The role that takes its administrative steps, if it has any.
    pub(super) admin: Option<fn() -> RoleOptions>,
    search: Option<&'static Search>,
}

impl Simulation {
    pub(super) fn add_server_role(&mut self, role: BoxedRole) {
        let BoxedRole { options, always, eventually, agreements, admin, search } = role;
        self.add_named_role(options);
        self.search = self.search.or(search);
        self.checks.selector = self.search.map(|search| search.selector);

        self.checks.always.extend(always);
        for (name, holds) in eventually {
            self.checks.eventually(name, holds);
        }
        for agreement in agreements {
            self.checks.converges(agreement);
        }
        if let Some(admin) = admin {
            self.add_admin(admin);
        }
    }
}

/// A named group of nodes of the type `N`, in a system that has several kinds of server.
///
/// Start with [`Sim::cluster`](crate::Sim::cluster), and add each role with [`Sim::role`](crate::Sim::role). A role has
/// its own size, configuration, invariants and limits on faults. Nodes find each other with [`Io::nodes_of`].
///
/// Nodes are numbered role by role. Those of the role `"broker"` have the names `broker1`, `broker2` and so on, and a role's only
/// node has the name of the role. Stories and reports show these names, and they resolve as host names.
///
/// # Example
///
/// Stateless proxies take the clients' requests, and forward them to a store that never crashes:
///
/// ```
/// use std::collections::BTreeMap;
///
/// use harness::{
///     Input, Io, Node, RequestId, Role, Sim, Spec,
///     specs::{Counter, CounterRequest},
/// };
///
/// #[derive(Clone, Debug)]
/// enum Message {
///     Forward(RequestId, CounterRequest),
///     Answer(RequestId, u64),
/// }
///
/// struct Proxy;
///
/// impl Node for Proxy {
///     type Message = Message;
///     type Record = ();
///     type Spec = Counter;
///
///     fn start(_: &mut Io<Self>, _: Vec<()>) -> Self {
///         Self
///     }
///
///     fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
///         let store = *io.nodes_of("store").start();
///         match input {
///             Input::Request(id, request) => io.send(store, Message::Forward(id, request)),
///             Input::Message(_, Message::Answer(id, count)) => io.reply(id, count),
///             _ => {}
///         }
///     }
/// }
///
/// #[derive(Default)]
/// struct Store {
///     counter: Counter,
///     /// The network may duplicate a request, which must not count twice.
///     answers: BTreeMap<RequestId, u64>,
/// }
///
/// impl Node for Store {
///     type Message = Message;
///     type Record = ();
///     type Spec = (); // It has no clients of its own.
///
///     fn start(_: &mut Io<Self>, _: Vec<()>) -> Self {
///         Self::default()
///     }
///
///     fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
///         if let Input::Message(proxy, Message::Forward(id, request)) = input {
///             let count = *self.answers.entry(id).or_insert_with(|| self.counter.apply(&request));
///             io.send(proxy, Message::Answer(id, count));
///         }
///     }
/// }
///
/// let summary = Sim::cluster()
///     .role(Role::<Store>::new("store", 1..=1).reliable())
///     .role(Role::<Proxy>::new("proxy", 2..=3))
///     .seeds(20)
///     .run()
///     .unwrap();
/// assert!(summary.not_checked.iter().any(|gap| gap.starts_with("crashes of store")));
/// ```
#[must_use = "pass it to `Sim::role`"]
pub struct Role<N: Node> {
    pub(super) inner: BoxedRole,
    node: PhantomData<fn() -> N>,
}

impl<N: Node> Role<N> {
    /// Creates a role whose number of nodes each seed chooses from `sizes`. The name is a letter and then letters, digits, `-`
    /// and `_`. A run has at most 100 hosts, with spares and clients.
    pub fn new(name: &str, sizes: RangeInclusive<u32>) -> Self {
        let options = RoleOptions::new(name, NodeType::of::<N>(), sizes);
        let inner = BoxedRole {
            options,
            always: Vec::new(),
            eventually: Vec::new(),
            agreements: Vec::new(),
            admin: None,
            search: None,
        };
        Self { inner, node: PhantomData }
    }

    /// Declares that the nodes run a program. Any cluster that gets the role then has this search.
    #[doc(hidden)]
    pub fn program(mut self, traits: ProgramTraits, search: &'static Search) -> Self {
        self.inner.search = Some(search);
        self.inner.options.program = Some(traits);
        self
    }

    /// Sets the tasks and the order of a role that runs a program.
    #[doc(hidden)]
    pub fn duties(mut self, duties: Duties) -> Self {
        self.inner.options.duties = duties;
        self
    }

    /// Exempts the nodes from crashes, as an object store or a database is. They are still paused, and their links still fail.
    pub fn reliable(mut self) -> Self {
        self.inner.options.is_reliable = true;
        self
    }

    /// Like [`Sim::config`](crate::Sim::config), for these nodes. It hides a value of the same type for all nodes.
    pub fn config(mut self, value: impl Any + Send + Sync) -> Self {
        self.inner.options.configs.push(Config::fixed(value));
        self
    }

    /// Like [`Sim::config_with`](crate::Sim::config_with), for these nodes.
    pub fn config_with<T: Any + Debug + Send + Sync>(
        mut self,
        draw: impl Fn(&mut Random) -> T + Send + Sync + 'static,
    ) -> Self {
        self.inner.options.configs.push(Config::drawn(draw));
        self
    }

    /// Like [`Sim::tolerates`](crate::Sim::tolerates), for these nodes.
    pub fn tolerates(mut self, nodes: u32) -> Self {
        self.inner.options.tolerated = nodes;
        self
    }

    /// Like [`Sim::always`](crate::Sim::always), for these nodes.
    pub fn always(
        mut self,
        name: &'static str,
        holds: impl Fn(&[&N]) -> bool + Send + Sync + 'static,
    ) -> Self {
        let holds = in_role(self.inner.options.name.clone(), predicate(holds));
        self.inner.always.push((name, holds));
        self
    }

    /// Like [`Sim::eventually`](crate::Sim::eventually), for these nodes.
    pub fn eventually(
        mut self,
        name: &'static str,
        holds: impl Fn(&[&N]) -> bool + Send + Sync + 'static,
    ) -> Self {
        let holds = in_role(self.inner.options.name.clone(), predicate(holds));
        self.inner.eventually.push((name, holds));
        self
    }

    /// Like [`Sim::converges`](crate::Sim::converges), for these nodes.
    pub fn converges<V: PartialEq + Debug>(
        mut self,
        view: impl Fn(&N) -> V + Send + Sync + 'static,
    ) -> Self {
        self.inner.agreements.push(in_role(self.inner.options.name.clone(), agreement(view)));
        self
    }

    /// Adds nodes that some runs start later. A spare knows that it is one because it is not among its own
    /// [`nodes`](crate::Io::nodes). Default: 0.
    pub fn spares(mut self, count: u32) -> Self {
        self.inner.options.spares = count;
        self
    }

    /// Sets how often in a run a node may restart with an empty disk. Default: 0.
    pub fn wipes(mut self, count: u32) -> Self {
        self.inner.options.wipes = count;
        self
    }

    /// Sets how many nodes may stop for good in a run, without notice. Default: 0.
    pub fn permanent_failures(mut self, count: u32) -> Self {
        self.inner.options.permanent_failures = count;
        self
    }
}
