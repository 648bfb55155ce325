//! A load of conditional writes: a client at each node increments the same counters, with INCR and with a script.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use tests::{cluster::Cluster, process::eventually, session::Session};

/// Enough slots that each node proposes for some.
const COUNTERS: usize = 15;
const COMMANDS: [&str; 2] = ["INCR", r#"EVAL "return redis.call('INCR', KEYS[1])" 1"#];
/// The errors that a restart or a busy machine may cause, and that mean that nothing was applied.
const REFUSALS: [&str; 5] = ["UNAVAILABLE", "LOADING", "BUSY", "CLOCK", "PAUSED"];
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The result of each increment of each counter. `None`: the outcome is unknown.
type Results = [Vec<Option<usize>>; COUNTERS];

pub struct Counters {
    /// The number of acknowledged increments at each node. Dropping it stops that node's client.
    acknowledged: Vec<Arc<AtomicUsize>>,
    clients: Vec<JoinHandle<Results>>,
}

impl Counters {
    pub fn start(cluster: &Cluster) -> Self {
        let start = |node| {
            let address = cluster.address(node);
            let acknowledged = Arc::default();
            let weak = Arc::downgrade(&acknowledged);
            (acknowledged, thread::spawn(move || increment(address, &weak)))
        };
        let (acknowledged, clients) = (0..cluster.size()).map(start).unzip();
        Self { acknowledged, clients }
    }

    /// Waits until each of these nodes has acknowledged every command on every counter once more.
    pub fn wait_for(&self, nodes: &[u16]) {
        for node in nodes {
            let count = || self.acknowledged[usize::from(*node)].load(Ordering::Relaxed);
            let goal = count() + COUNTERS * COMMANDS.len();
            eventually("acknowledged increments", || (count() >= goal).then_some(()));
        }
    }

    /// Asserts that each acknowledged increment counted once, and each with an unknown outcome at most once.
    pub fn stop_and_check(self, cluster: &Cluster) {
        drop(self.acknowledged);
        let clients: Vec<_> = self.clients.into_iter().map(|it| it.join().unwrap()).collect();
        for counter in 0..COUNTERS {
            let results = || clients.iter().flat_map(|client| &client[counter]);
            let mut seen = BTreeSet::new();
            for result in results().flatten() {
                assert!(seen.insert(*result), "two increments of count:{counter} gave {result}");
            }
            let possible = *seen.last().unwrap()..=results().count();
            for node in 0..cluster.size() {
                let read = || cluster.session(node).try_ask(&format!("INCRBY count:{counter} 0"));
                let value: usize = eventually("a count", || read().ok()?.parse().ok());
                assert!(possible.contains(&value), "count:{counter} is {value}, not {possible:?}");
            }
        }
        let results = || clients.iter().flatten().flatten();
        let unknown = results().filter(|result| result.is_none()).count();
        println!("{} increments, {unknown} with an unknown outcome", results().count());
    }
}

fn increment(node: SocketAddr, acknowledged: &Weak<AtomicUsize>) -> Results {
    let mut results = Results::default();
    let mut connected = None;
    while let Some(acknowledged) = acknowledged.upgrade() {
        let Some(mut session) = connected.take().or_else(|| Session::open(node).ok()) else {
            thread::sleep(RETRY_DELAY);
            continue;
        };
        let number = acknowledged.load(Ordering::Relaxed);
        let counter = number % COUNTERS;
        let command = COMMANDS[number / COUNTERS % COMMANDS.len()];
        let Ok(reply) = session.try_ask(&format!("{command} count:{counter}")) else {
            results[counter].push(None);
            thread::sleep(RETRY_DELAY);
            continue;
        };
        connected = Some(session);
        if let Ok(result) = reply.parse() {
            results[counter].push(Some(result));
            acknowledged.fetch_add(1, Ordering::Relaxed);
        } else if reply.starts_with("TIMEOUT") {
            results[counter].push(None);
        } else {
            assert!(REFUSALS.iter().any(|code| reply.starts_with(code)), "{command}: {reply}");
            thread::sleep(RETRY_DELAY);
        }
    }
    results
}
