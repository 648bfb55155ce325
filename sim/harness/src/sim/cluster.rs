//! The options of a simulation that describe a whole system: roles, configuration, the workload and fault points.

use std::{any::Any, fmt::Debug, sync::Arc, time::Duration};

use sim_engine::{platform::site::Config, util::random::Random, workload::Workload};

use super::{
    Sim,
    role::{Role, Roles},
};
use crate::node::{boxed_spec::SpecType, checks::micros, interface::Node, view::Nodes};

impl Sim<Roles> {
    /// Creates a simulation of a system with several kinds of server. It has the default options and no nodes: add them
    /// with [`role`](Self::role). [`Role`] has an example.
    pub fn cluster() -> Self {
        let mut sim = Self::new();
        sim.inner.checks.roles = Arc::default();
        sim
    }
}

/// Whole systems.
impl<N: Node> Sim<N> {
    /// Adds a named group of nodes of another type. Nodes exchange messages where their types agree, and async services meet
    /// through streams and `call_service` whatever their types.
    ///
    /// Requests go to the first role whose `Spec` has those of the workload.
    pub fn role<M: Node>(mut self, role: Role<M>) -> Self {
        self.inner.add_server_role(role.inner);
        self
    }

    /// Hands a value to all nodes, which read it by its type with [`Io::config`](crate::Io::config). It may be a factory, such as
    /// a boxed function. All runs share it, so it must not change.
    pub fn config(mut self, value: impl Any + Send + Sync) -> Self {
        self.inner.checks.configs.push(Config::fixed(value));
        self
    }

    /// Like [`config`](Self::config), with a value that `draw` makes for each run from its seed. The story shows it.
    pub fn config_with<T: Any + Debug + Send + Sync>(
        mut self,
        draw: impl Fn(&mut Random) -> T + Send + Sync + 'static,
    ) -> Self {
        self.inner.checks.configs.push(Config::drawn(draw));
        self
    }

    /// Sets the requests and the check of their history. The nodes' `Spec` must have the same requests and responses, as
    /// [`Requests<W>`](crate::workload::Requests) does. By default the workload is that `Spec`.
    pub fn workload(mut self, workload: impl Workload) -> Self {
        self.inner.set_workload(SpecType::of_workload(workload));
        self
    }

    /// Like [`always`](Self::always), for an invariant that spans several roles.
    pub fn cluster_always(
        mut self,
        name: &'static str,
        holds: impl Fn(Nodes<'_>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.inner.checks.always.push((name, Arc::new(move |nodes| holds(Nodes(nodes)))));
        self
    }

    /// Like [`eventually`](Self::eventually), for a condition that spans several roles.
    pub fn cluster_eventually(
        mut self,
        name: &'static str,
        holds: impl Fn(Nodes<'_>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.inner.checks.eventually(name, Arc::new(move |nodes| holds(Nodes(nodes))));
        self
    }

    /// Holds the requests and the administrative steps back until a condition has held once. A sweep fails if it never does before
    /// the faults heal. By default they begin at once.
    pub fn load_after(
        mut self,
        name: &'static str,
        is_ready: impl Fn(Nodes<'_>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.inner.checks.readiness = Some((name, Arc::new(move |nodes| is_ready(Nodes(nodes)))));
        self
    }

    /// Gives the cluster this much simulated time, at most 10 minutes, before the [`duration`](Self::duration) of requests and
    /// faults begins. Default: none, or for programs the time that they take to serve without faults.
    pub fn warm_up(mut self, duration: Duration) -> Self {
        self.inner.settings.warm_up_ms = micros(duration) / 1_000;
        self.inner.has_warm_up = true;
        self
    }

    /// Declares a [fault point](crate::buggify), so that a pass lists it even if its code never runs.
    pub fn fault_point(mut self, name: &'static str) -> Self {
        self.inner.fault_points.push(name);
        self
    }
}
