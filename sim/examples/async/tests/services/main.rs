//! The tests of the examples, and of the harness's async interface.

mod brokers;
mod clients;
mod destructors;
#[cfg(target_os = "linux")]
mod differential;
mod files;
#[cfg(feature = "libraries")]
mod grpc;
mod http;
#[cfg(all(feature = "libraries", target_os = "linux"))]
mod libraries;
mod misuse;
mod model;
mod net;
mod outages;
mod platform;
#[cfg(feature = "libraries")]
mod raft;
mod scripts;
mod streams;
mod transactions;
mod tutorial;

// The examples that the harness's rustdoc shows.
#[path = "../../../../harness/examples/async/service.rs"]
mod service_example;
#[path = "../../../../harness/examples/async/sockets.rs"]
mod sockets_example;

use std::{env, process::Command, thread};

use harness::{Failure, FaultName, Node, Sim};

/// Returns a simulation without any fault.
fn without_faults<N: Node>() -> Sim<N> {
    use FaultName::{Flapping, LongTail, OneWay, Partition, Pause, Slow, Stall, Storm};

    let faults = [Pause, Stall, Slow, Partition, OneWay, Flapping, Storm, LongTail];
    let sim = faults.into_iter().fold(Sim::new().without_crashes(), Sim::without);
    sim.message_loss(false).message_duplication(false).aimed_runs(0)
}

/// Runs a simulation that must fail, and keeps its files out of the checkout.
fn failure<N: Node>(sim: Sim<N>) -> Box<Failure> {
    let directory = tempfile::tempdir().unwrap();
    let failure = sim.directory(directory.path()).run().expect_err("the simulation must fail");
    println!("{failure}");
    failure
}

/// Like [`failure`], but lets shrinking finish, so that the size of the result does not depend on the machine's speed.
fn minimal_failure<N: Node>(sim: Sim<N>) -> Box<Failure> {
    failure(sim.shrink_for(std::time::Duration::from_secs(600)))
}

/// Returns the number of client requests in a failure's story, without those of the final audit.
fn requests(failure: &Failure) -> usize {
    let is_request = |line: &&str| {
        let words: Vec<_> = line.trim_start_matches('>').split_whitespace().collect();
        match words[..] {
            [_, "op", _, client, "->", ..] => client != "auditor",
            [_, "op", _, host, ..] => host.starts_with("client") && host.ends_with(':'),
            _ => false,
        }
    };
    failure.story.as_ref().expect("the failure has a story").lines().filter(is_request).count()
}

/// Runs the calling test again in a child process, and compares the logs of a few seeds.
fn assert_same_logs_in_another_process<N: Node>(sim: Sim<N>) {
    assert_same_logs_of_seeds(sim, 3);
}

/// Like [`assert_same_logs_in_another_process`], for a system that needs more seeds to meet its coverage assertions.
fn assert_same_logs_of_seeds<N: Node>(sim: Sim<N>, seeds: u64) {
    const CHILD: &str = "ASYNC_EXAMPLE_CHILD";
    let hash = format!("log hash {:x}", sim.seeds(seeds).aimed_runs(1).run().unwrap().swept.hash);
    if env::var_os(CHILD).is_some() {
        return println!("{hash}");
    }

    let test = thread::current().name().expect("a test's thread has its name").to_owned();
    let mut child = Command::new(env::current_exe().unwrap());
    let output = child.args(["--nocapture", "--exact", &test]).env(CHILD, "1").output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    assert!(output.contains(&hash), "{hash} is not in {output}");
}
