//! The library's own client, while nodes of a cluster die, stand still and come back.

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

/// Each has a task that alone writes it.
const KEYS: usize = 8;

/// What the writers have seen so far.
#[derive(Default)]
struct Seen {
    /// Writes that were answered with OK.
    done: AtomicU64,
    /// Writes that may or may not have taken effect.
    unknown: AtomicU64,
    is_over: AtomicBool,
}

/// Writes growing values, reads each back, and checks what it finds.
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
    // The order of writes through different nodes is certain at this level alone.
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
            assert!(!writers.is_finished(), "a writer ended: {what}");
            (seen.done.load(Relaxed) > before + 200).then_some(())
        });
    };
    goes_on("with all nodes");
    for node in 0..3 {
        let killed = usize::from(node);
        cluster.nodes[killed].kill();
        goes_on("with one node killed");
        cluster.nodes[killed] = cluster.process(node);
        goes_on("while it comes back");
    }
    cluster.nodes[0].signal(Signal::STOP);
    goes_on("with one node standing still");
    cluster.nodes[0].signal(Signal::CONT);
    goes_on("with all nodes again");
    seen.is_over.store(true, Relaxed);
    writers.join().unwrap();
    println!("{} writes done, {} unknown", seen.done.load(Relaxed), seen.unknown.load(Relaxed));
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
