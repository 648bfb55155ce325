//! Failover of the `kv` client while nodes are killed, paused and restarted.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use kv::{
    client::{Client, ClientConfig, ClientError},
    core::quorum::Level,
};
use rustix::process::Signal;
use tests::{cluster::Cluster, history::History, process::eventually};

/// Number of keys. Each has a single writer task.
const KEYS: usize = 8;

/// State shared by the test and the writers.
#[derive(Default)]
struct Progress {
    /// The number of acknowledged writes.
    acked: AtomicU64,
    /// The number of indeterminate writes.
    unknown: AtomicU64,
    stop: AtomicBool,
}

/// Writes increasing values, and checks a read against the history after each.
async fn write(client: Client, key: String, progress: Arc<Progress>) {
    let mut history = History::default();
    for value in 1.. {
        match client.put(&key, value.to_string()).await {
            Ok(()) => {
                history.written(value);
                progress.acked.fetch_add(1, Relaxed);
            }
            Err(ClientError::Unknown(_)) => {
                history.perhaps_written(value);
                progress.unknown.fetch_add(1, Relaxed);
            }
            Err(ClientError::NotDone(_)) => {}
            Err(error @ ClientError::Refused(_)) => panic!("{error}"),
        }
        if let Ok(found) = client.get(&key).await {
            let found = found.map(|text| String::from_utf8(text).unwrap().parse().unwrap());
            history.read(found).unwrap();
        }
        if progress.stop.load(Relaxed) {
            return;
        }
    }
}

#[test]
fn client_fails_over_and_reports_each_write_outcome() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    let progress = Arc::new(Progress::default());
    // Only this level orders writes that go through different coordinators.
    let level = Some(Level::Linearizable);
    let config = ClientConfig { read: level, write: level, ..ClientConfig::default() };
    let nodes = [0, 1, 2].map(|node| cluster.address(node));
    let writers = thread::spawn({
        let progress = progress.clone();
        move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(async {
                let client = Client::connect(&nodes, config).await.unwrap();
                let keys =
                    (0..KEYS).map(|key| write(client.clone(), format!("k{key}"), progress.clone()));
                let writers: Vec<_> = keys.map(tokio::spawn).collect();
                for writer in writers {
                    writer.await.unwrap();
                }
            });
        }
    });
    let wait_for_writes = |what: &str| {
        let before = progress.acked.load(Relaxed);
        eventually(what, || {
            assert!(!writers.is_finished(), "a writer exited: {what}");
            (progress.acked.load(Relaxed) > before + 200).then_some(())
        });
    };
    wait_for_writes("writes with all nodes up");
    for node in 0..3 {
        let killed = usize::from(node);
        cluster.nodes[killed].kill();
        wait_for_writes("writes with one node killed");
        cluster.nodes[killed] = cluster.process(node);
        wait_for_writes("writes while the node restarts");
    }
    cluster.nodes[0].signal(Signal::STOP);
    wait_for_writes("writes with one node paused");
    cluster.nodes[0].signal(Signal::CONT);
    wait_for_writes("writes after the node resumes");
    progress.stop.store(true, Relaxed);
    writers.join().unwrap();
    println!(
        "{} writes acknowledged, {} indeterminate",
        progress.acked.load(Relaxed),
        progress.unknown.load(Relaxed)
    );
}

#[test]
fn connect_fails_on_unreachable_node_or_session_level() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let deadline = Duration::from_millis(300);
    let config = ClientConfig { deadline, ..ClientConfig::default() };
    let session_config = ClientConfig { read: Some(Level::Session), ..config.clone() };
    runtime.block_on(async {
        let error = Client::connect(&["127.0.0.1:1"], config).await.unwrap_err();
        assert!(error.to_string().starts_with("nothing was done: 127.0.0.1:1: "), "{error}");
        let error = Client::connect(&["127.0.0.1:1"], session_config).await.unwrap_err();
        assert!(matches!(error, ClientError::Refused(_)), "{error}");
    });
}
