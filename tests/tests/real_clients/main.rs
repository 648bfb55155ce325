//! Unmodified third-party Redis clients, as released in their registries. The tables of `docs/store/clients.md` are
//! generated from their behavior: `RENEW_DOCS=1 cargo test --test real_clients -- --include-ignored`.
//!
//! The clients are installed under `target/`. If that fails, the tests report them as skipped.

mod benchmark;
mod installed;
mod libraries;
mod lint;
mod page;
mod resends;
mod secure;
mod zones;

use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Read as _},
    process::ChildStdout,
    thread,
    time::Duration,
};

use serde_json::Value;
use tests::{
    cluster::Cluster,
    process::Process,
    rings::{ask, wait_for_members, wait_until_ready},
};

use self::installed::{Client, INSTALLED, Running};

/// How long the clients keep writing after each change, so that it affects them.
const WRITE_PERIOD: Duration = Duration::from_secs(2);

impl Client {
    /// Returns the client's programming language.
    fn language(self) -> &'static str {
        match self.runtime {
            "python" => "Python",
            "node" => "JavaScript",
            _ => "Rust",
        }
    }
}

/// A client process that writes continuously.
struct Writer {
    client: Client,
    running: Running,
    lines: BufReader<ChildStdout>,
    /// The outcome of each feature that the client tried before writing, by name.
    tried: BTreeMap<String, String>,
}

impl Writer {
    fn start(client: Client, kind: &str, cluster: &Cluster) -> Self {
        let mut running = INSTALLED.start(client, kind, cluster.address(0));
        let lines = BufReader::new(running.0.stdout.take().expect("an output"));
        Self { client, running, lines, tried: BTreeMap::new() }
    }

    /// Returns the next line of output that is JSON. One client also logs to standard output.
    fn line(&mut self) -> Value {
        let lines = self.lines.by_ref().lines().map_while(Result::ok);
        let json = lines.filter_map(|line| serde_json::from_str(line.as_str()).ok()).next();
        json.unwrap_or_else(|| panic!("{:?} exited", self.client))
    }

    /// Stops the client, asserts that it lost no acknowledged write, and returns its version.
    fn end(&mut self) -> String {
        drop(self.running.0.stdin.take());
        let end = self.line();
        assert_eq!(end["lost"], Value::Array(Vec::new()), "{:?}: {end}", self.client);
        end["version"].as_str().expect("a version").to_string()
    }
}

/// Has all clients write to a cluster while one node is replaced and another is killed.
fn write_through_changes(kind: &str, size: u16) -> Vec<(Writer, String)> {
    let extra_args: &[&str] = if kind == "cluster" { &["--cluster-clients"] } else { &[] };
    let mut cluster = Cluster::start(size, extra_args);
    let start = |client| Writer::start(client, kind, &cluster);
    let mut writers: Vec<Writer> = INSTALLED.clients().map(start).collect();
    for writer in &mut writers {
        writer.tried = serde_json::from_value(writer.line()).expect("outcomes by name");
    }
    let mut joiner = Process::start("joiner", &cluster.joiner_args(size, 0));
    let new = wait_until_ready(&mut joiner);
    ask(&cluster, 1, &["leave"]);
    cluster.nodes[1].wait();
    let old = (1..=size).filter(|node| *node != 2).map(|node| format!("n{node}"));
    let members: Vec<String> = old.chain([new]).collect();
    wait_for_members(&cluster, 0, &members.iter().map(String::as_str).collect::<Vec<_>>());
    thread::sleep(WRITE_PERIOD);
    cluster.nodes[2].kill();
    thread::sleep(WRITE_PERIOD);
    let ended = writers.into_iter().map(|mut writer| {
        let version = writer.end();
        (writer, version)
    });
    ended.collect()
}

#[test]
#[ignore = "installs clients; run by `cargo verify --long`"]
fn clients_lose_no_write_across_node_replacement_and_failure() {
    // The results by client and version: in standalone mode, and in cluster mode.
    let mut table: BTreeMap<(&str, &str, String), [Vec<String>; 2]> = BTreeMap::new();
    for (column, kind, size) in [(0, "plain", 3), (1, "cluster", 3), (1, "cluster", 5)] {
        for (Writer { client, tried, .. }, version) in write_through_changes(kind, size) {
            let fails = tried.into_iter().filter(|(_, outcome)| outcome != "ok");
            let fails: Vec<String> =
                fails.map(|(name, outcome)| format!("{name}: {outcome}")).collect();
            let outcome = if fails.is_empty() { "works".into() } else { fails.join("; ") };
            let outcome = format!("RESP{}: {outcome}", client.resp);
            let key = (client.language(), client.name, version);
            let cell = &mut table.entry(key).or_default()[column];
            if !cell.contains(&outcome) {
                cell.push(outcome);
            }
        }
    }
    let row = |((language, name, version), [plain, cluster]): (&(_, _, _), &[Vec<String>; 2])| {
        let plain = plain.join(", ");
        let cluster = cluster.join(", ");
        format!("| {name} ({language}) | {version} | {plain} | {cluster} |")
    };
    let rows: Vec<String> = table.iter().map(row).collect();
    if INSTALLED.is_complete() {
        page::compare("works", "| client | version | one address | as a cluster |", &rows);
    } else {
        page::assert_listed(&rows);
    }
}
