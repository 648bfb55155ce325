//! One counter under faults: no increment is lost, and none is applied twice.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    thread::{self, sleep},
    time::Duration,
};

use rustix::process::Signal;
use tests::{
    cluster::Cluster,
    process::{Process, eventually},
    rings::{ask, wait_for_members, wait_until_ready},
    session::Session,
};

use super::{is_transient, number};

const CLIENTS: usize = 50;
const ALL: [usize; 3] = [0, 1, 2];
/// Increments that each serving node must answer between two steps of the test.
const ANSWERS_PER_STEP: u64 = 50;
/// Longer than the request timeout.
const LONG_PAUSE: Duration = Duration::from_millis(2_500);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
const ARGS: [&str; 2] = ["--evict-after", "0"];

/// State shared by the test and its clients.
#[derive(Default)]
struct Load {
    /// The three nodes that the clients use.
    entries: Mutex<Vec<SocketAddr>>,
    /// The number of answers from each of them.
    answered: [AtomicU64; 3],
    highest: AtomicU64,
    unknown: AtomicU64,
    rejected: AtomicU64,
    stop: AtomicBool,
}

impl Load {
    /// Increments through one entry until stopped, and returns the answers.
    fn client(&self, entry: usize) -> Vec<u64> {
        let mut answers = Vec::new();
        let mut current = None;
        while !self.stop.load(SeqCst) {
            let Some(mut session) = current.take().or_else(|| self.open(entry)) else {
                sleep(RETRY_INTERVAL);
                continue;
            };
            let before = self.highest.load(SeqCst);
            match session.try_ask("INCR counter") {
                Ok(reply) if is_transient(&reply) => drop(self.rejected.fetch_add(1, SeqCst)),
                Ok(reply) if !reply.starts_with("TIMEOUT ") => {
                    let answer = number(&reply);
                    assert!(answer > before, "an increment that began after {before} got {answer}");
                    answers.push(answer);
                    self.highest.fetch_max(answer, SeqCst);
                    self.answered[entry].fetch_add(1, SeqCst);
                    current = Some(session);
                    continue;
                }
                _ => drop(self.unknown.fetch_add(1, SeqCst)),
            }
            sleep(RETRY_INTERVAL);
        }
        answers
    }

    /// The PING keeps a connection that no process serves from adding to the unknown increments, which loosen the check.
    fn open(&self, entry: usize) -> Option<Session> {
        let address = self.entries.lock().unwrap()[entry];
        let mut session = Session::open(address).ok()?;
        session.try_ask("PING").is_ok_and(|reply| reply == "PONG").then_some(session)
    }

    fn wait_for_answers(&self, entries: impl IntoIterator<Item = usize>, when: &str) {
        let answered = |entry: usize| self.answered[entry].load(SeqCst);
        let goal = |entry| (entry, answered(entry) + ANSWERS_PER_STEP);
        for (entry, goal) in entries.into_iter().map(goal).collect::<Vec<_>>() {
            let what = format!("answers at entry {entry} {when}");
            eventually(&what, || (answered(entry) >= goal).then_some(()));
        }
    }
}

fn others(node: usize) -> impl Iterator<Item = usize> {
    ALL.into_iter().filter(move |other| *other != node)
}

/// Kills each node in turn, so that one kill hits the proposer, and then all at once.
fn kill(cluster: &mut Cluster, load: &Load) {
    for node in ALL {
        cluster.nodes[node].kill();
        load.wait_for_answers(others(node), "while a node is down");
        cluster.nodes[node] = cluster.process(node as u16);
        load.wait_for_answers(ALL, "after a restart");
    }
    cluster.nodes.iter_mut().for_each(Process::kill_without_waiting);
    cluster.nodes.clear();
    cluster.nodes = (0..3).map(|node| cluster.process(node)).collect();
    load.wait_for_answers(ALL, "after all nodes restart");
}

/// Pauses each node in turn. Only the last pause is so long that its node must notice it.
fn pause(cluster: &Cluster, load: &Load) {
    for (node, least) in ALL.into_iter().zip([Duration::ZERO, Duration::ZERO, LONG_PAUSE]) {
        cluster.nodes[node].signal(Signal::STOP);
        sleep(least);
        load.wait_for_answers(others(node), "while a node is paused");
        cluster.nodes[node].signal(Signal::CONT);
        load.wait_for_answers(ALL, "after a pause");
    }
}

/// Replaces n1 by n4. One of the two changes moves the counter's slot.
fn replace(cluster: &mut Cluster, load: &Load) {
    let mut args = cluster.joiner_args(3, 1);
    args.extend(ARGS.map(String::from));
    args.extend(["--data".into(), cluster.data(3).display().to_string()]);
    cluster.nodes.push(Process::start("n4", &args));
    assert_eq!(wait_until_ready(&mut cluster.nodes[3]), "n4");
    wait_for_members(cluster, 1, &["n1", "n2", "n3", "n4"]);
    load.wait_for_answers(ALL, "after the join");
    load.entries.lock().unwrap()[0] = cluster.address(3);
    ask(cluster, 1, &["leave", "n1"]);
    assert_eq!(cluster.nodes[0].wait().code(), Some(0));
    load.wait_for_answers(ALL, "after the leave");
}

#[test]
fn increments_count_once_during_kills_pauses_a_join_and_a_leave() {
    let mut cluster = Cluster::start_with_data(3, &ARGS);
    let entries = Mutex::new((0..3).map(|node| cluster.address(node)).collect());
    let load = &Load { entries, ..Load::default() };
    let answers: Vec<u64> = thread::scope(|scope| {
        let clients: Vec<_> =
            (0..CLIENTS).map(|client| scope.spawn(move || load.client(client % 3))).collect();
        // The scope waits for the clients, so they must stop after a panic too.
        let faults = catch_unwind(AssertUnwindSafe(|| {
            load.wait_for_answers(ALL, "before any fault");
            kill(&mut cluster, load);
            pause(&cluster, load);
            replace(&mut cluster, load);
        }));
        load.stop.store(true, SeqCst);
        faults.unwrap_or_else(|panic| resume_unwind(panic));
        clients.into_iter().flat_map(|client| client.join().expect("no client panics")).collect()
    });
    let answered = answers.len() as u64;
    let unknown = load.unknown.load(SeqCst);
    let mut distinct = BTreeSet::new();
    let repeated: Vec<_> = answers.into_iter().filter(|answer| !distinct.insert(*answer)).collect();
    let read = || cluster.session(3).try_ask("GET counter").ok()?.parse::<u64>().ok();
    let value = eventually("the final value", read);
    println!(
        "{CLIENTS} clients: {answered} increments answered, {unknown} unknown, {} rejected; {} equal answers; final value {value}",
        load.rejected.load(SeqCst),
        repeated.len()
    );
    assert_eq!(repeated, [0; 0], "answers that two clients got");
    assert!(value >= load.highest.load(SeqCst), "the final value is below an answer");
    assert!((answered..=answered + unknown).contains(&value));
}
