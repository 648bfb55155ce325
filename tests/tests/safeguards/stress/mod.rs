//! Stress test: nodes with eight workers serve checked writes, while other clients exceed the limits, an operator sends
//! administrative commands, and peers reconnect.
//!
//! `STRESS_SECONDS` sets the total duration of the load over all modes. A mode runs longer only until it has reached every
//! goal. `--nocapture` shows the progress.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

mod client;
mod limits;
mod operator;
mod run;
mod writers;

use std::{
    env, fs,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    thread::{self, ScopedJoinHandle},
    time::{Duration, Instant},
};

use rustix::process::{Signal, nice};
use tests::{
    cluster::Cluster,
    kills::restart_nodes,
    process::{Process, eventually, raise_file_limit},
};

use self::{
    client::Client,
    run::{Goal, NODES, Run, TICK},
    writers::{Counter, Writer},
};

/// The storage flag of each mode, and the harshest signal that its acknowledged writes must survive.
const MODES: [(&str, Option<Signal>); 4] = [
    ("--durability=always", Some(Signal::KILL)),
    ("--durability=interval", Some(Signal::TERM)),
    ("--durability=none", Some(Signal::TERM)),
    ("--in-memory", None),
];

const DEFAULT_SECONDS: u64 = 16;
/// How long a goal may go unreached, at any point of a run.
const GOAL_TIMEOUT: Duration = Duration::from_secs(180);
const REPORT_INTERVAL: Duration = Duration::from_secs(15);
/// The bound on a node's resident memory, whatever the duration.
const MAX_RESIDENT_MIB: u64 = 512;

#[test]
fn nodes_beyond_their_limits_keep_serving_and_lose_no_acknowledged_write() {
    let seconds = env::var("STRESS_SECONDS")
        .map_or(DEFAULT_SECONDS, |text| text.parse().expect("STRESS_SECONDS is an integer"));
    let duration = Duration::from_secs(seconds) / MODES.len() as u32;
    raise_file_limit();
    let modes = thread::spawn(move || {
        // The clients and nodes inherit this thread's priority, so they do not starve the tests that run beside them.
        let _ = nice(5);
        for (mode, signal) in MODES {
            stress(mode, signal, duration);
        }
    });
    modes.join().expect("every mode passes");
}

fn stress(mode: &str, signal: Option<Signal>, duration: Duration) {
    let users = tempfile::NamedTempFile::new().unwrap();
    fs::write(&users, "user default on nopass ~* +@all\nuser app on >secret ~* +@all\n").unwrap();
    let flags = format!(
        "{mode} --workers 8 --http 127.0.0.1:0 --evict-after 0 --max-clock-drift 10s {} --trusted-network --acl-file",
        limits::flags()
    );
    let args: Vec<&str> = flags.split(' ').chain(users.path().to_str()).collect();
    let mut cluster = Cluster::start_with_relays(NODES, &args);
    let run = Run::new(&cluster);
    let mut writers: Vec<Writer> =
        (0..NODES).flat_map(|node| [Writer::plain(node), Writer::pipelined(node)]).collect();
    let counters = [Counter::new(Goal::Incr), Counter::new(Goal::Script)];

    limits::prepare(&run);
    with_clients(&run, &mut writers, &counters, |clients| {
        supervise(mode, duration, &run, &mut cluster, clients);
    });
    let summary = summary(&run, &cluster);
    verify(&run, &mut cluster, &mut writers, &counters);
    if let Some(signal) = signal {
        for node in cluster.nodes.iter() {
            node.signal(signal);
        }
        for node in &mut cluster.nodes {
            assert!(node.wait().success() || signal == Signal::KILL, "a shutdown failed");
        }
        restart_nodes(&mut cluster);
        verify(&run, &mut cluster, &mut writers, &counters);
    }
    println!("{mode} passed: {summary}");
}

/// Runs all clients until `act` returns.
fn with_clients(
    run: &Run,
    writers: &mut [Writer],
    counters: &[Counter],
    act: impl FnOnce(&[ScopedJoinHandle<'_, ()>]),
) {
    thread::scope(|scope| {
        let mut clients = Vec::new();
        clients.extend(writers.iter_mut().map(|writer| scope.spawn(move || writer.run(run))));
        clients.extend(limits::CLIENTS.map(|client| scope.spawn(move || client(run))));
        for node in 0..NODES {
            clients.extend(counters.iter().map(|it| scope.spawn(move || it.run(run, node))));
            clients.push(scope.spawn(move || operator::administer(run, node)));
        }
        // The scope waits for the clients, so they must stop after a panic too.
        let outcome = catch_unwind(AssertUnwindSafe(|| act(&clients)));
        run.stop();
        outcome.unwrap_or_else(|panic| resume_unwind(panic));
    });
}

/// Cuts links and checks the processes, until the duration has elapsed and every goal is reached.
fn supervise(
    mode: &str,
    duration: Duration,
    run: &Run,
    cluster: &mut Cluster,
    clients: &[ScopedJoinHandle<'_, ()>],
) {
    let mut links = operator::Links::new(run);
    let mut next_report = REPORT_INTERVAL;
    let start = Instant::now();
    while start.elapsed() < duration || !run.has_reached_all() {
        assert_alive(cluster);
        assert!(!clients.iter().any(ScopedJoinHandle::is_finished), "{mode}: a client failed");
        let stalled = run.not_reached_for(GOAL_TIMEOUT);
        assert!(stalled.is_empty(), "{mode}: timed out waiting for {stalled:?}: {run}");
        links.cut_if_recovered(run, cluster);
        if start.elapsed() > next_report {
            println!("{mode} running: {}", summary(run, cluster));
            next_report += REPORT_INTERVAL;
        }
        thread::sleep(TICK);
    }
}

/// Checks that every node serves, has every acknowledged write, and has released the clients' connections.
fn verify(run: &Run, cluster: &mut Cluster, writers: &mut [Writer], counters: &[Counter]) {
    assert_alive(cluster);
    for node in 0..NODES {
        let mut client = Client::new(run, node);
        client.wait_for("CONSISTENCY WRITE all\nSET probe 1", "OK");
        for writer in &mut *writers {
            eventually("a read of a writer's keys", || writer.check(&mut client));
        }
        for counter in counters {
            eventually("a read of a counter", || counter.check(&mut client));
        }
        client.wait_for("GETSET probe 1", "1");
        client.wait_for("INFO clients", "…connected_clients:1\r…");
    }
    assert_alive(cluster);
    let peak = peak_mib(cluster);
    assert!(peak < MAX_RESIDENT_MIB, "a node used {peak} MiB");
}

fn assert_alive(cluster: &mut Cluster) {
    for (number, node) in (1..).zip(&mut cluster.nodes) {
        assert!(!node.has_ended(), "n{number} died: {}", node.wait());
    }
}

fn peak_mib(cluster: &Cluster) -> u64 {
    cluster.nodes.iter().map(Process::peak_memory).max().unwrap() >> 20
}

fn summary(run: &Run, cluster: &Cluster) -> String {
    format!("{run}, peak memory {} MiB", peak_mib(cluster))
}
