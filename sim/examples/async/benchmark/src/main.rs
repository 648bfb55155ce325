//! Compares `Async` with turmoil and madsim, and `Model` with a native stateright model. All figures are for CPU time, and
//! are the medians of alternating rounds.

mod datagram;
mod on_harness;
mod on_madsim;
mod on_stateright;
mod on_turmoil;
mod register;

use std::{process::ExitCode, time::Duration};

use harness::{
    Failure, FaultName, Model, Sim,
    service::{Async, Replayed},
    specs::RegisterRequest,
};
use rustix::time::{ClockId, clock_gettime};

use self::{
    datagram::Workload,
    on_harness::{HEARTBEATS, Server},
    register::NODES,
};

const ROUNDS: usize = 5;
const SEEDS: u64 = 200;
const WORKLOAD: Workload = Workload { requests: 120, duration: Duration::from_secs(4) };
const MAX_LATENCY: Duration = Duration::from_millis(2);
/// The native model's clients also read after their writes, so its exploration stops early.
const NATIVE_TRANSITIONS: usize = 500_000;
const TARGET_TO_TURMOIL: f64 = 1.5;
const TARGET_TO_STATERIGHT: f64 = 0.5;

/// A simulator or a model checker. A round returns its amount of work.
type Engine = (&'static str, fn() -> u64);

fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// Prints each engine's work for a CPU second, and returns the ratio of the first to the second.
fn compare(unit: &str, engines: &[Engine]) -> f64 {
    let mut rates = vec![Vec::new(); engines.len()];
    for round in 1..=ROUNDS {
        eprintln!("{unit}: round {round} of {ROUNDS}");
        for ((_, run), rates) in engines.iter().zip(&mut rates) {
            let start = cpu_seconds();
            rates.push(run() as f64 / (cpu_seconds() - start));
        }
    }

    for rates in &mut rates {
        rates.sort_by(f64::total_cmp);
    }
    let median = |engine: usize| rates[engine][ROUNDS / 2];
    for (engine, (name, _)) in engines.iter().enumerate() {
        let rate = median(engine);
        let ratio = median(0) / median(engine);
        println!(
            "{name:<11}{rate:>9.0} {unit} a CPU second; the harness has {ratio:.2} times that"
        );
    }
    median(0) / median(1)
}

fn passed<T>(result: Result<T, Box<Failure>>) -> T {
    result.unwrap_or_else(|failure| panic!("the register is correct, but:\n{failure}"))
}

/// Runs the seeds without faults, and with the checks of linearizability, liveness and determinism.
fn harness_runs() -> u64 {
    let sim = Sim::<Async<Server>>::new()
        .nodes(NODES..=NODES)
        .seeds(SEEDS)
        .aimed_runs(0)
        .flag(HEARTBEATS);
    let sim =
        sim.requests(WORKLOAD.requests as u32).duration(WORKLOAD.duration).max_latency(MAX_LATENCY);

    let mut sim = sim
        .message_loss(false)
        .message_duplication(false)
        .without_fault("clogged link")
        .without_fault("stalled fsync");
    for fault in FaultName::BASIC {
        sim = sim.without(*fault);
    }

    passed(sim.run()).swept.seeds
}

fn peer_runs(run: fn(u64, Workload) -> u64) -> u64 {
    for seed in 0..SEEDS {
        assert_eq!(run(seed, WORKLOAD), WORKLOAD.requests);
    }
    SEEDS
}

fn harness_states() -> u64 {
    let model = Model::<Replayed<Server>>::new().nodes(NODES);
    let model = model.request(1, RegisterRequest::Write(1)).request(2, RegisterRequest::Read);
    passed(model.run()).states as u64
}

fn main() -> ExitCode {
    let simulators: [Engine; 3] = [
        ("Async", harness_runs),
        ("turmoil", || peer_runs(on_turmoil::run)),
        ("madsim", || peer_runs(on_madsim::run)),
    ];
    let checkers: [Engine; 2] = [
        ("Model", harness_states),
        ("stateright", || on_stateright::explore(NATIVE_TRANSITIONS) as u64),
    ];

    let runs = compare("runs", &simulators);
    let states = compare("states", &checkers);

    let is_met = runs >= TARGET_TO_TURMOIL && states >= TARGET_TO_STATERIGHT;
    let verdict = if is_met { "met" } else { "MISSED" };
    println!(
        "targets {verdict}: {TARGET_TO_TURMOIL} times turmoil, and {TARGET_TO_STATERIGHT} times stateright"
    );
    if is_met { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
