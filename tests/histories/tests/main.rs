//! Real nodes with default settings give a linearizable history, although they are killed and paused.

mod numbers;

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    thread::{self, sleep},
    time::Duration,
};

use harness::{
    Random, Spec as _,
    linearizability::{DEFAULT_BUDGET, Entry, Verdict, check},
};
use rustix::process::Signal;
use tests::{cluster::Cluster, process::eventually, rings::wait_until_ready, session::Session};

use crate::numbers::{Command, Number};

const NODES: u16 = 3;
const CLIENTS: u16 = 6;

/// All clients share one key for this many ticks, and then take the next. That keeps each search small.
const TICKS_PER_KEY: u64 = 1_000;

/// Longer than the request timeout.
const PAUSE: Duration = Duration::from_millis(2_500);

struct Operation {
    key: usize,
    command: Command,
    invoked: u64,
    /// The time and the reply. `None` is an unknown outcome.
    completion: Option<(u64, String)>,
}

#[derive(Default)]
struct Load {
    /// A logical clock, which advances with each request and each reply.
    clock: AtomicU64,
    has_ended: AtomicBool,
}

impl Load {
    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, SeqCst) + 1
    }

    /// Waits until the clients have sent about a key's worth of commands.
    fn wait_for_progress(&self) {
        let target = self.clock.load(SeqCst) + TICKS_PER_KEY;
        eventually("progress", || (self.clock.load(SeqCst) >= target).then_some(()));
    }

    /// Sends commands to one node until the load ends. Returns those that may have taken effect.
    fn run_client(&self, client: u16, address: SocketAddr) -> Vec<Operation> {
        let mut random = Random::new(client.into(), "commands");
        let mut operations = Vec::new();
        while !self.has_ended.load(SeqCst) {
            if let Ok(mut session) = Session::open(address) {
                self.run_until_error(&mut session, &mut random, &mut operations);
            }
            sleep(Duration::from_millis(50));
        }
        operations
    }

    fn run_until_error(
        &self,
        session: &mut Session,
        random: &mut Random,
        all: &mut Vec<Operation>,
    ) {
        while !self.has_ended.load(SeqCst) {
            let invoked = self.tick();
            let key = (invoked / TICKS_PER_KEY) as usize;
            let command = Number::generate(random, invoked);
            let mut record = |completion| all.push(Operation { key, command, invoked, completion });

            match session.try_ask(&command.line(key)) {
                Ok(reply) if is_refusal(&reply) => return,
                Ok(reply) if !reply.starts_with("TIMEOUT ") => record(Some((self.tick(), reply))),
                _ => return record(None),
            }
        }
    }
}

/// Ends the load, also if the test panics.
struct Ending<'a>(&'a Load);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.has_ended.store(true, SeqCst);
    }
}

/// Returns whether a reply is an error that promises that nothing was applied.
fn is_refusal(reply: &str) -> bool {
    ["BUSY ", "CLOCK ", "LOADING ", "PAUSED ", "UNAVAILABLE "]
        .iter()
        .any(|code| reply.starts_with(code))
}

fn kill_and_pause_each_node(cluster: &mut Cluster, load: &Load) {
    for node in 0..NODES {
        let index = usize::from(node);
        load.wait_for_progress();
        cluster.nodes[index].kill();
        load.wait_for_progress();
        cluster.nodes[index] = cluster.process(node);
        wait_until_ready(&mut cluster.nodes[index]);

        load.wait_for_progress();
        cluster.nodes[index].signal(Signal::STOP);
        sleep(PAUSE);
        cluster.nodes[index].signal(Signal::CONT);
    }
    load.wait_for_progress();
}

#[test]
fn default_settings_are_linearizable_under_kills_and_pauses() {
    let mut cluster = Cluster::start_with_data(NODES, &[]);
    let load = &Load::default();
    let operations: Vec<Operation> = thread::scope(|scope| {
        let ending = Ending(load);
        let spawn = |client| {
            let address = cluster.address(client % NODES);
            scope.spawn(move || load.run_client(client, address))
        };
        let clients: Vec<_> = (0..CLIENTS).map(spawn).collect();
        kill_and_pause_each_node(&mut cluster, load);
        drop(ending);
        clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
    });

    let mut histories: Vec<Vec<Entry<Number>>> = Vec::new();
    for Operation { key, command, invoked, completion } in &operations {
        histories.resize(histories.len().max(key + 1), Vec::new());
        let completion = completion.as_ref().map(|(time, reply)| (*time, reply));
        histories[*key].push(Entry { request: command, invoked: *invoked, completion });
    }
    for (key, history) in histories.iter().enumerate() {
        assert_eq!(check(history, DEFAULT_BUDGET), Verdict::Linearizable, "k{key}");
    }

    let answered = operations.iter().filter(|operation| operation.completion.is_some()).count();
    println!("{answered} of {} operations answered, on {} keys", operations.len(), histories.len());
    assert!(answered > 2_000, "only {answered} operations were answered");
    assert!(answered < operations.len(), "no fault interrupted an operation");
}
