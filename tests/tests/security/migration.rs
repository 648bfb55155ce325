//! A loaded cluster moves to TLS node by node, and then rotates its CA.

use std::{
    net::SocketAddr,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    thread,
};

use rustix::process::Signal;
use tests::{cluster::Cluster, process::eventually, rings::wait_until_ready};

use crate::{Client, Files, args, assert_has};

/// Writes that each node that is up must acknowledge between two steps.
const WRITES_PER_STEP: usize = 50;
/// No request may fail, not even during a slow fsync.
const LONG_TIMEOUT: [&str; 2] = ["--request-timeout", "10s"];

/// The client of one node. It stops while its node is down, and every other failure fails the test.
struct Writer {
    client: Mutex<Option<Client>>,
    is_paused: AtomicBool,
    written: AtomicUsize,
}

impl Writer {
    /// Writes new keys at QUORUM, and reads each back.
    fn run(&self, node: usize, is_over: &AtomicBool) {
        while !is_over.load(Relaxed) {
            if !self.is_paused.load(Relaxed)
                && let Some(client) = &mut *self.client.lock().unwrap()
            {
                let number = self.written.load(Relaxed);
                assert_eq!(client.ask(&format!("SET {node}:{number} {number}")), "OK");
                assert_eq!(client.ask(&format!("GET {node}:{number}")), number.to_string());
                self.written.fetch_add(1, Relaxed);
            }
            thread::sleep(std::time::Duration::from_millis(10));
        }
    }

    fn set_client(&self, client: Option<Client>) {
        self.is_paused.store(true, Relaxed);
        let is_paused = client.is_none();
        *self.client.lock().unwrap() = client;
        self.is_paused.store(is_paused, Relaxed);
    }
}

/// Stops the writers, also after a failure.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

struct Migration<'a> {
    cluster: Cluster,
    files: &'a Files,
    writers: &'a [Writer],
}

impl Migration<'_> {
    fn connect(&self, address: SocketAddr) -> Client {
        Client::tls(address, &self.files.path("ca.crt"))
    }

    fn await_writes(&self) {
        for writer in self.writers.iter().filter(|writer| !writer.is_paused.load(Relaxed)) {
            let goal = writer.written.load(Relaxed) + WRITES_PER_STEP;
            eventually("writes", || (writer.written.load(Relaxed) >= goal).then_some(()));
        }
    }

    /// Restarts each node with both ports in this mode. Goes on once a write at ALL succeeds at each.
    fn rolling_restart(&mut self, mode: &str) {
        let flags = self.files.tls("ca.crt", "node");
        let options = [&["--client-tls", mode, "--peer-tls", mode][..], &LONG_TIMEOUT].concat();
        self.cluster.start_with(&args(&flags, &options));
        for node in 0..3 {
            let index = usize::from(node);
            self.writers[index].set_client(None);
            self.cluster.nodes[index].signal(Signal::TERM);
            assert!(self.cluster.nodes[index].wait().success());
            self.await_writes();
            self.cluster.nodes[index] = self.cluster.process(node);
            wait_until_ready(&mut self.cluster.nodes[index]);
            self.writers[index].set_client(Some(self.connect(self.cluster.address(node))));
            for other in 0..3 {
                let address = self.cluster.address(other);
                let has_tls = mode == "required" || other <= node;
                let mut client =
                    if has_tls { self.connect(address) } else { Client::plain(address) };
                client.ask("CONSISTENCY WRITE ALL");
                eventually("all links", || (client.ask("SET linked 1") == "OK").then_some(()));
            }
            self.await_writes();
        }
    }

    /// Replaces files with the concatenation of others, reloads each node, and reconnects its client.
    fn reload(&self, replacements: &[(&str, &[&str])]) {
        for (name, parts) in replacements {
            self.files
                .write(name, &parts.iter().map(|part| self.files.read(part)).collect::<String>());
        }
        for (node, (process, writer)) in (0..).zip(self.cluster.nodes.iter().zip(self.writers)) {
            let reloads = || process.log().matches("reloaded").count();
            let before = reloads();
            process.signal(Signal::HUP);
            eventually("a reload", || (reloads() > before).then_some(()));
            writer.set_client(Some(self.connect(self.cluster.address(node))));
            self.await_writes();
        }
    }
}

#[test]
fn loaded_cluster_moves_to_tls_and_rotates_its_ca_without_a_failed_request() {
    let files = Files::new();
    files.certs("new", &[]);
    for (name, source) in
        [("ca.crt", "ca.crt"), ("node.crt", "localhost.crt"), ("node.key", "localhost.key")]
    {
        files.write(name, &files.read(&format!("certs/{source}")));
    }
    let cluster = Cluster::start_with_data(3, &LONG_TIMEOUT);
    let writers = [0, 1, 2].map(|node| Writer {
        client: Mutex::new(Some(Client::plain(cluster.address(node)))),
        is_paused: AtomicBool::new(false),
        written: AtomicUsize::new(0),
    });
    let mut migration = Migration { cluster, files: &files, writers: &writers };
    let is_over = &AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = Stop(is_over);
        for (node, writer) in writers.iter().enumerate() {
            scope.spawn(move || writer.run(node, is_over));
        }
        migration.await_writes();
        migration.rolling_restart("optional");
        migration.rolling_restart("required");
        migration.reload(&[("ca.crt", &["certs/ca.crt", "new/ca.crt"])]);
        migration
            .reload(&[("node.crt", &["new/localhost.crt"]), ("node.key", &["new/localhost.key"])]);
        migration.reload(&[("ca.crt", &["new/ca.crt"])]);
        // Every link has a new handshake, which only the new CA can pass.
        migration.rolling_restart("required");
    });
    let address = migration.cluster.address(0);
    assert!(Client::tls(address, &files.path("certs/ca.crt")).try_ask("PING").is_err());
    assert_has(&Client::plain(address).ask("PING"), &["requires TLS"]);
    let mut client = migration.connect(address);
    let written = writers.each_ref().map(|writer| writer.written.load(Relaxed));
    for (node, count) in written.into_iter().enumerate() {
        for numbers in Vec::from_iter(0..count).chunks(500) {
            let keys = Vec::from_iter(numbers.iter().map(|number| format!("{node}:{number}")));
            let values = Vec::from_iter(numbers.iter().map(ToString::to_string));
            assert_eq!(client.ask(&format!("MGET {}", keys.join(" "))), values.join(" "));
        }
    }
    println!("{} writes, none failed or lost", written.iter().sum::<usize>());
}
