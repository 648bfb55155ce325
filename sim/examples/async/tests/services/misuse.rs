//! A service that escapes the simulation, panics or runs away fails with the cause.

use std::{
    collections::HashSet,
    future::pending,
    time::{Duration, Instant, SystemTime},
};

use harness::{
    Sim,
    service::{Async, Env, Refusal, Service},
    specs::{Counter, CounterRequest},
};
use tokio::{
    io::{AsyncWriteExt as _, copy, sink},
    sync::oneshot,
    time::sleep,
};

use crate::failure;

/// A counter on n1, which first makes the mistake that its flag names.
struct Faulty {
    env: Env<Self>,
    count: std::cell::Cell<u64>,
    _guard: Guard,
}

/// Acts when a crash drops it.
struct Guard(Env<Faulty>);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.send(99, "sent after the crash".into());
        tokio::spawn(async {});
    }
}

impl Faulty {
    async fn make_mistake(&self) {
        let env = &self.env;
        let is = |flag| self.env.has_flag(flag);

        if is("hash order") {
            env.send(2, format!("{:?}", (0..9).collect::<HashSet<u32>>()));
        } else if is("thread_rng") {
            env.send(2, rand::random::<u64>().to_string());
        } else if is("random record") {
            env.append(rand::random::<u64>().to_string());
        } else if is("system time") {
            env.send(2, format!("{:?}", SystemTime::now()));
        } else if is("instant") {
            env.send(2, format!("{:?}", Instant::now().elapsed()));
        } else if is("thread") {
            let (sender, receiver) = oneshot::channel();
            let (go, wait) = std::sync::mpsc::channel::<()>();
            std::thread::spawn(move || sender.send(wait.recv()));
            tokio::spawn(async move {
                sleep(Duration::from_millis(1)).await;
                drop(go);
            });
            let _ = receiver.await;
        } else if is("socket") {
            drop(
                tokio::net::TcpListener::bind(std::net::SocketAddr::from(([127, 0, 0, 1], 0)))
                    .await,
            );
        } else if is("panic") {
            drop(tokio::spawn(async { panic!("out of cheese") }).await);
        } else if is("no such node") {
            env.call(9, String::new()).await;
        }
    }

    async fn run_away(&self) {
        let env = &self.env;
        let is = |flag| self.env.has_flag(flag);

        while is("spin") {
            tokio::task::yield_now().await;
        }
        while is("tasks") {
            tokio::spawn(pending::<()>());
        }
        while is("slow tasks") {
            for _ in 0..10_000 {
                drop(tokio::spawn(pending::<()>()));
            }
            sleep(Duration::from_millis(1)).await;
        }
        while is("bytes") {
            env.append("x".repeat(100_000));
        }

        if is("streams") {
            let _listener = env.listen(1);
            let mut streams = Vec::new();
            loop {
                streams.push(env.connect(1, 1).await);
            }
        }
        for (flag, length) in [("large writes", 50_000), ("tiny writes", 1)] {
            if is(flag) {
                write_without_pause(env, length).await;
            }
        }

        if is("block") {
            std::thread::sleep(Duration::from_secs(3_600));
        }
    }
}

async fn write_without_pause(env: &Env<Faulty>, length: usize) {
    let Ok(mut listener) = env.listen(1) else { return };
    tokio::spawn(async move { copy(&mut listener.accept().await?, &mut sink()).await });

    let Ok(mut stream) = env.connect(1, 1).await else { return };
    let bytes = vec![0; length];
    while stream.write_all(&bytes).await.is_ok() {}
}

impl Service for Faulty {
    type Call = String;
    type Answer = ();
    type Record = String;
    type Spec = Counter;

    async fn start(env: Env<Self>, recovered: Vec<String>) -> Self {
        let count = recovered.len() as u64;
        Self { _guard: Guard(env.clone()), env, count: count.into() }
    }

    async fn request(&self, request: CounterRequest) -> Result<u64, Refusal> {
        if self.env.id() != 1 {
            return Err(Refusal::Rejected);
        }

        self.make_mistake().await;
        self.run_away().await;

        if request == CounterRequest::Increment {
            self.count.update(|count| count + 1);
            self.env.append(String::new());
        }

        let count = self.count.get();
        self.env.sync().await;
        Ok(count)
    }
}

fn sim() -> Sim<Async<Faulty>> {
    Sim::new().nodes(2..=2).seeds(20).shrink_for(Duration::from_secs(2))
}

#[track_caller]
fn assert_fails(sim: Sim<Async<Faulty>>, property: &str, cause: &str) {
    let violation = failure(sim).violation;
    assert!(violation.property == property || violation.also.contains(&property), "{violation}");
    assert!(violation.what.contains(cause), "{violation}");
}

#[test]
fn destructors_have_no_effect_in_a_crash() {
    sim().check();
}

#[test]
fn nondeterminism_is_reported_with_its_likely_cause() {
    for (flag, cause) in [
        ("hash order", "likely cause is the iteration order"),
        ("thread_rng", "likely cause is a random number"),
        ("random record", "likely cause is a random number"),
        ("system time", "likely cause is a real clock"),
        ("instant", "likely cause is a real clock"),
        ("thread", "thread"),
        ("socket", "used `tokio::net`"),
    ] {
        assert_fails(sim().flag(flag), "determinism", cause);
    }
}

#[test]
fn panic_fails_the_run_even_if_the_task_is_joined() {
    assert_fails(sim().flag("panic"), "invariant", "out of cheese");
}

#[test]
fn call_to_a_missing_node_names_the_nodes() {
    assert_fails(sim().flag("no such node"), "misuse", "to n9, but the nodes are n1 to n2");
}

#[test]
fn runaways_meet_their_limits() {
    for (flag, limit) in [
        ("spin", "exceeded 200000 polls"),
        ("tasks", "exceeded 100000 tasks"),
        ("slow tasks", "exceeded 100000 tasks"),
        ("bytes", "a large message counts as several"),
        ("streams", "exceeded 1024 open streams"),
        ("large writes", "sends without a pause"),
        ("tiny writes", "sends without a pause"),
    ] {
        assert_fails(sim().step_timeout(Duration::from_secs(60)).flag(flag), "runaway", limit);
    }
}

#[test]
fn blocked_task_meets_the_watchdog() {
    assert_fails(
        sim().flag("block").step_timeout(Duration::from_secs(1)),
        "runaway",
        "a blocking call",
    );
}
