//! SIGKILL and SIGTERM under load.

use std::{
    io::{Read as _, Write as _},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
};

use redis::{Commands as _, Connection, RedisResult};
use rustix::process::Signal;
use tests::{
    cluster::{Cluster, PATIENT, read_all},
    history::History,
    process::eventually,
};

/// The index of the node that is killed: n3.
const KILLED: u16 = 2;
const CLIENTS: u16 = 6;
const KEYS: usize = 4;

/// State shared by the test and its clients.
#[derive(Default)]
struct Load {
    stop: AtomicBool,
    killed: AtomicBool,
    /// Successful writes and reads through the surviving nodes.
    written: AtomicU64,
    read: AtomicU64,
}

/// A client that writes its own keys through one node, and reads them through another, surviving node.
struct Client {
    name: String,
    coordinator: u16,
    writer: Connection,
    reader: Connection,
    histories: Vec<History>,
}

impl Client {
    fn new(cluster: &Cluster, number: u16) -> Self {
        let coordinator = number % 3;
        Self {
            name: format!("c{number}"),
            coordinator,
            writer: cluster.connect(coordinator),
            reader: cluster.connect((coordinator + 1) % 2),
            histories: vec![History::default(); KEYS],
        }
    }

    fn key(&self, key: usize) -> String {
        format!("{}-{key}", self.name)
    }

    /// Writes and reads until stopped, or until its node is killed.
    fn run(mut self, load: &Load) -> Self {
        for value in 0.. {
            if load.stop.load(Ordering::Relaxed) || !self.write(value, load) {
                break;
            }
            self.read(value as usize % KEYS, load);
        }
        self
    }

    /// Returns whether the client's node is still up.
    fn write(&mut self, value: u64, load: &Load) -> bool {
        let key = self.key(value as usize % KEYS);
        let history = &mut self.histories[value as usize % KEYS];
        let reply: RedisResult<()> = self.writer.set(key, value);
        match reply {
            Ok(()) => {
                history.written(value);
                let survives = u64::from(self.coordinator != KILLED);
                load.written.fetch_add(survives, Ordering::Relaxed);
            }
            Err(error) if error.code() == Some("TIMEOUT") => history.perhaps_written(value),
            // Not applied.
            Err(error) if error.code() == Some("BUSY") => {}
            Err(error) => {
                let was_killed = self.coordinator == KILLED && load.killed.load(Ordering::Relaxed);
                assert!(was_killed, "{}: {error}", self.name);
                history.perhaps_written(value);
                return false;
            }
        }
        true
    }

    fn read(&mut self, key: usize, load: &Load) {
        let reply: RedisResult<Option<u64>> = self.reader.get(self.key(key));
        match reply {
            Ok(found) => {
                self.check(key, found);
                load.read.fetch_add(1, Ordering::Relaxed);
            }
            Err(error) => assert!(matches!(error.code(), Some("TIMEOUT" | "BUSY")), "{error}"),
        }
    }

    fn check(&mut self, key: usize, found: Option<u64>) {
        if let Err(error) = self.histories[key].read(found) {
            panic!("{}: {error}", self.key(key));
        }
    }
}

#[test]
fn quorum_survives_a_killed_node_without_losing_writes() {
    let mut cluster = Cluster::start(3, &[]);
    let load = Load::default();
    let mut clients: Vec<Client> = thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|number| Client::new(&cluster, number)).collect();
        let clients: Vec<_> =
            clients.into_iter().map(|client| scope.spawn(|| client.run(&load))).collect();
        let progress = |what, by| {
            let count =
                || load.written.load(Ordering::Relaxed).min(load.read.load(Ordering::Relaxed));
            let goal = count() + by;
            // Fail at once if a client panics, rather than at the timeout.
            eventually(what, || {
                (count() >= goal || has_client_exited(&clients, &load)).then_some(())
            });
        };
        progress("operations before the kill", 1_000);
        load.killed.store(true, Ordering::Relaxed);
        cluster.nodes[usize::from(KILLED)].kill();
        progress("operations after the kill", 3_000);
        load.stop.store(true, Ordering::Relaxed);
        clients.into_iter().map(|client| client.join().expect("no client panics")).collect()
    });
    for node in 0..2 {
        let mut connection = cluster.connect(node);
        for client in &mut clients {
            for key in 0..KEYS {
                let found = connection.get(client.key(key)).expect("QUORUM is available");
                client.check(key, found);
            }
        }
    }
}

/// Returns whether a client has exited unexpectedly.
fn has_client_exited(clients: &[thread::ScopedJoinHandle<'_, Client>], load: &Load) -> bool {
    let uses_killed_node = |number: usize| number % 3 == usize::from(KILLED);
    let may_have_ended = |number| uses_killed_node(number) && load.killed.load(Ordering::Relaxed);
    clients.iter().enumerate().any(|(n, client)| client.is_finished() && !may_have_ended(n))
}

#[test]
fn without_a_majority_quorum_times_out_and_one_succeeds() {
    let mut cluster = Cluster::start(3, &[]);
    let mut connection = cluster.connect(0);
    let () = connection.set("a", "before").unwrap();
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    let error = connection.set::<_, _, ()>("a", "never").unwrap_err();
    assert_eq!(error.code(), Some("UNAVAILABLE"));
    let () = redis::cmd("CONSISTENCY").arg(&["WRITE", "quorum"]).query(&mut connection).unwrap();
    let error = connection.set::<_, _, ()>("a", "after").unwrap_err();
    assert_eq!(error.code(), Some("TIMEOUT"));
    assert!(error.to_string().contains("may or may not take effect"), "{error}");
    assert_eq!(connection.get::<_, String>("a").unwrap_err().code(), Some("TIMEOUT"));
    let one = ["READ", "one", "WRITE", "one"];
    let () = redis::cmd("CONSISTENCY").arg(&one).query(&mut connection).unwrap();
    // The write that timed out did take effect on its coordinator, as the error allowed.
    assert_eq!(connection.get::<_, String>("a").unwrap(), "after");
    let () = connection.set("a", "last").unwrap();
    assert_eq!(connection.get::<_, String>("a").unwrap(), "last");
}

#[test]
fn sigterm_drains_a_request_that_waits_for_peers() {
    let mut cluster = Cluster::start(3, &PATIENT);
    let mut observer = cluster.connect(0);
    let mut stream = cluster.stream(0);
    let signal_peers = |cluster: &Cluster, signal| {
        for peer in cluster.nodes[1..].iter() {
            peer.signal(signal);
        }
    };
    signal_peers(&cluster, Signal::STOP);
    stream.write_all(b"SET a b\r\n").unwrap();
    eventually("a request in flight", || {
        let info: String = redis::cmd("INFO").query(&mut observer).unwrap();
        info.contains("requests_in_flight:1\r\n").then_some(())
    });
    cluster.nodes[0].signal(Signal::TERM);
    cluster.nodes[0].logs("draining client connections");
    signal_peers(&cluster, Signal::CONT);
    let reply = String::from_utf8(read_all(&stream)).unwrap();
    assert_eq!(cluster.nodes[0].wait().code(), Some(0));
    // On a very busy machine the peers resume too late, and TIMEOUT is correct.
    assert!(reply == "+OK\r\n" || reply.starts_with("-TIMEOUT "), "{reply:?}");
}

#[test]
fn sigterm_under_load_replies_to_accepted_commands_and_exits_0() {
    let mut cluster = Cluster::start(3, &PATIENT);
    let mut stream = cluster.stream(0);
    let mut bytes = Vec::new();
    for number in 0..20_000 {
        kv::resp::codec::reply::command(&mut bytes, &["SET", &format!("k{number}"), "v"]);
    }
    let mut writer = stream.try_clone().unwrap();
    // The node may exit before everything is written.
    let writing = thread::spawn(move || drop(writer.write_all(&bytes)));
    let mut first = [0; 5];
    stream.read_exact(&mut first).unwrap();
    cluster.nodes[0].signal(Signal::TERM);
    let replies = [&first[..], &read_all(&stream)].concat();
    writing.join().unwrap();
    assert_eq!(cluster.nodes[0].wait().code(), Some(0));

    let replies = String::from_utf8(replies).unwrap();
    let count = replies.len() / 5;
    assert_eq!(replies, "+OK\r\n".repeat(count), "every reply is a complete OK");
    // Every acknowledged write is readable.
    let keys: Vec<String> = (0..count).map(|number| format!("k{number}")).collect();
    let mut connection = cluster.connect(1);
    for keys in keys.chunks(1_000) {
        assert_eq!(connection.exists::<_, usize>(keys).unwrap(), keys.len());
    }
}
