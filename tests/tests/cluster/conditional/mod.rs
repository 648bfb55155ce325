//! Conditional writes, transactions and scripts through several nodes.

mod budgets;
mod counter;
mod races;
mod rust_client;
mod scripts;
mod settings;
mod slow_member;

use std::{panic::resume_unwind, thread};

use tests::{cluster::Cluster, session::Session};

/// Runs clients concurrently, spread over the nodes, and returns their results. Each gets its number and its session.
fn with_clients<T: Send>(
    cluster: &Cluster,
    clients: u16,
    run: impl Fn(u16, &mut Session) -> T + Sync,
) -> Vec<T> {
    let sessions = (0..clients).map(|number| (number, cluster.session(number % cluster.size())));
    let sessions = sessions.collect::<Vec<_>>();
    let run = &run;
    thread::scope(|scope| {
        let spawn = |(number, mut session)| scope.spawn(move || run(number, &mut session));
        let clients: Vec<_> = sessions.into_iter().map(spawn).collect();
        let results = clients.into_iter().map(thread::ScopedJoinHandle::join);
        results.map(|result| result.unwrap_or_else(|panic| resume_unwind(panic))).collect()
    })
}

/// Returns whether a reply is a transient error after which nothing was applied.
fn is_transient(reply: &str) -> bool {
    ["BUSY ", "CLOCK ", "LOADING ", "PAUSED ", "UNAVAILABLE "]
        .iter()
        .any(|code| reply.starts_with(code))
}

fn number(reply: &str) -> u64 {
    reply.parse().unwrap_or_else(|_| panic!("expected a number, got {reply}"))
}

/// Asserts that the answers are the numbers from 1 to `count`, each once.
#[track_caller]
fn assert_each_once(answers: Vec<Vec<u64>>, count: u64) {
    let mut answers = answers.concat();
    answers.sort_unstable();
    assert_eq!(answers, (1..=count).collect::<Vec<_>>());
}
