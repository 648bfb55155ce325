//! The options of a simulation that are async code: hosts, clients, scripts and administrative steps.

use std::time::Duration;

use sim_engine::{platform::topology::NodeId, workload::Workload};

use super::{Sim, role::Role};
use crate::node::{
    boxed_spec::SpecType,
    checks::truncate_to_micros,
    interface::Node,
    service::{
        Client, Control, HostResult,
        client::client_role,
        control::{admin_handler, admin_role, script_role},
        host::server_role,
    },
};

/// Hosts, clients and scripts, with the cargo feature `async`.
impl<N: Node> Sim<N> {
    /// Adds a server that is a function, which runs at each start and uses the sockets of [`net`](crate::net). If it returns an
    /// error, the run fails. For storage, several nodes or invariants, use a [`role`](Self::role).
    pub fn host<F>(mut self, name: &str, serve: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = HostResult> + 'static,
    {
        self.inner.add_named_role(server_role(name, serve));
        self
    }

    /// Sets the workload, and replaces the harness's [`clients`](Self::clients) with as many of the test's own. Each runs `client`
    /// on a host of its own, which crashes and whose links fail. If the function returns, it is called again 100 ms later.
    ///
    /// A client takes its operations from the plan, so they shrink, and the final requests are among them. It decides how long to
    /// retry, but must complete each within the [`liveness`](Self::liveness) limit once the faults have healed.
    ///
    /// ```no_run
    /// # use harness::{Sim, service::Refusal, specs::{Counter, CounterRequest}};
    /// # async fn send(_: &CounterRequest) -> Result<u64, Refusal> { Ok(0) }
    /// # let _ =
    /// Sim::cluster().own_clients(Counter::default(), |client| async move {
    ///     loop {
    ///         let operation = client.next().await;
    ///         let outcome = send(operation.request()).await;
    ///         operation.complete(outcome);
    ///     }
    /// });
    /// ```
    pub fn own_clients<W: Workload, F>(
        mut self,
        workload: W,
        client: impl Fn(Client<W>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = HostResult> + 'static,
    {
        self.inner.set_workload(SpecType::of_workload(workload));
        self.inner.add_role(client_role(client));
        self
    }

    /// Drives each run by hand, from a host with this name. The harness then injects no faults, and generates no requests unless
    /// the test sets [`requests`](Self::requests); the seeds vary latencies and random numbers.
    ///
    /// A failed assertion or an error fails the run, with its story. When the script returns, its faults heal, and the final
    /// requests and checks follow as in any run.
    pub fn script<F>(
        mut self,
        name: &str,
        script: impl Fn(Control) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = HostResult> + 'static,
    {
        self.inner.add_script(script_role(name, script));
        self
    }

    /// Sets the simulated time, at most an hour, within which a script must end. Default: 60 s.
    pub fn script_limit(mut self, limit: Duration) -> Self {
        self.inner.checks.script_limit = truncate_to_micros(limit);
        self
    }

    /// Adds an administrative step of the test's own, such as a change of the configuration, which runs as those of
    /// [`Role::on_add`] do. It gets a number below 1,000 from the plan, to choose by.
    pub fn admin_step<F>(
        mut self,
        name: &'static str,
        step: impl Fn(Control, u32) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = HostResult> + 'static,
    {
        self.inner.checks.admin_steps.push((name, admin_handler(step)));
        self.inner.add_admin(admin_role);
        self
    }
}

/// Administrative steps, with the cargo feature `async`.
impl<N: Node> Role<N> {
    /// Sets the step that makes a [spare](Self::spares) a member, once it has started.
    ///
    /// A run has up to five steps, at random times among its faults and one at a time. They run on the host `admin`. A step must
    /// be idempotent: it is tried again if it returns an error or takes four client timeouts, and must succeed within the
    /// [`liveness`](Sim::liveness) limit once the faults have healed.
    pub fn on_add<F>(mut self, step: impl Fn(Control, NodeId) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = HostResult> + 'static,
    {
        self.inner.options.on_add = Some(admin_handler(step));
        self.inner.admin = Some(admin_role);
        self
    }

    /// Sets the step that removes a member, which is then stopped for good. The role keeps at least its smallest size. The step
    /// also follows a [permanent failure](Self::permanent_failures).
    pub fn on_remove<F>(
        mut self,
        step: impl Fn(Control, NodeId) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = HostResult> + 'static,
    {
        self.inner.options.on_remove = Some(admin_handler(step));
        self.inner.admin = Some(admin_role);
        self
    }

    /// Sets the step that follows a restart with an [empty disk](Self::wipes). No other step begins until it has ended, so it can
    /// wait for the node to catch up.
    pub fn on_wipe<F>(mut self, step: impl Fn(Control, NodeId) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = HostResult> + 'static,
    {
        self.inner.options.on_wipe = Some(admin_handler(step));
        self.inner.admin = Some(admin_role);
        self
    }
}
