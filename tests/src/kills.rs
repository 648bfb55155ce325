//! Crash workload: clients write while all nodes are killed, and every acknowledged write must survive.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use redis::Commands as _;

use crate::{
    cluster::Cluster,
    process::{Process, eventually},
};

/// Timeout for a writer's connect and replies.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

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

    /// Writes to a node until a write fails or `stop` is set. Returns the number of acknowledged writes.
    fn write(&mut self, address: SocketAddr, stop: &AtomicBool) -> u64 {
        let client = redis::Client::open(format!("redis://{address}"));
        let client = client.expect("an address");
        let Ok(mut connection) = client.get_connection_with_timeout(REPLY_TIMEOUT) else {
            return 0;
        };
        let _ = connection.set_read_timeout(Some(REPLY_TIMEOUT));
        let mut count = 0;
        while !stop.load(Ordering::Acquire) {
            self.sent += 1;
            match connection.set::<_, _, ()>(&self.key, self.sent) {
                Ok(()) => {
                    self.acknowledged = self.sent;
                    count += 1;
                }
                Err(_) => break,
            }
        }
        count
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

/// Writes each key from its own client, and kills all nodes once `after` has elapsed. Returns the number of
/// acknowledged writes.
pub fn write_and_kill(cluster: &mut Cluster, keys: &mut [Written], after: Duration) -> u64 {
    let stop = AtomicBool::new(false);
    let addresses: Vec<SocketAddr> =
        (0..cluster.size()).map(|node| cluster.address(node)).collect();
    std::thread::scope(|scope| {
        let stop = &stop;
        let jobs = keys.iter_mut().zip(addresses.iter().cycle());
        let writers: Vec<_> =
            jobs.map(|(key, address)| scope.spawn(move || key.write(*address, stop))).collect();
        std::thread::sleep(after);
        cluster.nodes.iter_mut().for_each(Process::kill_without_waiting);
        cluster.nodes.iter_mut().for_each(Process::kill);
        stop.store(true, Ordering::Release);
        writers.into_iter().map(|writer| writer.join().expect("no writer panics")).sum()
    })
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

released_names!(kills);
