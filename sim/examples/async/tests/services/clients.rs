//! The test's own clients, and its administrative steps.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::pending,
    time::Duration,
};

use harness::{
    NodeId, Role, Roles, Sim,
    service::{Async, Client, Control, Env, HostResult, Refusal, Service},
    specs::{Counter, CounterRequest},
};
use tokio::time::timeout;

use crate::{assert_same_logs_in_another_process, failure, minimal_failure, requests};

const RPC_TIMEOUT: Duration = Duration::from_millis(300);

/// A counter that serves each idempotency key once.
struct Database(RefCell<BTreeMap<u64, u64>>, Cell<u64>);

impl Service for Database {
    type Call = (u64, CounterRequest);
    type Answer = u64;
    type Record = ();
    type Spec = ();

    async fn start(_: Env<Self>, _: Vec<()>) -> Self {
        Self(RefCell::default(), Cell::default())
    }

    async fn request(&self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }

    async fn serve(&self, _: NodeId, (key, request): Self::Call) -> Option<u64> {
        let Self(served, count) = self;
        Some(*served.borrow_mut().entry(key).or_insert_with(|| {
            count.update(|count| count + u64::from(request == CounterRequest::Increment));
            count.get()
        }))
    }
}

async fn retrying_client(client: Client<Counter>) -> HostResult {
    let database = *client.nodes_of("database").start();
    // Keys that are counted from zero repeat after a crash.
    let mut key = if client.has_flag("counted keys") {
        u64::from(client.id()) << 32
    } else {
        client.seed() >> 1
    };

    loop {
        let operation = client.next().await;
        key += 1;

        let count = loop {
            let call = client.call_service::<Database>(database, (key, *operation.request()));
            match timeout(RPC_TIMEOUT, call).await {
                Ok(count) => break count,
                Err(_) => key += u64::from(client.has_flag("new key")),
            }
        };
        operation.complete(Ok(count));
    }
}

fn with_clients<F: Future<Output = HostResult> + 'static>(
    client: fn(Client<Counter>) -> F,
) -> Sim<Roles> {
    let database = Role::<Async<Database>>::new("database", 1..=1).reliable();
    Sim::cluster().role(database).own_clients(Counter::default(), client).seeds(25)
}

#[track_caller]
fn assert_fails(sim: Sim<Roles>, property: &str, cause: &str) {
    let failure = failure(sim.shrink_for(Duration::ZERO));
    assert_eq!(failure.violation.property, property, "{failure}");
    assert!(failure.violation.what.contains(cause), "{failure}");
}

#[test]
fn retries_with_one_key_pass() {
    with_clients(retrying_client).check();
}

#[test]
fn clients_give_the_same_logs_in_another_process() {
    assert_same_logs_in_another_process(with_clients(retrying_client));
}

#[test]
fn links_of_clients_fail_and_their_operations_shrink() {
    let failure = minimal_failure(with_clients(retrying_client).flag("new key"));
    assert_eq!(failure.violation.property, "linearizability");
    assert_eq!(requests(&failure), 1, "{failure}");
}

#[test]
fn clients_crash() {
    let failure = minimal_failure(with_clients(retrying_client).flag("counted keys"));
    assert_eq!(failure.violation.property, "linearizability");
    assert!(requests(&failure) <= 3, "{failure}");
    assert!(failure.story.unwrap().contains("crash of client"));
}

#[test]
fn client_that_never_ends_or_records_nothing_is_named() {
    assert_fails(with_clients(|_| pending()), "liveness", "has not taken it with `next`");

    assert_fails(
        with_clients(|_| async { Err("no such host".into()) }),
        "liveness",
        "with the error: no such host",
    );

    let hangs = with_clients(|client| async move {
        let _operation = client.next().await;
        pending().await
    });
    assert_fails(hangs, "liveness", "has not completed it");

    let records_nothing = with_clients(|client| async move {
        loop {
            drop(client.next().await);
        }
    });
    assert_fails(records_nothing, "liveness", "dropped by its client");
}

/// A node that serves while the administrator has it activated.
struct Worker {
    env: Env<Self>,
    is_active: Cell<bool>,
}

impl Service for Worker {
    type Call = bool;
    type Answer = ();
    type Record = bool;
    type Spec = ();

    async fn start(env: Env<Self>, recovered: Vec<bool>) -> Self {
        let is_active = recovered.last().copied().unwrap_or(env.nodes().contains(&env.id()));
        Self { env, is_active: is_active.into() }
    }

    async fn request(&self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }

    async fn serve(&self, _: NodeId, is_active: bool) -> Option<()> {
        self.is_active.set(is_active);
        if !self.env.has_flag("volatile") {
            self.env.append(is_active);
            self.env.sync().await;
        }
        Some(())
    }
}

async fn activate(control: Control, node: NodeId, is_active: bool) -> HostResult {
    Ok(timeout(RPC_TIMEOUT, control.call_service::<Worker>(node, is_active)).await?)
}

fn workers() -> Role<Async<Worker>> {
    let all_serve = |nodes: &[&Async<Worker>]| {
        nodes.len() >= 2
            && nodes.iter().all(|node| node.service().is_some_and(|it| it.is_active.get()))
    };
    Role::new("worker", 2..=2)
        .spares(2)
        .on_add(|control, node| activate(control, node, true))
        .on_remove(|control, node| activate(control, node, false))
        .eventually("all serve", all_serve)
}

#[test]
fn administrative_steps_interleave_with_faults_and_shrink() {
    let sim =
        || Sim::cluster().role(workers()).admin_step("idle", |_, _| async { Ok(()) }).seeds(40);
    let summary = sim().run().unwrap().to_string();
    for step in ["add", "remove", "idle"] {
        assert!(summary.contains(&format!("administrative step {step}: ")), "{summary}");
    }

    let failure = minimal_failure(sim().flag("volatile"));
    assert_eq!(failure.violation.property, "convergence");
    assert_eq!(failure.story.unwrap().matches("done: ").count(), 1);
}

#[test]
fn step_that_never_succeeds_is_named_with_its_error() {
    let sim =
        Sim::cluster().role(workers()).admin_step("rotate", |_, _| async { Err("no key".into()) });
    assert_fails(sim, "liveness", "Its last error: no key");
}
