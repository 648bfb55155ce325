//! Client load that runs during membership changes, and the checks on what its clients observe.
//!
//! Each client is the only writer of its keys, and uses one coordinator at a time and one consistency level. No
//! acknowledged write may be lost, a request may fail only in the ways its level allows, and a node may disconnect only
//! if it is leaving.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
};

use redis::{Commands as _, Connection, RedisError, RedisResult};

use crate::{
    cluster::Cluster,
    history::{History, Violation},
    process::{TEST_TIMEOUT, eventually},
};

/// The consistency level of each client.
const CLIENTS: [Level; 8] = {
    use Level::{Linearizable, One, Quorum};
    [Quorum, One, Linearizable, Quorum, Quorum, One, Linearizable, Quorum]
};
/// Number of keys per client.
const KEYS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    One,
    Quorum,
    Linearizable,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Level::One => "one",
            Level::Quorum => "quorum",
            Level::Linearizable => "linearizable",
        }
    }
}

/// State shared by the test and its clients: the test sets the nodes to use, and the clients count outcomes.
pub struct Load {
    addresses: Vec<SocketAddr>,
    stop: AtomicBool,
    /// The nodes that clients may use as coordinators.
    nodes: Mutex<Vec<u16>>,
    /// Nodes that are leaving, and so may disconnect.
    leaving: Mutex<BTreeSet<u16>>,
    /// The number of successful operations.
    done: AtomicU64,
    /// The number of failed requests, by error code.
    failed: Mutex<BTreeMap<String, u64>>,
}

/// The outcome of a failed request.
enum Failure {
    NotApplied,
    Indeterminate,
    /// Indeterminate, and the connection is closed.
    Closed,
}

impl Load {
    /// Creates a load for these nodes of a cluster.
    pub fn new(cluster: &Cluster, nodes: &[u16]) -> Self {
        Self {
            addresses: (0..10).map(|node| cluster.address(node)).collect(),
            stop: AtomicBool::new(false),
            nodes: Mutex::new(nodes.to_vec()),
            leaving: Mutex::default(),
            done: AtomicU64::new(0),
            failed: Mutex::default(),
        }
    }

    /// Adds a node that has joined to those the clients use.
    pub fn joined(&self, node: u16) {
        self.nodes.lock().unwrap().insert(0, node);
    }

    /// Marks a node as about to leave. Its clients keep using it for as long as it replies.
    pub fn leaves(&self, node: u16) {
        self.leaving.lock().unwrap().insert(node);
    }

    /// Waits until the clients have completed `count` more operations.
    pub fn wait_for_operations(&self, count: u64) {
        let goal = self.done.load(Ordering::Relaxed) + count;
        eventually("client operations complete", || {
            (self.done.load(Ordering::Relaxed) >= goal).then_some(())
        });
    }

    fn node(&self, number: usize) -> u16 {
        let nodes = self.nodes.lock().unwrap();
        nodes[number % nodes.len()]
    }

    fn failed(&self, code: &str) {
        *self.failed.lock().unwrap().entry(code.to_string()).or_default() += 1;
    }

    /// Handles a node refusing or closing a connection. Panics unless the node is leaving.
    fn on_disconnect(&self, node: u16, error: &RedisError) {
        let is_leaving = self.leaving.lock().unwrap().contains(&node);
        assert!(is_leaving, "node index {node} disconnected but is not leaving: {error}");
        self.failed("gone");
        self.nodes.lock().unwrap().retain(|other| *other != node);
    }

    /// Classifies a failed request. Panics if the error is not allowed at this level.
    fn failure(&self, node: u16, level: Level, error: &RedisError) -> Failure {
        let Some(code) = error.code() else {
            assert!(error.is_io_error() || error.is_connection_dropped(), "{error}");
            self.on_disconnect(node, error);
            return Failure::Closed;
        };
        self.failed(code);
        match code {
            "BUSY" => Failure::NotApplied,
            "TIMEOUT" => Failure::Indeterminate,
            "UNAVAILABLE" if level == Level::Linearizable => Failure::NotApplied,
            _ => panic!("at {} via node index {node}: {error}", level.name()),
        }
    }
}

/// A client that writes through one node and reads through another.
struct Client<'a> {
    number: usize,
    level: Level,
    load: &'a Load,
    writer: Option<(u16, Connection)>,
    reader: Option<(u16, Connection)>,
    histories: Vec<History>,
}

impl<'a> Client<'a> {
    fn new(number: usize, load: &'a Load) -> Self {
        let histories = vec![History::default(); KEYS];
        Self { number, level: CLIENTS[number], load, writer: None, reader: None, histories }
    }

    fn run(mut self) -> Vec<History> {
        for value in 0.. {
            if self.load.stop.load(Ordering::Relaxed) {
                break;
            }
            self.write(value);
            self.read(value);
        }
        self.histories
    }

    fn connection(
        &self,
        offset: usize,
        current: Option<(u16, Connection)>,
    ) -> Option<(u16, Connection)> {
        let wanted = self.load.node(self.number + offset);
        if let Some((node, connection)) = current
            && node == wanted
        {
            return Some((node, connection));
        }
        match open(self.load.addresses[usize::from(wanted)], self.level) {
            Ok(connection) => Some((wanted, connection)),
            Err(error) => {
                self.load.on_disconnect(wanted, &error);
                None
            }
        }
    }

    fn write(&mut self, value: u64) {
        let current = self.writer.take();
        self.writer = self.connection(0, current);
        let Some((node, connection)) = &mut self.writer else { return };
        let key_index = value as usize % KEYS;
        let key = key(self.number, key_index);
        let history = &mut self.histories[key_index];
        match connection.set::<_, _, ()>(key, value) {
            Ok(()) => {
                history.written(value);
                self.load.done.fetch_add(1, Ordering::Relaxed);
            }
            Err(error) => match self.load.failure(*node, self.level, &error) {
                Failure::NotApplied => {}
                Failure::Indeterminate => history.perhaps_written(value),
                Failure::Closed => {
                    history.perhaps_written(value);
                    self.writer = None;
                }
            },
        }
    }

    /// Reads and checks the key to which `value` was just sent, whether or not that write succeeded.
    fn read(&mut self, value: u64) {
        let current = self.reader.take();
        self.reader = self.connection(1, current);
        let Some((node, connection)) = &mut self.reader else { return };
        let key_index = value as usize % KEYS;
        match connection.get::<_, Option<u64>>(key(self.number, key_index)) {
            Ok(found) => {
                let verdict = match self.level {
                    // The value may be stale, but must have been written to this key.
                    Level::One => {
                        if found.is_none_or(|f| f <= value && f % KEYS as u64 == key_index as u64) {
                            Ok(())
                        } else {
                            Err(Violation::Early(found))
                        }
                    }
                    Level::Quorum | Level::Linearizable => self.histories[key_index].read(found),
                };
                verdict.unwrap_or_else(|error| {
                    panic!("{} via node index {node}: {error}", key(self.number, key_index));
                });
                self.load.done.fetch_add(1, Ordering::Relaxed);
            }
            Err(error) => {
                if let Failure::Closed = self.load.failure(*node, self.level, &error) {
                    self.reader = None;
                }
            }
        }
    }
}

/// Opens a connection at a consistency level. Returns errors, because the node may be leaving.
fn open(address: SocketAddr, level: Level) -> RedisResult<Connection> {
    let client = redis::Client::open(format!("redis://{address}"))?;
    let mut connection = client.get_connection_with_timeout(TEST_TIMEOUT)?;
    connection.set_read_timeout(Some(TEST_TIMEOUT))?;
    connection.set_write_timeout(Some(TEST_TIMEOUT))?;
    let args = ["READ", level.name(), "WRITE", level.name()];
    let () = redis::cmd("CONSISTENCY").arg(&args).query(&mut connection)?;
    Ok(connection)
}

fn key(client: usize, key_index: usize) -> String {
    format!("c{client}-{key_index}")
}

/// Runs the clients while `act` changes the ring, then checks every key's history through each node in `last`.
pub fn under_load(cluster: &Cluster, load: &Load, last: &[u16], act: impl FnOnce()) {
    let mut histories: Vec<Vec<History>> = thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS.len())
            .map(|number| scope.spawn(move || Client::new(number, load).run()))
            .collect();
        // The scope waits for the clients, so they must stop after a panic too.
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            load.wait_for_operations(200);
            act();
            load.wait_for_operations(200);
        }));
        load.stop.store(true, Ordering::Relaxed);
        let histories: Vec<_> =
            clients.into_iter().map(|client| client.join().expect("no client panics")).collect();
        outcome.expect("the ring changed");
        histories
    });
    let (done, failed) = (load.done.load(Ordering::Relaxed), load.failed.lock().unwrap());
    println!("{done} operations, failed: {failed:?}");
    // Require progress: a cluster that rejects everything trivially loses nothing.
    assert!(done >= failed.values().sum(), "{done} operations, failed: {failed:?}");
    for node in last {
        let mut connection = cluster.connect(*node);
        for (number, histories) in histories.iter_mut().enumerate() {
            for (key_index, history) in histories.iter_mut().enumerate() {
                check_final_value(&mut connection, number, key_index, history);
            }
        }
    }
}

/// Checks that a key's final value agrees with its history. It must agree at once, except for writes at ONE, which may
/// reach a majority only after anti-entropy.
fn check_final_value(
    connection: &mut Connection,
    number: usize,
    key_index: usize,
    history: &mut History,
) {
    let key = key(number, key_index);
    let is_immediate = CLIENTS[number] != Level::One;
    eventually(&format!("the last write of {key}"), || match connection.get(&key) {
        Ok(found) => match history.read(found) {
            Err(error) if is_immediate => panic!("{key}: {error}"),
            read => read.ok(),
        },
        Err(error) => {
            assert_eq!(error.code(), Some("TIMEOUT"), "{key}: {error}");
            None
        }
    });
}
