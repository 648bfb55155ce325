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
struct Seen {
    /// The number of acknowledged writes.
    done: AtomicU64,
    /// The number of indeterminate writes.
    unknown: AtomicU64,
    is_over: AtomicBool,
}

/// Writes increasing values, and checks a read against the history after each.
async fn write(client: Client, key: String, seen: Arc<Seen>) {
    let mut history = History::default();
    for value in 1.. {
        match client.put(&key, value.to_string()).await {
            Ok(()) => {
                history.written(value);
                seen.done.fetch_add(1, Relaxed);
            }
            Err(ClientError::Unknown(_)) => {
                history.perhaps_written(value);
                seen.unknown.fetch_add(1, Relaxed);
            }
            Err(ClientError::NotDone(_)) => {}
            Err(why @ ClientError::Refused(_)) => panic!("{why}"),
        }
        if let Ok(found) = client.get(&key).await {
            let found = found.map(|text| String::from_utf8(text).unwrap().parse().unwrap());
            history.read(found).unwrap();
        }
        if seen.is_over.load(Relaxed) {
            return;
        }
    }
}

#[test]
fn the_client_goes_on_while_nodes_die_and_says_what_became_of_each_write() {
    let mut cluster = Cluster::start_with_data(3, &[]);
    let seen = Arc::new(Seen::default());
    // Only this level orders writes that go through different coordinators.
    let level = Some(Level::Linearizable);
    let config = ClientConfig { read: level, write: level, ..ClientConfig::default() };
    let nodes = [0, 1, 2].map(|node| cluster.address(node));
    let writers = thread::spawn({
        let seen = seen.clone();
        move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(async {
                let client = Client::connect(&nodes, config).await.unwrap();
                let keys =
                    (0..KEYS).map(|key| write(client.clone(), format!("k{key}"), seen.clone()));
                let writers: Vec<_> = keys.map(tokio::spawn).collect();
                for writer in writers {
                    writer.await.unwrap();
                }
            });
        }
    });
    let goes_on = |what: &str| {
        let before = seen.done.load(Relaxed);
        eventually(what, || {
            assert!(!writers.is_finished(), "a writer exited: {what}");
            (seen.done.load(Relaxed) > before + 200).then_some(())
        });
    };
    goes_on("writes with all nodes up");
    for node in 0..3 {
        let killed = usize::from(node);
        cluster.nodes[killed].kill();
        goes_on("writes with one node killed");
        cluster.nodes[killed] = cluster.process(node);
        goes_on("writes while the node restarts");
    }
    cluster.nodes[0].signal(Signal::STOP);
    goes_on("writes with one node paused");
    cluster.nodes[0].signal(Signal::CONT);
    goes_on("writes after the node resumes");
    seen.is_over.store(true, Relaxed);
    writers.join().unwrap();
    println!(
        "{} writes acknowledged, {} indeterminate",
        seen.done.load(Relaxed),
        seen.unknown.load(Relaxed)
    );
}

#[test]
fn where_no_node_is_the_client_says_so_in_time() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let deadline = Duration::from_millis(300);
    let config = ClientConfig { deadline, ..ClientConfig::default() };
    let of_session = ClientConfig { read: Some(Level::Session), ..config.clone() };
    runtime.block_on(async {
        let why = Client::connect(&["127.0.0.1:1"], config).await.unwrap_err();
        assert!(why.to_string().starts_with("nothing was done: 127.0.0.1:1: "), "{why}");
        let why = Client::connect(&["127.0.0.1:1"], of_session).await.unwrap_err();
        assert!(matches!(why, ClientError::Refused(_)), "{why}");
    });
}
