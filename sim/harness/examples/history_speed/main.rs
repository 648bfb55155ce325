//! Benchmark of the workloads' checkers on long histories, and of the linearizability checker on highly concurrent ones.

mod appends;
mod workloads;

use std::{
    io::{self, Write as _},
    process::ExitCode,
    time::Duration,
};

use clap::Parser;
use harness::{
    Outcome,
    linearizability::{self, DEFAULT_BUDGET, Verdict},
    workload::{Isolation, Log, Set, Transactions, Workload},
};
use rustix::time::{ClockId, clock_gettime};

use self::workloads::Case;

/// The length of the histories of appends, which is about that of Porcupine's tests with 50 clients.
const APPENDS: usize = 2_000;

/// Measures the checkers of histories, in CPU seconds.
#[derive(Parser)]
struct Options {
    /// Operations in each workload's shorter history, from 1,000 to 100,000. The longer one has ten times as many
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1_000..=100_000))]
    operations: u64,
    /// Number of legal histories of appends, and of illegal ones
    #[arg(long, default_value_t = 5)]
    seeds: u64,
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// Checks a legal history and its flawed variant, and returns whether both verdicts are right.
fn measure_workload<W: Workload>(name: &str, workload: &W, mut case: Case<W>) -> io::Result<bool> {
    let start = cpu_time();
    let legal = workload.check_history(&case.history);
    let legal_time = (cpu_time() - start).as_secs_f64();

    let length = case.history.len() - 1;
    case.history[length].outcome = Outcome::Ok(case.flaw);
    let start = cpu_time();
    let anomaly = workload.check_history(&case.history).err();
    let illegal_time = (cpu_time() - start).as_secs_f64();

    let found = anomaly.as_ref().map_or("nothing", |anomaly| anomaly.name);
    writeln!(
        io::stdout(),
        "{name:<12} {length:>9}  legal {legal_time:>6.3} s  illegal {illegal_time:>6.3} s  {found}"
    )?;
    Ok(legal.is_ok() && anomaly.is_some())
}

/// Checks a history of appends, and returns whether the verdict is right.
fn measure_appends(seed: u64, is_legal: bool) -> io::Result<bool> {
    let history = appends::generate(seed, APPENDS, if is_legal { 0.0 } else { 0.02 });
    let entries: Vec<_> = history.iter().map(appends::Operation::entry).collect();

    let start = cpu_time();
    let verdict = linearizability::check(&entries, DEFAULT_BUDGET);
    let time = (cpu_time() - start).as_secs_f64();

    let (summary, is_right) = match verdict {
        Verdict::Linearizable => ("linearizable".to_owned(), is_legal),
        Verdict::Violation { window, .. } => (format!("window of {}", window.len()), !is_legal),
        Verdict::Undecided { .. } => ("undecided".to_owned(), false),
    };
    writeln!(io::stdout(), "appends, seed {seed}  {time:>6.3} s  {summary}")?;
    Ok(is_right)
}

fn main() -> io::Result<ExitCode> {
    let Options { operations, seeds } = Options::parse();
    let transactions = Transactions::new(Isolation::StrictSerializable);
    let set = Set::default().stale_reads(false);

    let mut is_right = true;
    for length in [operations, operations * 10] {
        is_right &=
            measure_workload("transactions", &transactions, workloads::transactions(length))?;
        is_right &= measure_workload("log", &Log::default(), workloads::log(length))?;
        is_right &= measure_workload("set", &set, workloads::set(length))?;
    }

    for is_legal in [true, false] {
        for seed in 1..=seeds {
            is_right &= measure_appends(seed, is_legal)?;
        }
    }
    Ok(if is_right { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
