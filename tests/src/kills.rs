//! Crash workload: clients write while all nodes are killed, and every acknowledged write must survive.

use std::{
    net::SocketAddr,
    panic::{catch_unwind, resume_unwind},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use redis::Commands as _;

use crate::{
    cluster::Cluster,
    process::{TEST_TIMEOUT, eventually},
};

/// A writer's delay after an error reply.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// A key to which one client writes increasing numbers.
#[derive(Clone, Debug)]
pub struct Written {
    key: String,
    /// The highest number acknowledged, and the highest sent.
    acknowledged: u64,
    sent: u64,
}

impl Written {
    /// Returns `count` unwritten keys.
    pub fn keys(count: usize) -> Vec<Self> {
        let key = |n| Self { key: format!("counter {n}"), acknowledged: 0, sent: 0 };
        (0..count).map(key).collect()
    }

    /// Returns the highest number that was acknowledged.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// Writes to a node until the connection fails or `stop` is set. Adds the acknowledged writes to `count`.
    fn write(&mut self, address: SocketAddr, stop: &AtomicBool, count: &AtomicU64) {
        let client = redis::Client::open(format!("redis://{address}"));
        let client = client.expect("an address");
        let Ok(mut connection) = client.get_connection_with_timeout(TEST_TIMEOUT) else {
            return;
        };
        let _ = connection.set_read_timeout(Some(TEST_TIMEOUT));

        while !stop.load(Ordering::Acquire) {
            self.sent += 1;
            match connection.set::<_, _, ()>(&self.key, self.sent) {
                Ok(()) => {
                    self.acknowledged = self.sent;
                    count.fetch_add(1, Ordering::Relaxed);
                }
                Err(error) if error.code().is_some() => std::thread::sleep(RETRY_INTERVAL),
                Err(_) => break,
            }
        }
    }

    /// Reads the key, and checks that its value was written and is no older than the last acknowledged one.
    fn verify(&self, cluster: &Cluster, node: u16) -> Result<(), String> {
        let mut connection = cluster.connect(node);
        // Retry, because a majority may not be up yet.
        let found: Option<u64> = eventually("a read", || connection.get(&self.key).ok());
        match found.unwrap_or(0) {
            found if (self.acknowledged..=self.sent).contains(&found) => Ok(()),
            found => Err(format!(
                "{:?}: read {found}, last acknowledged {}, last sent {}",
                self.key, self.acknowledged, self.sent
            )),
        }
    }
}

/// Writes each key from its own client, and kills all nodes `after` the first acknowledgement. Returns the number of
/// acknowledged writes.
pub fn write_and_kill(cluster: &mut Cluster, keys: &mut [Written], after: Duration) -> u64 {
    let stop = AtomicBool::new(false);
    let count = AtomicU64::new(0);
    let addresses: Vec<SocketAddr> =
        (0..cluster.size()).map(|node| cluster.address(node)).collect();

    std::thread::scope(|scope| {
        for (key, address) in keys.iter_mut().zip(addresses.iter().cycle()) {
            scope.spawn(|| key.write(*address, &stop, &count));
        }

        // The scope waits for the writers, so they must stop after a timeout too.
        let started = catch_unwind(|| {
            eventually("an acknowledged write", || {
                (count.load(Ordering::Relaxed) > 0).then_some(())
            });
        });
        std::thread::sleep(after);

        for node in &mut cluster.nodes {
            node.kill_without_waiting();
        }
        for node in &mut cluster.nodes {
            node.kill();
        }
        stop.store(true, Ordering::Release);
        started.unwrap_or_else(|panic| resume_unwind(panic));
    });

    count.into_inner()
}

/// Restarts all nodes, and waits until they are ready.
pub fn restart_nodes(cluster: &mut Cluster) {
    cluster.nodes.clear();
    cluster.nodes = (0..cluster.size()).map(|node| cluster.process(node)).collect();
    for node in &mut cluster.nodes {
        assert!(node.line("ready ").is_some(), "a node exited: {}", node.log());
    }
}

/// Reads all keys, rotating through the nodes. Returns a description of each lost write.
pub fn missing(cluster: &Cluster, keys: &[Written]) -> Vec<String> {
    let results = (0..).zip(keys).map(|(n, key): (u16, _)| key.verify(cluster, n % cluster.size()));
    results.filter_map(Result::err).collect()
}
