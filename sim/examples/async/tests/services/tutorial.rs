//! The code of docs/harness/async.md.

use std::{sync::Mutex, time::Duration};

use harness::{
    NodeId, Sim,
    service::{Async, Env, Refusal, Service},
    specs::{Counter, CounterRequest},
};
use tokio::time::timeout;

const PRIMARY: NodeId = 1;

pub struct Server {
    env: Env<Self>,
    /// The idempotency keys of the increments, in order. The count is their number.
    log: Mutex<Vec<u64>>,
}

impl Server {
    fn apply(&self, key: u64, request: CounterRequest) -> u64 {
        let mut log = self.log.lock().unwrap();
        if self.env.has_flag("fixed")
            && let Some(index) = log.iter().position(|&logged| logged == key)
        {
            return index as u64 + 1;
        }
        if request == CounterRequest::Increment {
            log.push(key);
            self.env.append(key);
        }
        log.len() as u64
    }
}

impl Service for Server {
    type Call = (u64, CounterRequest);
    type Answer = u64;
    type Record = u64;
    type Spec = Counter;

    async fn start(env: Env<Self>, recovered: Vec<u64>) -> Self {
        Self { env, log: Mutex::new(recovered) }
    }

    async fn request(&self, request: CounterRequest) -> Result<u64, Refusal> {
        let key = self.env.seed();
        for _ in 0..3 {
            let call = self.env.call(PRIMARY, (key, request));
            if let Ok(count) = timeout(Duration::from_millis(200), call).await {
                return Ok(count);
            }
        }
        Err(Refusal::Unknown)
    }

    async fn serve(&self, _: NodeId, (key, request): Self::Call) -> Option<u64> {
        let count = self.apply(key, request);
        self.env.sync().await;
        Some(count)
    }
}

#[test]
fn counter_is_linearizable() {
    Sim::<Async<Server>>::new().nodes(2..=3).flag("fixed").seeds(40).check();
}

#[test]
fn retry_without_deduplication_is_found() {
    let failure = crate::minimal_failure(Sim::<Async<Server>>::new().nodes(2..=3));
    assert_eq!(failure.violation.property, "linearizability");
    assert_eq!(crate::requests(&failure), 1);
}

/// Commit c9aa626 wrote this file. Never edit it.
#[test]
fn format_2_scenario_of_c9aa626_keeps_its_verdict() {
    let stored = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/c9aa626");
    let scenario = stored.join("retry.ron");
    let dir = tempfile::tempdir().unwrap();
    let sim = || Sim::<Async<Server>>::new().directory(dir.path());

    let failure = sim().replay(&scenario).unwrap_err();
    assert_eq!(failure.violation.property, "linearizability", "{failure}");
    sim().flag("fixed").replay(&scenario).expect("the fixed service passes");
}
