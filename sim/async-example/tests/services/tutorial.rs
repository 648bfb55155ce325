//! The code of docs/testing/async.md.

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

/// Commit c9aa626 wrote these files. Never edit them.
#[test]
fn format_2_scenario_of_c9aa626_keeps_its_verdict_and_its_event_log() {
    let stored = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/c9aa626");
    let scenario = stored.join("retry.ron");
    let dir = tempfile::tempdir().unwrap();
    let sim = || Sim::<Async<Server>>::new().directory(dir.path());

    let failure = sim().replay(&scenario).unwrap_err();
    assert_eq!(failure.violation.property, "linearizability", "{failure}");
    sim().flag("fixed").replay(&scenario).expect("the fixed service passes");

    let log = dir.path().join("log");
    let _ =
        sim().main_with(["counter".into(), "replay".into(), scenario, "--log".into(), log.clone()]);
    let expected = std::fs::read_to_string(stored.join("retry.log")).unwrap();
    let actual = std::fs::read_to_string(log).unwrap();
    assert_eq!(harness::low_level::log::first_difference(&expected, &actual), None);
}

/// In revision 0, these start times of n2 and n3 differ in the same bits as their numbers.
#[test]
fn released_scenario_gives_no_two_processes_the_same_seeds() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("scenario");
    let text = "(version: 2, scenario: (version: 1, seed: 7,
        cluster: (nodes: 3, sync_us: (100, 100), client_timeout_us: 500000),
        network: (usual: (latency_us: (100, 100), loss: 0, duplicate: 0, reorder: 0), links: []),
        operations: [(client: 0, after_us: 100000, node: 2, action: Increment),
                     (client: 0, after_us: 1000, node: 3, action: Increment)],
        faults: [], heal_at_ms: 1000, converge_within_ms: 10500),
        extension: (faults: [(at_us: 65000, for_us: 536, kind: Basic(Crash([3])))]))";
    std::fs::write(&path, text).unwrap();
    Sim::<Async<Server>>::new().flag("fixed").directory(directory.path()).replay(path).unwrap();
}
